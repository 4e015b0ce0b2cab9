//! Sign-in by a link in an e-mail.
//!
//! **Invariant:** neither the content nor the timing of the response depends on the address. All work on the address
//! happens after the response.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use twin_automation::Definitions;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_sinks::{Mail, MailClient, MailFailure, MailPurpose, mail_address};

use crate::feature::People;
use crate::limits::{LINK_LIFE, LINK_MARGIN, LINK_POLL, LINK_REQUESTS_MAX, LINK_SOURCES_MAX};
use crate::person::Identity;
use crate::settings::SignIn;

/// The number of link requests from each IP address in the current minute.
#[derive(Default)]
pub(crate) struct LinkRequests {
    minute: u64,
    counts: HashMap<Option<IpAddr>, u32>,
}

impl LinkRequests {
    fn admit(&mut self, source: Option<IpAddr>, now: Duration) -> bool {
        if std::mem::replace(&mut self.minute, now.as_secs() / 60) != self.minute {
            self.counts.clear();
        }
        if self.counts.len() >= LINK_SOURCES_MAX && !self.counts.contains_key(&source) {
            return false;
        }
        let count = self.counts.entry(source).or_default();
        *count = count.saturating_add(1);
        *count <= LINK_REQUESTS_MAX
    }
}

impl People {
    /// Sends a sign-in link to an address, if the address is a member of a role. The link leads to the console screen
    /// `back`. Must run on the first cell's leader.
    ///
    /// # Errors
    /// `address` is not an e-mail address, the sign-in settings cannot be read, links are disabled, or link requests
    /// are being rate-limited.
    pub fn request_link(&self, address: &str, back: &str, source: Option<IpAddr>) -> Result<(), Refusal> {
        let invalid = |message: &str| Refusal::Invalid { message: message.to_owned() };
        let address = mail_address(address.trim()).ok_or_else(|| invalid("enter an e-mail address"))?;
        let settings = self.directory()?.sign_in.clone().filter(|settings| settings.has_links);
        let settings = settings.ok_or_else(|| invalid("sign-in by e-mail is turned off"))?;
        if !self.state.link_requests.lock().admit(source, self.cell.clock().monotonic()) {
            return Err(Refusal::Busy {
                what: "too many sign-in links were requested".to_owned(),
                retry_after_ms: 60_000,
            });
        }
        let back = SignIn::return_parameter(back);
        let this = self.clone();
        self.cell.spawn(async move {
            if let Err(error) = this.send_link(&address, &settings.console_url, &back).await {
                tracing::warn!(%error, "failed to send a sign-in link");
            }
        });
        Ok(())
    }

    async fn send_link(
        &self,
        address: &str,
        console_url: &str,
        back: &str,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let identity = Identity::of_address(address);
        if self.directory()?.rights_of(&identity).is_none() {
            return Ok(());
        }

        self.mail_client()?;
        let settings = self.sink_hosts();
        let pace = &settings.mail_pace;
        let places = if pace.failures_of(address).is_some() { &self.state.failing_links } else { &self.state.links };
        let _permit = places.try_acquire().map_err(|_| "too many links wait for the mail server")?;

        let until = self.cell.clock().wall().plus(LINK_LIFE);
        let Some(code) = self.issue_code(identity, until, self.first_link_until(until)?).await? else { return Ok(()) };
        let text = format!(
            "Open this link to sign in to Twinmesh:\n\n{console_url}/#link={code}{back}\n\n\
             It works once, within {} minutes. If you did not ask for it, ignore this message.\n",
            LINK_LIFE.as_secs() / 60
        );
        let mail = Mail { to: address.to_owned(), subject: "Sign in to Twinmesh".to_owned(), text, identity: code };

        let give_up_at = self.cell.clock().monotonic() + LINK_LIFE.saturating_sub(LINK_MARGIN);
        let note = |error: Option<String>| {
            *self.state.link_failure.lock() = error.map(|error| (error, self.cell.clock().monotonic()));
        };
        loop {
            let now = settings.delivery_time(self.cell.clock());
            let failures = pace.failures_of(address);
            let is_due = failures.as_ref().is_none_or(|failures| failures.retry_at <= now);
            if let Some(attempt) =
                is_due.then(|| pace.start(MailPurpose::Link, address, failures.is_some(), now)).flatten()
            {
                let sent = self.mail_client()?.send(&mail).await;
                attempt.finish(sent.clone(), settings.delivery_time(self.cell.clock()));
                note(sent.as_ref().err().map(ToString::to_string));
                if sent.as_ref().err().is_none_or(|error| error.failure == MailFailure::Rejected) {
                    return Ok(sent?);
                }
            } else if let Some(error) = pace.server_error(now).or(failures.map(|failures| failures.error.message)) {
                note(Some(error));
            }
            if self.cell.clock().monotonic() >= give_up_at || !self.cell.pause(LINK_POLL).await {
                return Err("the mail server did not accept the link in time".into());
            }
        }
    }

    /// Returns the expiry time of the first sign-in link that this leader issued, or `until` if the current link is the
    /// first. A link that expires before this time came from an earlier leader and may never have been sent, so a new
    /// link may replace it.
    fn first_link_until(&self, until: WallTime) -> Result<WallTime, Refusal> {
        let epoch = self.cell.lead()?.epoch;
        let mut first = self.state.first_link.lock();
        let until = first.filter(|(own, _)| *own == epoch).map_or(until, |(_, first)| first.min(until));
        *first = Some((epoch, until));
        Ok(until)
    }

    /// Builds a mail client from the e-mail sink's current definition, which an operator may correct while a link waits
    /// to be sent.
    fn mail_client(&self) -> Result<MailClient, Box<dyn std::error::Error + Send + Sync>> {
        let definitions = Definitions::compile(&self.automation.stored_definitions()?)?;
        let sink = definitions.mail_sink().ok_or("there is no sink of format email")?;
        Ok(MailClient::new(sink, &self.sink_hosts().sink_hosts, self.cell.shared_clock())?)
    }

    /// Returns the mail server's recent error, if it is delaying a sign-in link on this node.
    pub fn link_failure(&self) -> Option<String> {
        let failure = self.state.link_failure.lock().clone();
        failure.filter(|(_, at)| self.cell.clock().monotonic() < *at + LINK_MARGIN).map(|(error, _)| error)
    }
}
