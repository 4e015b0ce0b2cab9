//! Sends the e-mails that escalations mark as due: one message for all of a person's alarms, at most once a minute.
//!
//! **Invariants**
//! - An e-mail is claimed in a commit just before it is sent. The claim checks the alarm and the person's role again.
//!   Only a leader can commit.
//! - An e-mail is marked as sent once the server has accepted it, so a failover may repeat an e-mail, but loses none.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use twin_automation::{Sink, SiteTime};
use twin_automation_engine::{AlarmRows, AutomationSettings, twin_of_alarm};
use twin_cluster::rows::encode;
use twin_cluster::run_blocking;
use twin_core::refusal::Refusal;
use twin_people::People;
use twin_sinks::{Mail, MailAttempt, MailClient, MailConnection, MailError, MailFailure};

use crate::escalation::Escalation;
use crate::feature::Notification;
use crate::limits::{GIVE_UP_AFTER, MAIL_ALARMS_MAX, MAIL_LISTED_MAX, TICK, WRITE_ROWS_MAX};
use crate::mail_queue::{Letter, MailQueue, Owed};
use crate::message::{AlarmUpdate, compose, order};
use crate::wording::{Style, Wording};

/// Sends due e-mails until the leadership ends.
pub(crate) async fn run(notification: &Notification) {
    let settings = notification.cell.settings::<AutomationSettings>();
    while notification.cell.pause(TICK).await {
        if let Some(sink) = mail_sink(notification) {
            settings.mail_pace.follow_sink(sink.revision);
            Box::pin(Mailer { notification, settings: &settings, sink: &sink }.run()).await;
        }
    }
}

fn mail_sink(notification: &Notification) -> Option<Sink> {
    notification.automation.definitions_in_use().ok()?.0.mail_sink().cloned()
}

/// Sends e-mails using one revision of the mail sink's definition.
#[derive(Clone, Copy)]
struct Mailer<'a> {
    notification: &'a Notification,
    settings: &'a AutomationSettings,
    sink: &'a Sink,
}

/// An alarm in an e-mail that is about to be sent.
struct Claim {
    key: Bytes,
    update: AlarmUpdate,
    /// Whether the person may already have known of the alarm before this claim.
    was_told: bool,
    due_at: SiteTime,
}

/// The outcome of an attempt to send one person's e-mail.
struct Attempted<'c> {
    address: String,
    is_accepted: bool,
    /// The connection, if it is still usable.
    connection: Option<MailConnection<'c>>,
}

impl Mailer<'_> {
    /// Sends e-mails until the sink is edited. An edit cancels the attempts in progress, which may be waiting for the
    /// wrong server.
    async fn run(self) {
        let cell = &self.notification.cell;
        let pace = &self.settings.mail_pace;
        let client = MailClient::new(self.sink, &self.settings.sink_hosts, cell.shared_clock());
        let mut queue = MailQueue::default();
        let mut attempts = FuturesUnordered::new();
        let mut closing = FuturesUnordered::new();
        let mut tick = pin!(cell.pause(Duration::ZERO));
        let mut shown = None;

        loop {
            let mut idle = None;
            tokio::select! {
                is_running = &mut tick => {
                    let Some(current) = mail_sink(self.notification).filter(|sink| is_running && sink.revision == self.sink.revision) else { return };
                    tick.set(cell.pause(TICK));
                    let mut owed = self.owed();
                    let error = client.as_ref().err().map(ToString::to_string).or_else(|| self.error(&owed));
                    if let (None, Some(error)) = (std::mem::replace(&mut shown, error.clone()), &error) {
                        tracing::warn!(sink = %self.sink.name, %error, "cannot send e-mail; retrying");
                    }
                    drop(self.notification.automation.set_sink_status(self.sink.number, owed.len() as u64, error));
                    owed.retain(|_, _| current.paused.is_none());
                    queue.fill(owed, pace, self.now());
                }
                Some(done) = attempts.next() => {
                    let Attempted { address, is_accepted, connection } = done;
                    queue.finish(&address, is_accepted, self.now());
                    idle = connection;
                }
                Some(()) = closing.next() => {}
            }

            while let Ok(client) = &client
                && let Some((letter, attempt)) = queue.next(pace, self.now())
            {
                attempts.push(self.attempt(client, idle.take(), letter, attempt));
            }
            closing.extend(idle.map(MailConnection::close));
        }
    }

    fn now(self) -> Duration {
        self.settings.delivery_time(self.notification.cell.clock())
    }

    fn owed(self) -> BTreeMap<String, Vec<Owed>> {
        let mut by_address: BTreeMap<String, Vec<Owed>> = BTreeMap::new();
        for (address, owed) in self.notification.outbox.lock().values().flatten() {
            by_address.entry(address.clone()).or_default().push(owed.clone());
        }
        by_address
    }

    /// Returns the error that is delaying e-mails, if any.
    fn error(self, owed: &BTreeMap<String, Vec<Owed>>) -> Option<String> {
        let pace = &self.settings.mail_pace;
        let failure = |(address, owed): (&String, &Vec<Owed>)| match pace.failures_of(address) {
            Some(failures) => Some(failures.error.message),
            None => owed.iter().any(|owed| owed.is_rejected).then(|| format!("the mail server has rejected {address}")),
        };
        pace.server_error(self.now()).filter(|_| !owed.is_empty()).or_else(|| {
            let mut failures = owed.iter().filter_map(failure);
            let first = failures.next()?;
            Some(match failures.count() {
                0 => first,
                more => format!("{first}; {} addresses fail", more + 1),
            })
        })
    }

    /// Attempts to send one person's e-mail.
    async fn attempt<'c>(
        self,
        client: &'c MailClient,
        idle: Option<MailConnection<'c>>,
        Letter { address, owed }: Letter,
        attempt: MailAttempt<'_>,
    ) -> Attempted<'c> {
        let connected = if let Some(idle) = idle { Ok(idle) } else { Box::pin(client.connect()).await };
        let mut connection = match connected {
            Ok(connection) => connection,
            Err(error) => {
                attempt.finish(Err(error), self.now());
                return Attempted { address, is_accepted: false, connection: None };
            }
        };
        attempt.connected(self.now());

        let (claims, mail) = match self.prepare(&address, &owed[..owed.len().min(MAIL_ALARMS_MAX)]).await {
            Ok((claims, mail)) if !claims.is_empty() => (claims, mail),
            _ => return Attempted { address, is_accepted: false, connection: Some(connection) },
        };

        let sent = Box::pin(connection.send(&mail)).await;
        let connection = if sent.is_ok() {
            Some(connection)
        } else {
            connection.close().await;
            None
        };

        attempt.finish(sent.clone(), self.now());
        if let Err(refusal) = self.mark(&address, &claims, sent.as_ref().err()).await {
            tracing::debug!(%refusal, "failed to record an e-mail; retrying");
        }
        Attempted { address, is_accepted: sent.is_ok(), connection }
    }

    /// Stores the server's response. The e-mail about an open alarm is retried for as long as the alarm is open.
    async fn mark(self, address: &str, claims: &[Claim], error: Option<&MailError>) -> Result<(), Refusal> {
        let failures = self.settings.mail_pace.failures_of(address);
        let is_hopeless = failures.is_some_and(|failures| self.now() >= failures.since + GIVE_UP_AFTER);

        for page in claims.chunks(WRITE_ROWS_MAX) {
            let mark = |rows: &mut AlarmRows<'_, '_>| {
                for Claim { key, update: AlarmUpdate { site, alarm, .. }, was_told, .. } in page {
                    let Some(stored) = rows.get::<Escalation>(key).filter(|_| rows.is_open(site)) else { continue };
                    let mut row = stored.clone();

                    match error {
                        None => row.note_sent(address, alarm),
                        Some(error) if is_hopeless && !alarm.is_open() => {
                            row.note_sent(address, alarm);
                            rows.count_dropped(site, self.sink.number, &error.message);
                        }
                        Some(error) if error.failure == MailFailure::Rejected => row.note_rejected(address, *was_told),
                        Some(_) => {}
                    }

                    if row != stored {
                        rows.set(key.clone(), Some(encode(&row)));
                        rows.note_change(site);
                    }
                }
            };
            self.notification.automation.write_alarm_rows(mark).await?;
        }
        Ok(())
    }

    async fn prepare(self, address: &str, owed: &[Owed]) -> Result<(Vec<Claim>, Mail), Refusal> {
        let claims = self.claim(address, owed).await?;
        let identity = claims.iter().map(|Claim { key, update: AlarmUpdate { alarm, .. }, due_at, .. }| {
            (key, alarm.number, alarm.opened_at.get(), alarm.is_open(), due_at.0)
        });
        let identity = format!("{:?}", identity.collect::<Vec<_>>());

        let mut all: Vec<AlarmUpdate> = claims.iter().map(|claim| claim.update.clone()).collect();
        let cell = self.notification.cell.clone();
        let address = address.to_owned();
        let (definitions, _) = self.notification.automation.definitions_in_use()?;
        let write = move || {
            order(&mut all);
            for update in all.iter_mut().take(MAIL_LISTED_MAX) {
                let style = Style::of(&cell.site_profiles().of(&update.site)?);
                update.wording =
                    Wording::read(&cell, &definitions, (&update.site, update.twin.as_ref()), &update.alarm, style)?;
            }
            let directory = People::of(&cell).directory()?;
            Ok::<_, Refusal>(compose(
                address,
                identity,
                &all,
                directory.sign_in.as_ref().map(|settings| settings.console_url.as_str()),
            ))
        };

        Ok((claims, run_blocking(write).await?))
    }

    /// Returns the alarms of which the person must still be notified, and records that the person may now know of them.
    async fn claim(self, address: &str, owed: &[Owed]) -> Result<Vec<Claim>, Refusal> {
        let cell = &self.notification.cell;
        let people = People::of(cell);
        let book = run_blocking(move || people.address_book()).await?;
        let mut claims = Vec::new();

        for page in owed.chunks(WRITE_ROWS_MAX) {
            let codes: Vec<_> = page.iter().map(|_| People::of(cell).random_text()).collect::<Result<_, _>>()?;
            let claim = |rows: &mut AlarmRows<'_, '_>| {
                for (Owed { site, key, .. }, code) in page.iter().zip(codes) {
                    let Some(mut row) = rows.get::<Escalation>(key).filter(|_| rows.is_open(site)) else { continue };
                    let Some(at) = row.recipients.iter().position(|own| own.address == address && own.is_due) else {
                        continue;
                    };
                    let twin = twin_of_alarm(key);
                    // Skip the alarm if it was acknowledged or cleared, and its escalation does not reflect that yet.
                    let live = rows.open_alarm(site, twin.as_ref(), &row.alarm);
                    if row.alarm.is_open() && live.is_none_or(|live| live.acknowledged != row.alarm.acknowledged) {
                        continue;
                    }

                    let recipient = &mut row.recipients[at];
                    if recipient.role.as_ref().is_none_or(|role| book.addresses(role, site).contains(address)) {
                        let alarm = rows.with_notes(site, twin.as_ref(), row.alarm.clone());
                        let code = (alarm.is_open() && book.directory.sign_in.is_some()).then_some(code);
                        if let Some(code) = &code {
                            recipient.add_link(code, &alarm, cell.clock().wall());
                        }
                        let update = AlarmUpdate {
                            is_fallback: recipient.is_fallback,
                            code,
                            ..AlarmUpdate::new(site.clone(), twin, alarm)
                        };
                        claims.push(Claim {
                            key: key.clone(),
                            update,
                            was_told: recipient.is_told,
                            due_at: recipient.due_at,
                        });
                        recipient.is_told |= row.alarm.is_open();
                    } else {
                        row.recipients.remove(at);
                        rows.note_change(site);
                    }
                    rows.set(key.clone(), Some(encode(&row)));
                }
            };
            self.notification.automation.write_alarm_rows(claim).await?;
        }

        Ok(claims)
    }
}
