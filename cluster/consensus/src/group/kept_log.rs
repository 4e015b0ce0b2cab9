//! How much of the log is kept for other replicas.

use crate::limits::{LOG_KEPT_PART, LOG_SHED_PART};

/// The facts that decide how much of the log is kept. Indexes are of log entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogRetentionInput {
    /// The durable checkpoint covers it up to here.
    pub(super) durable: u64,
    /// The least that any other replica has.
    pub(super) needed: u64,
    /// The least that a replica has which was sent a copy and is catching up.
    pub(super) copied: Option<u64>,
    /// Bytes of the covered log behind `needed`. Log that no checkpoint covers stays anyway, and counts against no replica.
    pub(super) bytes: u64,
    /// See [`twin_storage::LogBudget::excess_bytes`].
    pub(super) excess_bytes: u64,
    /// The log's budget while no replica has been sent a copy.
    pub(super) bytes_max: u64,
    /// Most bytes that are kept behind a copy.
    pub(super) behind_copy_max: u64,
}

/// The decision on how much of the log to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogRetention {
    /// The log may be purged up to this index.
    pub(super) purge_upto: u64,
    /// A replica that has less gets no more of it, but a copy; 0: all get it.
    pub(super) shed_below: u64,
    /// The replicas that were sent a copy are too slow and will need another one.
    pub(super) gives_up_copies: bool,
}

impl LogRetentionInput {
    pub(super) fn keep(&self) -> LogRetention {
        let behind_copy = self.copied.filter(|_| self.excess_bytes <= self.behind_copy_max);
        let may_go = behind_copy.unwrap_or(self.durable).min(self.durable);
        let is_long = self.bytes > self.bytes_max / LOG_KEPT_PART;
        LogRetention {
            purge_upto: if is_long { may_go } else { self.needed.min(may_go) },
            // openraft purges nothing that is being sent.
            shed_below: if self.bytes > self.bytes_max / LOG_SHED_PART || is_long && self.excess_bytes > 0 {
                may_go
            } else {
                0
            },
            gives_up_copies: self.copied.is_some() && behind_copy.is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogRetentionInput = LogRetentionInput {
        durable: 900,
        needed: 200,
        copied: None,
        bytes: 10,
        excess_bytes: 0,
        bytes_max: 100,
        behind_copy_max: 1000,
    };

    #[test]
    fn a_replica_that_is_away_holds_up_nobody() {
        assert_eq!(LOG.keep(), LogRetention { purge_upto: 200, shed_below: 0, gives_up_copies: false });
        assert_eq!(LogRetentionInput { bytes: 30, ..LOG }.keep().purge_upto, 900);
        assert_eq!(LogRetentionInput { bytes: 60, ..LOG }.keep().shed_below, 900);
        assert_eq!(LogRetentionInput { bytes: 30, excess_bytes: 1, ..LOG }.keep().shed_below, 900);
        assert_eq!(LogRetentionInput { excess_bytes: 20, ..LOG }.keep(), LOG.keep(), "uncovered log costs no snapshot");
        assert_eq!(LogRetentionInput { needed: 950, ..LOG }.keep().purge_upto, 900, "what no checkpoint covers stays");
    }

    #[test]
    fn what_follows_a_copy_is_kept_until_the_replica_has_it() {
        let log = LogRetentionInput { needed: 0, copied: Some(500), bytes: 800, excess_bytes: 750, ..LOG };
        assert_eq!(log.keep(), LogRetention { purge_upto: 500, shed_below: 500, gives_up_copies: false });
        let too_long = LogRetentionInput { excess_bytes: 1001, ..log };
        assert_eq!(too_long.keep(), LogRetention { purge_upto: 900, shed_below: 900, gives_up_copies: true });
    }
}
