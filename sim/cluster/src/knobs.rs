//! The product's limits in one run. With their usual values, a short run would reach none of them.

use twin_automation::limits::MAILBOX_BYTES_MAX;
use twin_automation_engine::limits::QUEUE_BYTES_MAX;
use twin_consensus::limits::{CATCH_UP_LOG_BYTES_MAX, LOG_PURGE_ENTRIES};
use twin_node::NodeOptions;
use twin_storage::limits::{LOG_BYTES_MAX, SNAPSHOT_CHUNK_BYTES};
use twin_transports::limits::PEER_WINDOW_BYTES;
use twin_workloads::pick;

/// Values that replace the product's limits. `None` keeps the usual value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Knobs {
    /// The budget of a node's Raft log, in KiB. A replica that lags by a quarter of its group's share gets a snapshot,
    /// and may then lag by `CATCH_UP_BUDGETS` whole budgets.
    pub log_kib: Option<u64>,
    /// The number of entries after which a checkpoint triggers a purge of the log.
    pub purge_entries: Option<u64>,
    /// The flow-control window of a stream between nodes, in KiB. A snapshot's chunks shrink with it.
    pub window_kib: Option<u64>,
    /// The size of a site's mailbox, in KiB.
    pub mailbox_kib: Option<u64>,
    /// The size of a site's queue for a sink, in KiB.
    pub sink_queue_kib: Option<u64>,
    /// The size of a node's queue of admitted commands, in KiB.
    pub admitted_kib: Option<u64>,
    /// The memory for twins, for rows that await a checkpoint, and for the page cache, in KiB each. 256 KiB hold about
    /// 50 grains.
    pub memory_kib: Option<u64>,
}

/// The log that is kept for a replica that catches up from a snapshot, in multiples of the log's budget.
const CATCH_UP_BUDGETS: u64 = 8;

impl Knobs {
    /// Draws each limit on its own, so that runs reach different combinations of them.
    pub(crate) fn random() -> Self {
        Self {
            log_kib: pick(&[None, Some(256), Some(512), Some(2048)]),
            purge_entries: pick(&[None, Some(10), Some(100)]),
            window_kib: pick(&[None, Some(32), Some(128)]),
            mailbox_kib: pick(&[None, Some(1), Some(8)]),
            sink_queue_kib: pick(&[None, None, Some(2), Some(16)]),
            admitted_kib: pick(&[None, Some(128), Some(256)]),
            memory_kib: pick(&[None, None, Some(256), Some(1024)]),
        }
    }

    /// Sets the limits that all nodes and boxes of the run share.
    pub(crate) fn set(&self) {
        let bytes = |kib: u64| kib << 10;
        for (knob, value) in [
            (&LOG_BYTES_MAX, self.log_kib.map(bytes)),
            (&CATCH_UP_LOG_BYTES_MAX, self.log_kib.map(|kib| bytes(kib * CATCH_UP_BUDGETS))),
            (&LOG_PURGE_ENTRIES, self.purge_entries),
            (&PEER_WINDOW_BYTES, self.window_kib.map(bytes)),
            (&SNAPSHOT_CHUNK_BYTES, self.window_kib.map(|kib| bytes(kib / 8))),
            (&MAILBOX_BYTES_MAX, self.mailbox_kib.map(bytes)),
            (&QUEUE_BYTES_MAX, self.sink_queue_kib.map(bytes)),
        ] {
            value.inspect(|value| knob.set(*value));
        }
    }

    /// Sets the limits that are options of a node.
    pub(crate) fn apply_to(&self, options: &mut NodeOptions) {
        if let Some(kib) = self.memory_kib {
            options.set_memory((kib + kib / 4) << 10);
            options.state_cache_bytes = (kib << 10) as usize;
            options.dirty_bytes_max = kib << 10;
        }
        if let Some(kib) = self.admitted_kib {
            options.cluster.admitted_bytes_max = (kib << 10) as usize;
        }
    }
}
