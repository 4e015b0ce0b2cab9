//! A gateway that is gone without a word.
//!
//! QUIC ends its connection by itself, but late: what the node sends after it heard the gateway last begins the idle time anew, be it only the ping
//! that asks whether the gateway is there. So the node looks itself whether anything comes. A gateway that is there is heard: it sends
//! heartbeats, and acknowledges pings.

use tokio::time::{Instant, sleep_until};

use crate::limits::{LINK_SILENCE_MAX, SILENCE_LOOK_INTERVAL};
use crate::link::Link;

/// Resolves when nothing has come for [`LINK_SILENCE_MAX`], less the time between two looks. Looks are counted, not time: a node that stood
/// still itself has not read what came meanwhile.
pub(super) async fn silence(link: &Link) {
    // A link over a byte stream ends by itself in time.
    if let Link::Stream(_) = link {
        return std::future::pending().await;
    }
    let looks_max = LINK_SILENCE_MAX.as_millis() / SILENCE_LOOK_INTERVAL.as_millis() - 1;
    let (mut received, mut looks) = (link.path().received, 0);
    while looks < looks_max {
        sleep_until(Instant::now() + SILENCE_LOOK_INTERVAL).await;
        let before = std::mem::replace(&mut received, link.path().received);
        looks = if before == received { looks + 1 } else { 0 };
    }
}
