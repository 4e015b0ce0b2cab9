//! Sends the e-mails that escalations owe: one message for all of a person's alarms, at most once a minute.
//!
//! **Invariants**
//! - An e-mail is claimed in a commit just before it is sent, which checks the alarm and the person's role again. Only a leader can commit.
//! - It is marked as sent afterwards, so a failover may repeat it, but loses none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use twin_automation::Sink;
use twin_automation_engine::{AlarmRows, AutomationSettings, SiteZone, twin_of_alarm};
use twin_cluster::rows::encode;
use twin_cluster::run_blocking;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_people::People;
use twin_sinks::{Mail, MailClient, MailConnection};

use crate::escalation::Escalation;
use crate::feature::Notification;
use crate::follower::with_owner;
use crate::limits::{
    CONNECTIONS, DIGEST_INTERVAL, GATHER, GIVE_UP_AFTER, MAIL_ALARMS_MAX, MAIL_LISTED_MAX, SERVER_RETRY, TICK,
    WRITE_ROWS_MAX,
};
use crate::message::{News, compose, order};

/// The escalations that owe one person an e-mail, each by its site and key.
type Owed = Vec<(SiteId, Bytes)>;

#[derive(Default)]
struct Mailbox {
    /// The monotonic time before which the person gets no e-mail.
    next_at: Duration,
    /// The mail server's refusal of this address, and since when it has refused.
    refusal: Option<(String, Duration)>,
}

#[derive(Default)]
struct Mailer {
    mailboxes: BTreeMap<String, Mailbox>,
    /// The error of the last connection, and the time of the next.
    server_failure: Option<(String, Duration)>,
}

/// Runs until the leadership ends.
pub(crate) async fn run(notification: &Notification) {
    let mailer = Mutex::new(Mailer::default());
    while notification.cell.pause(TICK).await {
        let Ok((definitions, _)) = notification.automation.definitions_in_use() else { continue };
        let Some(sink) = definitions.mail_sink() else { continue };
        let mut owed: BTreeMap<String, Owed> = BTreeMap::new();
        for (site, due) in notification.outbox.lock().iter() {
            for (address, key) in due {
                owed.entry(address.clone()).or_default().push((site.clone(), key.clone()));
            }
        }
        let waiting = owed.len() as u64;
        let due = mailer.lock().take_due(owed, notification.cell.clock().monotonic());
        drop(notification.automation.set_mail_status(sink.number, waiting, mailer.lock().error()));
        if sink.paused.is_none() && !due.is_empty() {
            let round = Round { notification, sink, mailer: &mailer, due: Mutex::new(due) };
            join_all((0..CONNECTIONS).map(|_| Box::pin(round.work()))).await;
        }
    }
}

impl Mailer {
    fn take_due(&mut self, mut owed: BTreeMap<String, Owed>, now: Duration) -> BTreeMap<String, Owed> {
        self.mailboxes.retain(|address, mailbox| owed.contains_key(address) || now < mailbox.next_at);
        self.server_failure.take_if(|_| owed.is_empty());
        let is_server_due = self.server_failure.as_ref().is_none_or(|(_, at)| *at <= now);
        owed.retain(|address, _| {
            let mailbox =
                self.mailboxes.entry(address.clone()).or_insert(Mailbox { next_at: now + GATHER, refusal: None });
            is_server_due && mailbox.next_at <= now
        });
        owed
    }

    fn error(&self) -> Option<String> {
        let refusal = || self.mailboxes.values().find_map(|mailbox| mailbox.refusal.as_ref());
        self.server_failure.as_ref().or_else(refusal).map(|(error, _)| error.clone())
    }
}

/// The e-mails that are due at one moment.
struct Round<'a> {
    notification: &'a Notification,
    sink: &'a Sink,
    mailer: &'a Mutex<Mailer>,
    due: Mutex<BTreeMap<String, Owed>>,
}

impl Round<'_> {
    /// Sends over one connection until nothing is due, or the server cannot be reached.
    async fn work(&self) {
        let cell = &self.notification.cell;
        let client = MailClient::new(self.sink, &cell.settings::<AutomationSettings>().sink_hosts, cell.shared_clock());
        let mut open: Option<MailConnection<'_>> = None;
        loop {
            let Some((address, owed)) = self.due.lock().pop_first() else { break };
            let connected = match (open.take(), &client) {
                (Some(connection), _) => Ok(connection),
                (None, Ok(client)) => client.connect().await,
                (None, Err(error)) => Err(error.clone()),
            };
            let failure =
                connected.as_ref().err().map(|error| (error.to_string(), cell.clock().monotonic() + SERVER_RETRY));
            if let (None, Some((error, _))) =
                (std::mem::replace(&mut self.mailer.lock().server_failure, failure.clone()), failure)
            {
                tracing::warn!(sink = %self.sink.name, %error, "cannot send e-mail; retrying");
            }
            let Ok(connection) = connected else { return };
            open = self.deliver(connection, &address, owed).await.unwrap_or_else(|refusal| {
                tracing::debug!(%refusal, "failed to record an e-mail; retrying");
                None
            });
        }
        if let Some(connection) = open {
            connection.close().await;
        }
    }

    /// Sends one person's message. Returns the connection if it is still usable.
    async fn deliver<'c>(
        &self,
        mut connection: MailConnection<'c>,
        address: &str,
        mut owed: Owed,
    ) -> Result<Option<MailConnection<'c>>, Refusal> {
        owed.truncate(MAIL_ALARMS_MAX);
        let claimed = self.claim(address, &owed).await?;
        if claimed.is_empty() {
            return Ok(Some(connection));
        }
        let mail = self.compose(address, claimed.iter().map(|(_, news)| news.clone()).collect()).await?;
        let error = connection.send(&mail).await.err().map(|error| error.to_string());
        let now = self.notification.cell.clock().monotonic();
        let refused_since = {
            let mut mailer = self.mailer.lock();
            let mailbox = mailer.mailboxes.entry(address.to_owned()).or_default();
            let since = mailbox.refusal.take().map_or(now, |(_, since)| since);
            *mailbox = Mailbox { next_at: now + DIGEST_INTERVAL, refusal: error.clone().map(|error| (error, since)) };
            since
        };
        if error.is_some() && now < refused_since + GIVE_UP_AFTER {
            return Ok(None);
        }
        for page in claimed.chunks(WRITE_ROWS_MAX) {
            let mark = |rows: &mut AlarmRows<'_, '_>| {
                for (key, News { site, alarm, .. }) in page {
                    let Some(mut row) = rows.get::<Escalation>(key).filter(|_| rows.is_open(site)) else { continue };
                    row.note_sent(address, alarm);
                    rows.set(key.clone(), Some(encode(&row)));
                    rows.note_change(site);
                    if let Some(error) = &error {
                        rows.count_dropped(site, self.sink.number, error);
                    }
                }
            };
            self.notification.automation.write_alarm_rows(mark).await?;
        }
        Ok(error.is_none().then_some(connection))
    }

    /// Returns the alarms of which the person is still to be told, and notes that they may know of them.
    async fn claim(&self, address: &str, owed: &Owed) -> Result<Vec<(Bytes, News)>, Refusal> {
        let directory = People::of(&self.notification.cell).directory_with_people().await?;
        let mut claimed = Vec::new();
        let mut checked = BTreeSet::new();
        for page in owed.chunks(WRITE_ROWS_MAX) {
            let claim = |rows: &mut AlarmRows<'_, '_>| {
                for (site, key) in page {
                    let Some(mut row) = rows.get::<Escalation>(key).filter(|_| rows.is_open(site)) else { continue };
                    let Some(at) = row.recipients.iter().position(|own| own.address == address && own.is_due) else {
                        continue;
                    };
                    let twin = twin_of_alarm(key);
                    // The follower has yet to see an acknowledgement or the end.
                    let live = rows.open_alarm(site, twin.as_ref(), &row.alarm);
                    if row.alarm.is_open() && live.is_none_or(|live| live.acknowledged != row.alarm.acknowledged) {
                        continue;
                    }
                    let is_member = row.recipients[at].role.clone().is_none_or(|role| {
                        let id = (role, site.clone());
                        checked.contains(&id)
                            || directory.addresses(&id.0, site).contains(address) && checked.insert(id)
                    });
                    if is_member {
                        row.recipients[at].is_told |= row.alarm.is_open();
                        let alarm = rows.with_notes(site, twin.as_ref(), row.alarm.clone());
                        claimed.push((key.clone(), News::new(site.clone(), twin, alarm)));
                    } else {
                        row.recipients.remove(at);
                        rows.note_change(site);
                    }
                    rows.set(key.clone(), Some(encode(&row)));
                }
            };
            self.notification.automation.write_alarm_rows(claim).await?;
        }
        Ok(claimed)
    }

    async fn compose(&self, address: &str, mut all: Vec<News>) -> Result<Mail, Refusal> {
        let cell = self.notification.cell.clone();
        let address = address.to_owned();
        run_blocking(move || {
            order(&mut all);
            for news in all.iter_mut().take(MAIL_LISTED_MAX) {
                news.site_title = cell.sites().site_of_copy(&news.site).map(|site| site.title).unwrap_or_default();
                news.twin_title = with_owner(&cell, &news.site, news.twin.as_ref(), |owner| {
                    owner.title().unwrap_or_default().to_owned()
                })?;
                news.zone = SiteZone::of(&cell.site_profiles().of(&news.site)?);
            }
            let directory = People::of(&cell).directory()?;
            Ok(compose(address, &all, directory.sign_in.as_ref().map(|settings| settings.console_url.as_str())))
        })
        .await
    }
}
