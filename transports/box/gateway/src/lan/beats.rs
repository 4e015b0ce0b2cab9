//! Aligns the heartbeats of a site's gateways, so that they share packets.
//!
//! The proxy tells the relayed gateways when its next heartbeat is due. They send their heartbeats just before that
//! time, and the proxy buffers those heartbeats until it sends its own. So an idle site of ten gateways sends one
//! packet per interval instead of ten.
//!
//! **Invariant:** a report or an alarm is buffered for at most `HEARTBEATS_GATHER`. During that period before its own
//! heartbeat, the proxy buffers only the first small read from each gateway. Any further data flushes the buffer.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::tcp::ReadHalf;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::neighbourhood::Neighbourhood;
use super::state::LanState;
use crate::limits::{CARRIED_READ_BYTES, HEARTBEAT_INTERVALS, HEARTBEATS_GATHER, HEARTBEATS_LEAD, WAITING_BYTES_MAX};

/// Returns when the next heartbeat is due, given that the previous heartbeat was at `at`. `holders` is the time of any
/// one of the proxy's heartbeats, if known.
fn next_beat(at: Instant, every: Duration, holders: Option<Instant>) -> Instant {
    let Some(mut next) = holders.and_then(|holders| holders.checked_sub(HEARTBEATS_LEAD)) else { return at + every };
    // The time of the proxy's heartbeat is only approximate. Skip the first tenth of the interval, so that this
    // inaccuracy does not cause a second heartbeat immediately after `at`.
    let from = at + every / 10;
    while next <= from {
        next += every;
    }
    next.min(from + every)
}

impl Neighbourhood {
    /// Returns whether the session goes through the proxy, and the proxy reports a healthy uplink. Heartbeats then need
    /// no acknowledgement from the node.
    pub(crate) fn is_proxy_route_healthy(&self) -> bool {
        self.inspect(LanState::is_proxy_route_healthy)
    }

    /// Waits until the next heartbeat is due, given that the previous heartbeat was at `at`, and returns the due time.
    /// Returns early if the route through the proxy stops being healthy.
    pub(crate) async fn until_next_beat(&self, at: Instant, every: Duration) -> Instant {
        let mut changes = self.watch();
        let holders = {
            let state = changes.borrow_and_update();
            state.is_proxy_route_healthy().then_some(state.holder_beats_at)
        };
        if let Some(holders) = holders {
            let next = next_beat(at, every, holders);
            let is_in_doubt = timeout_at(next, changes.wait_for(|state| !state.is_proxy_route_healthy())).await.is_ok();
            if is_in_doubt { Instant::now() } else { next }
        } else {
            // Schedule from `at`, not from now: relayed gateways align their heartbeats with this time, so it must not
            // drift.
            let next = (at + every).max(Instant::now());
            *self.beats_at.lock() = next;
            sleep_until(next).await;
            next
        }
    }

    /// Milliseconds until this gateway's next heartbeat, rounded up.
    pub(super) fn beats_in_ms(&self) -> u64 {
        let beats_in = self.beats_at.lock().saturating_duration_since(Instant::now());
        u64::try_from(beats_in.as_micros().div_ceil(1000)).unwrap_or(u64::MAX)
    }

    /// Returns the deadline for buffering a relayed heartbeat that arrives now, or `None` if it should be forwarded
    /// immediately.
    fn gathers_until(&self) -> Option<Instant> {
        let beats_at = *self.beats_at.lock();
        let now = Instant::now();
        (now < beats_at && beats_at - now <= HEARTBEATS_GATHER).then_some(beats_at)
    }

    /// Forwards a neighbour's bytes to the node. If `along` is set, the neighbour's heartbeats are buffered until this
    /// gateway sends its own heartbeat.
    pub(super) async fn carry_up(
        &self,
        neighbour: &mut ReadHalf<'_>,
        node: &mut (impl AsyncWrite + Unpin),
        along: bool,
    ) -> std::io::Result<()> {
        let mut bytes = vec![0; CARRIED_READ_BYTES];
        let mut waited_until = None;
        loop {
            // Yield periodically, because the same task also relays the other neighbours.
            consume_budget().await;
            let mut length = match neighbour.try_read(&mut bytes) {
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    node.flush().await?;
                    neighbour.read(&mut bytes).await?
                }
                read => read?,
            };

            if length == 0 {
                return node.shutdown().await;
            }

            let until = self.gathers_until().filter(|until| along && waited_until != Some(*until));
            if let Some(until) = until.filter(|_| length <= WAITING_BYTES_MAX) {
                waited_until = Some(until);
                if let Ok(more) = timeout_at(until, neighbour.read(&mut bytes[length..])).await {
                    length += more?;
                }
            }

            node.write_all(&bytes[..length]).await?;
        }
    }
}

/// Converts a neighbour's `beats_in_ms` to an instant. Ignores a delay above the longest heartbeat interval that a node
/// may request.
pub(super) fn heartbeat_instant(beats_in_ms: Option<u64>) -> Option<Instant> {
    let beats_in = beats_in_ms.map(Duration::from_millis).filter(|beats_in| beats_in <= HEARTBEAT_INTERVALS.end())?;
    Some(Instant::now() + beats_in)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn relayed_heartbeat_is_due_just_before_the_proxys_and_at_most_a_tenth_late() {
        let start = Instant::now() + 10 * EVERY;
        let after = |ms: u64| start + Duration::from_millis(ms);
        assert_eq!(next_beat(start, EVERY, None), start + EVERY);
        for (holders, expected) in [(1_018, 1_000), (5_017, 4_999), (300, 5_282), (6_000, 5_500), (60_000, 5_500)] {
            assert_eq!(next_beat(start, EVERY, Some(after(holders))), after(expected), "{holders}");
        }
        // The known time of the proxy's heartbeat is several intervals old.
        assert_eq!(next_beat(after(20_000), EVERY, Some(after(1_018))), after(21_000));
        assert_eq!(heartbeat_instant(Some(u64::MAX)), None);
    }
}
