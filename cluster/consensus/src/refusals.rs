//! Answers to callers whose change or read a group does not take.

use twin_core::refusal::Refusal;
use twin_storage::Backpressure;

use crate::limits::{RETRY_DISK_FULL_MS, RETRY_UNAVAILABLE_MS};

/// The refusal of whatever waited when its owner changed, or came while there was none.
pub fn owner_changed() -> Refusal {
    Refusal::Unavailable {
        message: "no leader is ready to serve the request".into(),
        retry_after_ms: RETRY_UNAVAILABLE_MS,
    }
}

/// The answer to callers that wait for the log while it waits for room. Not a refusal for good, and not `Busy`, which says that nothing was
/// done: the change may yet be committed, once there is room.
pub fn disk_full() -> Refusal {
    Refusal::Unavailable {
        message:
            "the node's disk is full; a pending write is committed once space is freed, unless the node stops first"
                .into(),
        retry_after_ms: RETRY_DISK_FULL_MS,
    }
}

/// The answer to a change of rows for which the storage has no room.
pub fn out_of(pressure: &Backpressure) -> Refusal {
    let what = match pressure {
        Backpressure::Dirty { .. } => "too many writes are waiting for a checkpoint to disk",
        Backpressure::Log { .. } => "the Raft log has reached its size limit",
        Backpressure::Disk { .. } => "the node's disk space is exhausted",
    };
    Refusal::Busy { what: what.into(), retry_after_ms: pressure.retry_after().as_millis() as u64 }
}
