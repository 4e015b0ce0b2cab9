//! Pauses openraft's timer ticks while its core task is blocked on the disk.
//!
//! The core waits for a vote to become durable, and reads no notifications meanwhile. Ticks keep filling its
//! notification queue, and the core itself then sends the vote's completion to that queue. If the queue were full by
//! then (1,024 ticks: about 40 s, or 100 s without peers), the core would deadlock.

use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use twin_storage::LogStore;
use twin_storage::consensus::Raft;

use crate::limits::CORE_CHECK_INTERVAL;

/// Disables ticks whenever the core is waiting for the log. Runs until `stop` is cancelled.
pub(super) async fn pause_ticks_while_core_is_blocked(raft: Raft, log: LogStore, stop: CancellationToken) {
    let mut checks = tokio::time::interval(CORE_CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ticks = true;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = checks.tick() => {}
        }
        let is_responsive = !log.is_waited_for();
        if is_responsive != ticks {
            ticks = is_responsive;
            raft.runtime_config().tick(ticks);
        }
    }
}
