//! Options for opening a gateway.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use twin_core::clock::{Clock, SystemClock};
use twin_transports::auth::Credentials;
use twin_transports::entropy::{Entropy, SystemEntropy};

use crate::lan::Lan;
use crate::limits::{OUTBOX_BYTES_MAX_DEFAULT, PATIENCE_MAX_DEFAULT};
use crate::outbox::disk::OutboxDisk;

/// A callback that receives the span of each outgoing batch. If the span is sampled, the callback returns the W3C
/// `traceparent` to send with the batch, so that the node's spans join the same trace. The SDK itself depends on no
/// tracing backend.
pub type TraceBatch = Arc<dyn Fn(&tracing::Span) -> Option<String> + Send + Sync>;

/// A gateway's configuration. Create it with [`Options::new`], then change the fields that you need.
#[derive(Clone)]
#[non_exhaustive]
pub struct Options {
    /// The node's address as `host:port`, or a comma-separated list of a cluster's nodes (see [`crate::NodeList`]).
    /// Host names are resolved again for each connection. The gateway tries all addresses, and connects to the active
    /// node.
    pub node: String,
    /// The credentials that identify the gateway.
    pub credentials: Credentials,
    /// The directory of the outbox (`outbox.redb`), created if missing. Only one gateway can use it at a time.
    pub state_dir: PathBuf,
    /// Provides the outbox file instead of `state_dir`. Tests use this to inject a failing disk.
    #[doc(hidden)]
    pub disk: Option<Arc<dyn OutboxDisk>>,
    /// The outbox's size limit (its cap), in bytes. At least [`crate::limits::OUTBOX_BYTES_MIN`]. Default: 64 MiB.
    pub outbox_bytes_max: u64,
    /// Whether a device's unsent reports may be merged when the outbox is nearly full, or while the gateway is offline
    /// and its flash budget is low. Default: `true`.
    pub coalesce: bool,
    /// Whether `report` and similar calls wait, rather than fail, when the outbox or the disk is full or the flash
    /// budget is exhausted. Default: `false`.
    pub wait_at_cap: bool,
    /// Whether a message may be sent before its outbox write is durable. This hides the fsync latency, and avoids the
    /// fsync if the node acknowledges quickly. However, a message may then take effect although a crash loses its
    /// outbox write, so a report with a source position ignores this option. Default: `true`.
    pub send_before_durable: bool,
    /// The longest time that `report` and similar calls wait for a nearby but busy node to acknowledge a message before
    /// writing it to the outbox instead. The usual wait is four times the acknowledgement latency. With a higher value,
    /// there are fewer flash writes under load, but calls take as long as the acknowledgement. With a lower value,
    /// calls take as long as an outbox commit. Default: 250 ms.
    pub patience_max: Duration,
    /// The daily budget for writes to the outbox file, in bytes, to limit flash wear. At least
    /// [`crate::limits::FLASH_BYTES_PER_DAY_MIN`]. Default: `None`, which means unlimited.
    ///
    /// A full day's budget can be spent at once, and refills evenly over the day. So in N days at most N + 1 daily
    /// budgets are written, apart from the mandatory writes below. The remaining budget survives restarts, and does not
    /// refill while the gateway is off. The budget counts the blocks that redb writes, not file system overhead.
    ///
    /// - Once half of the budget is used, the gateway commits less often. `report` and similar calls wait up to 10 s
    ///   for the node's acknowledgement, which avoids the write. While offline they wait up to 1 s to share a commit,
    ///   and a device's unsent reports are merged if `coalesce` allows it. Removals of acknowledged messages wait up to
    ///   a minute.
    /// - Once 7/8 is used, reports that need a write fail with [`crate::AppendError::FlashBudget`], which includes a
    ///   retry delay. Reports that the node acknowledges in time need no write, and are still accepted. The last eighth
    ///   is reserved for events and alarms, which fail in the same way once it is used too.
    /// - Accepted messages are never dropped. Mandatory writes (removals, dead letters, and messages in flight when
    ///   the connection was lost) may overdraw the budget, which must then refill before new messages that need a
    ///   write are accepted.
    pub flash_bytes_per_day: Option<u64>,
    /// How long [`crate::Gateway::shutdown`] waits for the outbox to drain. Default: 5 s.
    pub drain_timeout: Duration,
    /// The application's name and version, shown to operators. At most 128 bytes.
    pub agent: String,
    /// Lets the site's gateways relay each other's sessions. With `None`, the default, the gateway connects directly
    /// and relays for no other gateway. [`Lan::automatic`] suits most boxes.
    pub lan: Option<Lan>,
    /// A callback that traces each batch from sending to acknowledgement. With `None`, the default, no `tracing` spans
    /// are created for batches.
    pub trace_batch: Option<TraceBatch>,
    /// The source of time. Default: the system clock.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness. Default: the operating system.
    pub entropy: Arc<dyn Entropy>,
}

impl Options {
    /// Creates options with the default settings.
    pub fn new(node: impl Into<String>, credentials: Credentials, state_dir: impl Into<PathBuf>) -> Self {
        Self {
            node: node.into(),
            credentials,
            state_dir: state_dir.into(),
            disk: None,
            outbox_bytes_max: OUTBOX_BYTES_MAX_DEFAULT,
            coalesce: true,
            wait_at_cap: false,
            send_before_durable: true,
            patience_max: PATIENCE_MAX_DEFAULT,
            flash_bytes_per_day: None,
            drain_timeout: Duration::from_secs(5),
            agent: concat!("twin-gateway/", env!("CARGO_PKG_VERSION")).to_owned(),
            lan: None,
            trace_batch: None,
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(SystemEntropy::new()),
        }
    }
}

/// Further settings, for [`Gateway::open_with`](crate::Gateway::open_with). Start from the default, and change the
/// fields that you need.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Extensions {
    /// The stored `desired` of each device; see [`Gateway::open_with_desired`](crate::Gateway::open_with_desired).
    pub desired: Vec<(crate::TwinId, crate::Version, crate::Value)>,
    /// Whether to probe the path for packet sizes above 1,452 bytes. Larger packets save CPU on loopback or with jumbo
    /// frames, but the probes add about 50 KB of traffic to each connection. Default: `false`.
    pub large_packets: bool,
    /// The HTTP proxy for all connections to the nodes. With a proxy, connections use TCP. Default: `None`. Proxy
    /// environment variables are ignored.
    pub http_proxy: Option<crate::HttpProxy>,
    /// The endpoint of all QUIC connections, for benchmarks with thousands of gateways in one process.
    #[doc(hidden)]
    pub endpoint: Option<quinn::Endpoint>,
}

impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("node", &self.node)
            .field("credentials", &self.credentials)
            .field("state_dir", &self.state_dir)
            .field("outbox_bytes_max", &self.outbox_bytes_max)
            .field("coalesce", &self.coalesce)
            .field("wait_at_cap", &self.wait_at_cap)
            .finish_non_exhaustive()
    }
}
