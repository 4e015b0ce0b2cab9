//! Decides how much of the log is retained for other replicas.

use crate::limits::{LOG_KEPT_PART, LOG_SHED_PART};

/// The inputs that determine how much of the log is retained. All indexes are log indexes.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogRetentionInput {
    /// The last index that the durable checkpoint covers.
    pub(super) durable: u64,
    /// The last log index of whichever other replica lags furthest behind.
    pub(super) needed: u64,
    /// The lowest index reached by a replica that is catching up from a snapshot.
    pub(super) copied: Option<u64>,
    /// Bytes of the entries after `needed`, up to `durable`: the log that is retained only for lagging replicas.
    /// Entries after `durable` must stay anyway, and are not counted.
    pub(super) bytes: u64,
    /// See [`twin_storage::LogBudget::excess_bytes`].
    pub(super) excess_bytes: u64,
    /// The log's budget while no replica is catching up from a snapshot.
    pub(super) bytes_max: u64,
    /// The maximum `excess_bytes` that are retained for replicas that are catching up from a snapshot.
    pub(super) catch_up_bytes_max: u64,
}

/// The decision on how much of the log to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogRetention {
    /// The log may be purged up to this index.
    pub(super) purge_upto: u64,
    /// Replicas whose log ends below this index are sent a snapshot instead of entries. If 0, all replicas are sent
    /// entries.
    pub(super) shed_below: u64,
    /// Whether the replicas that are catching up from a snapshot are too slow, and will need another snapshot.
    pub(super) abandons_catch_ups: bool,
}

impl LogRetentionInput {
    pub(super) fn keep(&self) -> LogRetention {
        let behind_copy = self.copied.filter(|_| self.excess_bytes <= self.catch_up_bytes_max);
        let may_go = behind_copy.unwrap_or(self.durable).min(self.durable);
        let is_long = self.bytes > self.bytes_max / LOG_KEPT_PART;
        LogRetention {
            purge_upto: if is_long { may_go } else { self.needed.min(may_go) },
            // openraft does not purge entries while it is sending them, so stop replicating to lagging replicas once
            // the retained log is too large.
            shed_below: if self.bytes > self.bytes_max / LOG_SHED_PART || is_long && self.excess_bytes > 0 {
                may_go
            } else {
                0
            },
            abandons_catch_ups: self.copied.is_some() && behind_copy.is_none(),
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
        catch_up_bytes_max: 1000,
    };

    #[test]
    fn offline_replica_delays_purge_only_up_to_a_limit() {
        assert_eq!(LOG.keep(), LogRetention { purge_upto: 200, shed_below: 0, abandons_catch_ups: false });
        assert_eq!(LogRetentionInput { bytes: 30, ..LOG }.keep().purge_upto, 900);
        assert_eq!(LogRetentionInput { bytes: 60, ..LOG }.keep().shed_below, 900);
        assert_eq!(LogRetentionInput { bytes: 30, excess_bytes: 1, ..LOG }.keep().shed_below, 900);
        assert_eq!(LogRetentionInput { excess_bytes: 20, ..LOG }.keep(), LOG.keep(), "uncovered log costs no snapshot");
        assert_eq!(LogRetentionInput { needed: 950, ..LOG }.keep().purge_upto, 900, "what no checkpoint covers stays");
    }

    #[test]
    fn log_after_a_snapshot_is_retained_up_to_its_limit() {
        let log = LogRetentionInput { needed: 0, copied: Some(500), bytes: 800, excess_bytes: 750, ..LOG };
        assert_eq!(log.keep(), LogRetention { purge_upto: 500, shed_below: 500, abandons_catch_ups: false });
        let too_long = LogRetentionInput { excess_bytes: 1001, ..log };
        assert_eq!(too_long.keep(), LogRetention { purge_upto: 900, shed_below: 900, abandons_catch_ups: true });
    }
}
