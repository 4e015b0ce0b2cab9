//! The limits and intervals of content delivery, with their reasons.

use std::time::Duration;

/// Maximum number of contents that are prefetched at a site at a time, per change and in total. The same limit applies
/// separately to pinned contents.
pub const PREFETCH_CONTENTS_MAX: usize = twin_transports::limits::CONTENT_PREFETCH_MAX;
/// Maximum number of changes that prefetch concurrently at one site. It is rare for more rollouts than this to overlap.
pub const PREFETCH_CHANGES_MAX: usize = 16;
/// Time after which a prefetch expires unless it is renewed, so that a cell which missed a change's end does not pin
/// its contents for ever.
pub const PREFETCH_LEASE: Duration = Duration::from_secs(3600);
/// How long gateways get to reconnect after a change of leader or a site move, before the number of connected gateways
/// is trusted.
pub const SETTLE_AFTER: Duration = Duration::from_secs(10);

/// A gateway that has not polled for this long is no longer used as a source, and loses its turn on the site's line. A
/// gateway with transfers polls every two seconds.
pub const SILENT_AFTER: Duration = Duration::from_secs(10);
/// A gateway that has not polled for this long is forgotten. An idle gateway polls every ten seconds.
pub const GONE_AFTER: Duration = Duration::from_secs(30);
/// How long a gateway may keep fetching over the site's line while other gateways wait. A handover idles the line for
/// at most one poll interval.
pub const TURN: Duration = Duration::from_secs(30);
/// Interval at which silent gateways, expired prefetches and idle buffers are dropped.
pub const SWEEP_EVERY: Duration = Duration::from_secs(10);

/// How long a site may read a content after the last check that one of its twins, or a prefetch, names the content.
pub const PERMIT_FOR: Duration = Duration::from_secs(60);
/// Maximum number of permits cached per site, each about 200 bytes. After a permit is evicted, the next request for its
/// content is checked again.
pub const PERMITS_MAX: usize = 256;
/// Shortest pause between two scans of a site's twins. After a slow scan, the pause is ten times the scan's duration,
/// up to `PERMIT_FOR`.
pub const SCAN_PAUSE: Duration = Duration::from_secs(1);
/// Number of twins that a scan holds in memory at a time.
pub const SCAN_PAGE_TWINS: usize = 256;
/// Maximum number of contents that a scan of a site's twins remembers (2 MiB). To get a content beyond this limit, a
/// gateway must name the twin that references it.
pub const SCAN_CONTENTS_MAX: usize = 65_536;

/// Maximum number of sites that buffer their current chunk and its index in memory: 64 MiB of chunks. Other sites
/// reread the chunk for each piece.
pub const BUFFERS_MAX: usize = 256;
/// The default of `--content-rate`, in bytes a second: a quarter of a gigabit link.
pub const NODE_RATE_DEFAULT: u64 = 32_000_000;
/// Maximum time for which a rate limit delays a piece: half of the gateway's timeout.
pub const PACING_DELAY_MAX: Duration = Duration::from_secs(5);
/// The rate limiter's burst allowance, which compensates for timer granularity.
pub const PACING_CREDIT: Duration = Duration::from_millis(50);
/// Bytes of a content's index (its chunk hashes) in one response, enough for 32 MiB of content. Ten gateways that ask
/// at once occupy a 3 Mbit/s line for a tenth of a second.
pub const INDEX_PAGE_BYTES: usize = 4096;
/// Lowest nonzero rate limit, in bytes a second. At this rate, a piece of the smallest size takes a second.
pub const RATE_MIN: u64 = 8000;
