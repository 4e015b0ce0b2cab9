//! Schedules a node's attempts to send e-mail. Alarms and sign-in links of all cells share this state. Does no I/O: the
//! caller passes in monotonic times.
//!
//! **Invariants**
//! - Addresses with recent failures share one connection, and each address has its own backoff.
//! - Until a login has succeeded, one attempt runs at a time. After a refused login, the backoff is long enough that no
//!   server locks the account.
//! - A slow attempt releases its slot to the next attempt.
//! - If the server refuses a connection while another connection is open, the refusal does not count as a failure. It
//!   temporarily lowers the connection limit.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::failure::{MailError, MailFailure};
use crate::limits::{
    ADDRESS_MEMORY, DEFERRED_BACKOFF, MAIL_ATTEMPTS_MAX, MAIL_CONNECTION_LIMIT_MEMORY, MAIL_CONNECTIONS,
    MAIL_SILENCE_SHOWN, MAIL_STALL, REFUSED_BACKOFF, SERVER_BACKOFF,
};

/// The purpose of a message. Each purpose has its own connections, so that notifications and sign-in links cannot delay
/// each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailPurpose {
    /// A notification.
    Alarm,
    /// A sign-in link.
    Link,
}

/// The delivery failures of one recipient address, or of the mail server, since the last success.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failures {
    /// The latest error.
    pub error: MailError,
    /// The time of the first failure.
    pub since: Duration,
    /// The time of the latest failure.
    pub failed_at: Duration,
    /// The end of the backoff.
    pub retry_at: Duration,
    count: u32,
}

impl Failures {
    fn after(earlier: Option<Self>, error: MailError, now: Duration) -> Self {
        let count = earlier.as_ref().map_or(0, |earlier| earlier.count);
        let (first, longest) = match error.failure {
            MailFailure::Server | MailFailure::Sender => SERVER_BACKOFF,
            MailFailure::Deferred => DEFERRED_BACKOFF,
            MailFailure::Login | MailFailure::Rejected => REFUSED_BACKOFF,
        };
        let retry_at = now + (first * (1 << count.min(10))).min(longest);
        Self { error, since: earlier.map_or(now, |earlier| earlier.since), failed_at: now, retry_at, count: count + 1 }
    }
}

#[derive(Debug)]
struct Running {
    id: u64,
    purpose: MailPurpose,
    address: String,
    is_failing: bool,
    started_at: Duration,
    is_connected: bool,
    /// Whether another attempt already had a connection when this attempt began.
    is_further: bool,
}

#[derive(Debug, Default)]
struct State {
    /// The sink revision to which the recorded failures apply.
    revision: u64,
    last_id: u64,
    running: Vec<Running>,
    /// The failures that affect all addresses.
    server: Option<Failures>,
    /// The time until which concurrent attempts are allowed, because a login has recently succeeded.
    proven_until: Duration,
    /// The number of connections that were open when the server last refused an additional connection. This is the
    /// connection limit until `limited_until`.
    accepted_connections: usize,
    limited_until: Duration,
    addresses: HashMap<String, Failures>,
}

impl State {
    fn connections(&self) -> usize {
        self.running.iter().filter(|attempt| attempt.is_connected).count()
    }
}

/// Tracks a node's running attempts to send e-mail and their failures, and decides when another attempt may start.
#[derive(Debug, Default)]
pub struct MailPace(Mutex<State>);

/// A permit to send one message. Dropping it releases its slot.
#[derive(Debug)]
pub struct MailAttempt<'a> {
    pace: &'a MailPace,
    id: u64,
}

impl MailPace {
    /// Resets the recorded failures, running attempts and connection limit if `revision` is newer than the stored
    /// revision, that is, if the sink has been edited or replaced.
    pub fn follow_sink(&self, revision: u64) {
        let mut state = self.0.lock();
        if revision > state.revision {
            *state = State { revision, last_id: state.last_id, ..State::default() };
        }
    }

    /// Cancels all backoffs, so that an operator can retry immediately after fixing a problem.
    pub fn retry_now(&self) {
        let mut state = self.0.lock();
        state.server = None;
        state.addresses.values_mut().for_each(|failures| failures.retry_at = Duration::ZERO);
    }

    /// Returns the delivery failures of a recipient address since its last success, if there are any.
    pub fn failures_of(&self, address: &str) -> Option<Failures> {
        self.0.lock().addresses.get(address).cloned()
    }

    /// The addresses that the server has rejected, and not accepted since.
    pub fn rejected(&self) -> Vec<String> {
        let state = self.0.lock();
        let rejected = state.addresses.iter().filter(|(_, failures)| failures.error.failure == MailFailure::Rejected);
        rejected.map(|(address, _)| address.clone()).collect()
    }

    /// Returns the error that affects all addresses, if there is one. Otherwise, if an attempt has waited too long for
    /// the server, returns a message that says so.
    pub fn server_error(&self, now: Duration) -> Option<String> {
        let state = self.0.lock();
        let silent = state.running.iter().find(|attempt| now >= attempt.started_at + MAIL_SILENCE_SHOWN);
        let silent = silent.map(|attempt| {
            format!("the mail server has not confirmed the message to {} for over a minute", attempt.address)
        });
        state.server.as_ref().map(|server| server.error.message.clone()).or(silent)
    }

    /// Whether the server has refused the login or the sender, and the resulting backoff is still in effect.
    pub fn is_refused(&self, now: Duration) -> bool {
        self.0
            .lock()
            .server
            .as_ref()
            .is_some_and(|server| server.error.failure != MailFailure::Server && now < server.retry_at)
    }

    /// Begins an attempt. Returns `None` if a server-wide backoff is in effect or no slot is free for this attempt. The
    /// caller must respect the [address's backoff](Self::failures_of).
    ///
    /// `is_failing` indicates that delivery to the address has failed, on this node or another.
    pub fn start(
        &self,
        purpose: MailPurpose,
        address: &str,
        is_failing: bool,
        now: Duration,
    ) -> Option<MailAttempt<'_>> {
        let mut state = self.0.lock();
        let own = || state.running.iter().filter(|attempt| attempt.purpose == purpose);
        let places = if purpose == MailPurpose::Alarm && now < state.proven_until { MAIL_CONNECTIONS } else { 1 };
        // If there is only one slot, an attempt for a failing address does not block healthy addresses.
        let takes_place = |attempt: &&Running| {
            now < attempt.started_at + MAIL_STALL && (places > 1 || is_failing || !attempt.is_failing)
        };
        let prompt = own().filter(takes_place).count();
        let is_blocked = state.server.as_ref().is_some_and(|server| now < server.retry_at)
            || prompt >= places
            || own().count() >= if now < state.limited_until { state.accepted_connections } else { MAIL_ATTEMPTS_MAX }
            || is_failing && own().any(|attempt| attempt.is_failing);
        if is_blocked {
            return None;
        }

        state.last_id += 1;
        let id = state.last_id;
        let is_further = state.connections() > 0;
        let address = address.to_owned();
        state.running.push(Running {
            id,
            purpose,
            address,
            is_failing,
            started_at: now,
            is_connected: false,
            is_further,
        });

        Some(MailAttempt { pace: self, id })
    }
}

impl MailAttempt<'_> {
    /// Notes that the attempt has a connection on which the login has succeeded.
    pub fn connected(&self, now: Duration) {
        let mut state = self.pace.0.lock();
        state
            .running
            .iter_mut()
            .filter(|attempt| attempt.id == self.id)
            .for_each(|attempt| attempt.is_connected = true);
        if state.server.is_none() {
            state.proven_until = now + MAIL_STALL;
        }
    }

    /// Records the attempt's outcome.
    pub fn finish(self, outcome: Result<(), MailError>, now: Duration) {
        let mut state = self.pace.0.lock();
        let Some(at) = state.running.iter().position(|attempt| attempt.id == self.id) else { return };
        let Running { address, is_failing, started_at, is_connected, is_further, .. } = state.running.swap_remove(at);
        let Err(error) = outcome else {
            state.server = None;
            state.addresses.remove(&address);
            return;
        };

        if error.failure == MailFailure::Server && !is_connected && (is_further || state.connections() > 0) {
            state.accepted_connections = state.connections().max(1);
            state.limited_until = now + MAIL_CONNECTION_LIMIT_MEMORY;
            return;
        }

        // A server may refuse the sender for one recipient only. So a sender refusal for an address that is already
        // failing does not trigger the server-wide backoff, which would repeatedly delay all other addresses.
        let (is_of_server, is_of_address) = match error.failure {
            MailFailure::Server | MailFailure::Login => (true, false),
            MailFailure::Sender => (!is_failing, true),
            MailFailure::Deferred | MailFailure::Rejected => (false, true),
        };
        if is_of_address {
            state.addresses.retain(|_, failures| now < failures.failed_at + ADDRESS_MEMORY);
            let failures = Failures::after(state.addresses.remove(&address), error.clone(), now);
            state.addresses.insert(address, failures);
        }
        if !is_of_server {
            state.server.take_if(|_| error.failure != MailFailure::Sender);
        } else if state.server.as_ref().is_none_or(|server| server.failed_at <= started_at) {
            // Count the failure only if the attempt began after the last recorded server failure, so that concurrent
            // attempts count as a single failure.
            state.server = Some(Failures::after(state.server.take(), error, now));
            state.proven_until = Duration::ZERO;
        }
    }
}

impl Drop for MailAttempt<'_> {
    fn drop(&mut self) {
        self.pace.0.lock().running.retain(|attempt| attempt.id != self.id);
    }
}
