//! Collects the outcome of each address's connection attempt during a node search that produced no session.

use tokio::time::Instant;
use twin_transports::refuse::RefusalCode;

use crate::session::address::NodeAddress;
use crate::session::end::SessionEnd;

/// The latest connection outcome for each address, in the order in which the addresses were first recorded.
#[derive(Debug, Default)]
pub(crate) struct ConnectOutcomes {
    /// Failures that are not tied to an address, such as failed DNS lookups and failed attempts on other routes.
    failures: Vec<String>,
    answers: Vec<(NodeAddress, SessionEnd)>,
}

impl ConnectOutcomes {
    pub(crate) fn new(failures: Vec<String>) -> Self {
        Self { failures, answers: Vec::new() }
    }

    pub(crate) fn note(&mut self, address: NodeAddress, end: SessionEnd) {
        match self.answers.iter_mut().find(|(known, _)| *known == address) {
            Some((_, answer)) => *answer = end,
            None => self.answers.push((address, end)),
        }
    }

    /// Adds a failure that is not tied to an address. It appears in the error message, but does not affect the retry
    /// delay.
    pub(crate) fn explain(&mut self, why: Option<String>) {
        self.failures.extend(why);
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    /// Addresses that did not respond, or whose connection failed.
    pub(crate) fn failed(&self) -> impl Iterator<Item = &NodeAddress> {
        self.answers.iter().filter(|(_, end)| matches!(end, SessionEnd::Failed(_))).map(|(address, _)| address)
    }

    /// Addresses whose nodes are busy.
    pub(crate) fn busy(&self) -> impl Iterator<Item = &NodeAddress> {
        self.answers.iter().filter(|(_, end)| end.is(RefusalCode::Busy)).map(|(address, _)| address)
    }

    /// Combines the outcomes into the search's result. `again_at` is the time at which the search would have retried a
    /// standby or busy node.
    pub(crate) fn into_end(mut self, again_at: Option<Instant>) -> SessionEnd {
        // Preserve a busy node's retry time, even if no other node was tried.
        let has_retry_time = again_at.is_some() && self.busy().next().is_some();
        if self.failures.is_empty() && self.answers.len() == 1 && !has_retry_time {
            return self.answers.remove(0).1;
        }
        let texts = self.answers.iter().map(|(address, end)| match end {
            SessionEnd::Refused { .. } => format!("{address}: {end}"),
            // The messages of the other outcomes already include the address.
            _ => end.to_string(),
        });
        let text = texts.chain(self.failures).collect::<Vec<_>>().join("; ");
        match self.answers.into_iter().map(|(_, end)| end).min_by_key(weight) {
            Some(decisive) => SessionEnd::NoneServes { decisive: Box::new(decisive), text, again_at },
            None => SessionEnd::Failed(text),
        }
    }
}

/// Ranks outcomes: the lowest-ranked outcome determines the retry delay. An active node's refusal ranks first, and
/// among refusals, the shortest delay wins. A standby ranks next, because some node will be active soon.
fn weight(end: &SessionEnd) -> (u8, std::time::Duration) {
    match end {
        SessionEnd::Refused { retry_after, .. } => (0, retry_after.unwrap_or(std::time::Duration::MAX)),
        SessionEnd::Standby(_) => (1, std::time::Duration::ZERO),
        SessionEnd::Failed(_) | SessionEnd::GivenUp(_) | SessionEnd::NoneServes { .. } | SessionEnd::Stopped => {
            (2, std::time::Duration::ZERO)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(last: u8) -> NodeAddress {
        NodeAddress::Socket(([10, 0, 0, last], 8443).into())
    }

    fn refused(code: RefusalCode, retry_after_s: u64) -> SessionEnd {
        let retry_after = Some(Duration::from_secs(retry_after_s));
        SessionEnd::Refused { code: code.as_str().into(), message: "no".into(), retry_after, next: None }
    }

    fn end(answers: &[(u8, SessionEnd)]) -> SessionEnd {
        let mut all = ConnectOutcomes::default();
        for (last, end) in answers {
            all.note(at(*last), end.clone());
        }
        all.into_end(None)
    }

    #[test]
    fn error_lists_each_address_with_its_last_outcome() {
        let silent = SessionEnd::Failed("10.0.0.1:8443 does not answer".into());
        let standby = SessionEnd::Standby("10.0.0.2:8443 is a standby".into());
        let busy = refused(RefusalCode::Busy, 5);
        let end = end(&[(1, silent), (2, busy.clone()), (3, busy.clone()), (2, standby)]);
        let text = "10.0.0.1:8443 does not answer; 10.0.0.2:8443 is a standby; 10.0.0.3:8443: busy: no";
        assert_eq!(end, SessionEnd::NoneServes { decisive: Box::new(busy), text: text.into(), again_at: None });
        assert_eq!(end.to_string(), text);
        assert!(end.is(RefusalCode::Busy));
    }

    #[test]
    fn single_outcome_is_returned_unwrapped() {
        let busy = refused(RefusalCode::Busy, 5);
        assert_eq!(end(&[(1, busy.clone())]), busy);
        let lookup = ConnectOutcomes::new(vec!["cannot look up \"n1\"".into()]).into_end(None);
        assert_eq!(lookup, SessionEnd::Failed("cannot look up \"n1\"".into()));
    }

    #[test]
    fn single_busy_node_keeps_its_retry_time() {
        let mut outcomes = ConnectOutcomes::default();
        outcomes.note(NodeAddress::Socket(([10, 0, 0, 1], 8443).into()), refused(RefusalCode::Busy, 5));
        let again_at = Some(Instant::now());
        assert_eq!(outcomes.into_end(again_at).again_at(), again_at);
    }

    #[test]
    fn refusal_outranks_standby_and_standby_outranks_silence() {
        let decisive = |answers: &[(u8, SessionEnd)]| end(answers).decisive().clone();
        let (silent, standby) = (SessionEnd::Failed("silent".into()), SessionEnd::Standby("standby".into()));
        let (credential, unavailable) = (refused(RefusalCode::BadCredential, 60), refused(RefusalCode::Unavailable, 1));
        assert_eq!(decisive(&[(1, silent.clone()), (2, standby.clone())]), standby);
        assert_eq!(decisive(&[(1, standby), (2, credential.clone()), (3, silent)]), credential);
        assert_eq!(decisive(&[(1, credential), (2, unavailable.clone())]), unavailable);
    }
}
