//! Tracks stalls. A chain is stalled while a full disk blocks its entries.

use std::sync::atomic::{AtomicU64, Ordering};

use twin_core::grain::CommitTicket;

/// The ticket of the last commit whose caller was told that the outcome is unknown.
///
/// **Invariant:** the stall is marked before any such caller is answered, and lasts until the last of those commits is
/// applied or a new epoch begins.
#[derive(Debug, Default)]
pub(crate) struct UnknownOutcomeWatermark(AtomicU64);

impl UnknownOutcomeWatermark {
    /// Begins or extends a stall that covers all commits up to `newest`. Returns whether the watermark rose.
    pub(crate) fn begin(&self, newest: CommitTicket) -> bool {
        self.0.fetch_max(newest.0, Ordering::AcqRel) < newest.0
    }

    /// Whether any stalled commit is not yet applied.
    pub(crate) fn is_on(&self, applied: CommitTicket) -> bool {
        self.0.load(Ordering::Acquire) > applied.0
    }

    /// Clears the stall, once none of its commits is in flight any more.
    pub(crate) fn end(&self) {
        self.0.store(0, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_lasts_until_last_answered_commit_is_applied() {
        let stall = UnknownOutcomeWatermark::default();
        assert!(!stall.is_on(CommitTicket(0)));
        assert!(stall.begin(CommitTicket(7)));
        assert!(!stall.begin(CommitTicket(7)), "once a stall");
        assert!(stall.is_on(CommitTicket(6)));
        assert!(!stall.is_on(CommitTicket(7)));
        assert!(stall.begin(CommitTicket(9)));
        stall.end();
        assert!(!stall.is_on(CommitTicket(0)), "a new epoch has nothing of it");
    }
}
