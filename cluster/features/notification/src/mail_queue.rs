//! Schedules the order in which e-mails are sent. No I/O: the caller passes in the time.
//!
//! **Invariant:** a new alarm never waits behind a backlog. The queue alternates between the newest and the oldest
//! e-mail. E-mails to addresses that recently accepted mail rank as the oldest, and e-mails to addresses with delivery
//! failures have a separate queue.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use twin_core::ids::SiteId;
use twin_sinks::limits::ADDRESS_MEMORY;
use twin_sinks::{MailAttempt, MailFailure, MailPace, MailPurpose};

use crate::limits::{DIGEST_INTERVAL, GATHER};

/// An escalation for which an e-mail to a person is due.
#[derive(Clone, Debug)]
pub struct Owed {
    pub(crate) site: SiteId,
    pub(crate) key: Bytes,
    /// Whether the escalation's row records that the mail server rejected the address.
    pub(crate) is_rejected: bool,
}

/// One e-mail to a person, covering the alarms in `owed`.
pub(crate) struct Letter {
    pub(crate) address: String,
    pub(crate) owed: Vec<Owed>,
}

#[derive(Default)]
struct Mailbox {
    /// The time before which the person gets no e-mail.
    next_at: Duration,
    is_busy: bool,
    /// The number of alarms that the person must be e-mailed about, and when that number last grew. The number keeps
    /// growing if the person is the fallback for many rejected addresses.
    owed: (usize, Duration),
    /// Until this time, the address is known to accept mail.
    trusted_until: Duration,
}

#[derive(Default)]
pub(crate) struct MailQueue {
    mailboxes: BTreeMap<String, Mailbox>,
    /// The letters that are due, oldest first.
    fresh: VecDeque<Letter>,
    takes_oldest: bool,
    /// The next letter to an address that has failed. Each call of [`Self::fill`] selects at most one, which bounds the
    /// retry rate.
    failing: Option<Letter>,
}

impl MailQueue {
    /// Replaces the queued letters with the letters that are due now.
    pub(crate) fn fill(&mut self, owed: BTreeMap<String, Vec<Owed>>, pace: &MailPace, now: Duration) {
        self.mailboxes.retain(|address, mailbox| {
            owed.contains_key(address) || mailbox.is_busy || now < mailbox.next_at.max(mailbox.trusted_until)
        });
        for (_, mailbox) in self.mailboxes.iter_mut().filter(|(address, _)| !owed.contains_key(*address)) {
            mailbox.owed.0 = 0;
        }

        let mut fresh = Vec::new();
        let mut failing = Vec::new();
        for (address, owed) in owed {
            let mailbox = self.mailboxes.entry(address.clone()).or_default();
            if mailbox.owed.0 == 0 {
                mailbox.next_at = mailbox.next_at.max(now + GATHER);
            }
            mailbox.owed = (owed.len(), if owed.len() > mailbox.owed.0 { now } else { mailbox.owed.1 });

            let has_unrejected = owed.iter().any(|owed| !owed.is_rejected);
            let retry_at = match pace.failures_of(&address) {
                _ if mailbox.is_busy || now < mailbox.next_at => continue,
                // Retry earlier if there is a new alarm, because that alarm's fallback waits for the mail server's
                // response to its e-mail.
                Some(failures) if has_unrejected && failures.error.failure == MailFailure::Rejected => {
                    failures.retry_at.min(failures.failed_at + DIGEST_INTERVAL)
                }
                Some(failures) => failures.retry_at,
                // The address was rejected under an earlier leader.
                None if owed.iter().any(|owed| owed.is_rejected) => mailbox.next_at,
                None => {
                    let rank = (now >= mailbox.trusted_until, mailbox.next_at.max(mailbox.owed.1));
                    fresh.push((rank, Letter { address, owed }));
                    continue;
                }
            };
            failing.extend((retry_at <= now).then_some(((!has_unrejected, retry_at), Letter { address, owed })));
        }

        fresh.sort_by_key(|(rank, _)| *rank);
        self.fresh = fresh.into_iter().map(|(_, letter)| letter).collect();
        self.failing = failing.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, letter)| letter);
    }

    /// Dequeues the next letter, if a connection is available for it.
    pub(crate) fn next<'p>(&mut self, pace: &'p MailPace, now: Duration) -> Option<(Letter, MailAttempt<'p>)> {
        let start =
            |letter: Option<&Letter>, is_failing| pace.start(MailPurpose::Alarm, &letter?.address, is_failing, now);
        let next = if self.takes_oldest { self.fresh.front() } else { self.fresh.back() };
        let (letter, attempt) = if let Some(attempt) = start(next, false) {
            self.takes_oldest = !self.takes_oldest;
            (if self.takes_oldest { self.fresh.pop_back() } else { self.fresh.pop_front() }?, attempt)
        } else {
            let attempt = start(self.failing.as_ref(), true)?;
            (self.failing.take()?, attempt)
        };
        self.mailboxes.get_mut(&letter.address)?.is_busy = true;
        Some((letter, attempt))
    }

    /// Ends the delivery attempt for an address, and sets the earliest time of its next e-mail.
    pub(crate) fn finish(&mut self, address: &str, is_accepted: bool, now: Duration) {
        if let Some(mailbox) = self.mailboxes.get_mut(address) {
            mailbox.is_busy = false;
            mailbox.next_at = now + if is_accepted { DIGEST_INTERVAL } else { GATHER };
            if is_accepted {
                mailbox.trusted_until = now + ADDRESS_MEMORY;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use twin_sinks::MailError;

    use super::*;

    /// Simulates a server that takes `seconds` to accept or reject an address. Returns each attempt's address and start
    /// time in seconds.
    fn play(
        due: &[(String, u64)],
        until_s: u64,
        server: impl Fn(&str) -> (u64, Option<MailFailure>),
    ) -> Vec<(String, u64)> {
        let pace = MailPace::default();
        let mut queue = MailQueue::default();
        let mut owed: BTreeMap<String, Vec<Owed>> = BTreeMap::new();
        let mut running: Vec<(u64, String, MailAttempt<'_>)> = Vec::new();
        let mut attempts = Vec::new();
        for second in 0..until_s {
            let now = Duration::from_secs(second);
            let one = Owed { site: SiteId::default_site(), key: Bytes::new(), is_rejected: false };
            for (address, _) in due.iter().filter(|(_, at)| *at == second) {
                owed.entry(address.clone()).or_default().push(one.clone());
            }
            for (_, address, attempt) in running.extract_if(.., |(end, ..)| *end <= second) {
                let failure = server(&address).1;
                match failure {
                    None => drop(owed.remove(&address)),
                    Some(failure) => owed.get_mut(&address).unwrap()[0].is_rejected = failure == MailFailure::Rejected,
                }
                attempt
                    .finish(failure.map_or(Ok(()), |failure| Err(MailError { failure, message: String::new() })), now);
                queue.finish(&address, failure.is_none(), now);
            }
            queue.fill(owed.clone(), &pace, now);
            while let Some((Letter { address, .. }, attempt)) = queue.next(&pace, now) {
                let (seconds, failure) = server(&address);
                if failure != Some(MailFailure::Login) {
                    attempt.connected(now);
                }
                attempts.push((address.clone(), second));
                running.push((second + seconds, address, attempt));
            }
        }
        attempts
    }

    fn seconds_of(attempts: &[(String, u64)], prefix: &str) -> Vec<u64> {
        attempts.iter().filter(|(address, _)| address.starts_with(prefix)).map(|(_, second)| *second).collect()
    }

    #[test]
    fn five_hundred_addresses_that_are_rejected_slowly_delay_no_other() {
        let mut due: Vec<_> = (0..500).map(|number| (format!("gone-{number}"), 0)).collect();
        // These alarms open during the first attempts for the rejected addresses, and during their retries.
        let opened = [1, 20, 33, 47, 400, 1000, 1013];
        due.extend(opened.map(|second| (format!("store-{second}"), second)));
        let attempts =
            play(
                &due,
                1100,
                |address| if address.starts_with("gone") { (5, Some(MailFailure::Rejected)) } else { (1, None) },
            );
        let delays: Vec<u64> =
            seconds_of(&attempts, "store").iter().zip(opened).map(|(at, opened)| at - opened).collect();
        assert!(delays.len() == opened.len() && delays.iter().all(|delay| *delay <= 7), "{delays:?}");
        let late = seconds_of(&attempts, "gone").into_iter().filter(|second| *second >= 1000).count();
        assert!((1..=20).contains(&late), "{late} retries in 100 s need more than one connection");
    }

    #[test]
    fn a_fallback_and_an_address_that_has_accepted_mail_do_not_wait_amid_untried_ones() {
        let mut due: Vec<_> = (0..500).map(|number| (format!("gone-{number}"), 100 + number / 25)).collect();
        due.extend([0, 110].map(|second| ("store".to_owned(), second)));
        due.extend((108..150).map(|second| ("office".to_owned(), second)));
        let attempts =
            play(
                &due,
                150,
                |address| if address.starts_with("gone") { (5, Some(MailFailure::Rejected)) } else { (1, None) },
            );
        let [store, office] = ["store", "office"].map(|address| seconds_of(&attempts, address));
        assert!(matches!((&store[..], &office[..]), ([2, ..=117], [..=127])), "{store:?} {office:?}");
    }

    #[test]
    fn slow_messages_delay_no_other() {
        let due =
            [("slow-1", 0), ("slow-2", 0), ("slow-3", 0), ("store", 5)].map(|(address, at)| (address.to_owned(), at));
        let attempts = play(&due, 700, |address| (if address == "store" { 1 } else { 600 }, None));
        assert_eq!(seconds_of(&attempts, "slow"), [2, 2, 2]);
        assert_eq!(seconds_of(&attempts, "store"), [9]);
    }

    #[test]
    fn a_refused_login_and_a_failing_address_back_off() {
        let due: Vec<_> = (0..5).map(|number| (format!("store-{number}"), 0)).collect();
        let seconds = |due, failure| seconds_of(&play(due, 1000, |_| (1, Some(failure))), "store");
        assert_eq!(seconds(&due, MailFailure::Login), [2, 63, 184, 425, 906]);
        assert_eq!(seconds(&due[..1], MailFailure::Rejected), [2, 63, 184, 425, 906]);
        assert_eq!(seconds(&due[..1], MailFailure::Deferred), [2, 63, 184, 425, 726]);
    }
}
