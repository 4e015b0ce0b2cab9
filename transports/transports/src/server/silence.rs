//! A gateway that is gone without a word.
//!
//! QUIC ends its connection by itself, but late: what the node sends after it heard the gateway last begins the idle time anew, be it only the ping
//! that asks whether the gateway is there. So the node looks itself whether anything comes. A gateway that is there is heard: it sends
//! heartbeats, and acknowledges pings.

use parking_lot::Mutex;
use tracing::Span;

use crate::limits::{LINK_SILENCE_MAX, SILENCE_LOOK_INTERVAL};
use crate::link::Link;

/// Sweeps are counted, not time: a node that stood still itself has not read what came meanwhile.
const SILENT_SWEEPS_MAX: u128 = LINK_SILENCE_MAX.as_millis() / SILENCE_LOOK_INTERVAL.as_millis() - 1;

/// The links of all sessions. One sweep over them costs far less than a timer for each.
#[derive(Default)]
pub(super) struct SilenceMonitor(Mutex<Vec<WatchedLink>>);

struct WatchedLink {
    link: Link,
    span: Span,
    received: Option<u64>,
    silent_sweeps: u128,
}

impl SilenceMonitor {
    /// Watches a link until it is closed. A link over a byte stream ends by itself in time.
    pub(super) fn watch(&self, link: &Link) {
        if let Link::Quic(_) = link {
            self.0.lock().push(WatchedLink {
                link: link.clone(),
                span: Span::current(),
                received: None,
                silent_sweeps: 0,
            });
        }
    }

    /// Closes the silent links. Call it once in each [`SILENCE_LOOK_INTERVAL`].
    pub(super) fn sweep(&self) {
        self.0.lock().retain_mut(|watched| {
            let before = watched.received.replace(watched.link.path().received);
            watched.silent_sweeps = if before == watched.received { watched.silent_sweeps + 1 } else { 0 };
            if watched.silent_sweeps >= SILENT_SWEEPS_MAX {
                watched.span.in_scope(|| tracing::info!("gateway is not responding; closing the session"));
                watched.link.close("");
            }
            watched.link.close_reason().is_none()
        });
    }
}
