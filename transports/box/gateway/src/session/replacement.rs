//! Opens a second link when the node has gone silent on the first.
//!
//! The link that responds first is used: the old link after a network hiccup, or the new link if the node has restarted
//! or the path has changed. Silence alone never makes the gateway close the old link.

use std::future::Future;

use std::time::Duration;

use twin_backoff::Backoff;
use twin_transports::link::Link;

use crate::limits::{ASK_EVERY_MAX, SILENCE_TICK};
use crate::session::attempt::FreshLink;
use crate::session::heartbeat::beat;
use crate::session::liveness::{LivenessMonitor, LivenessVerdict, TrafficCounters};
use crate::session::pending_responses::OutstandingRequests;
use crate::shared::GatewayShared;

/// Monitors `link`, and returns a new link that reached the node while `link` was silent. Sleeps while nothing is sent
/// and no response is outstanding. `reach` connects a link without a time limit, and must be cancel-safe.
pub(crate) async fn replacement<F: Future<Output = FreshLink>>(
    shared: &GatewayShared,
    link: &Link,
    due: &OutstandingRequests,
    spread: Duration,
    mut reach: impl FnMut() -> F,
) -> FreshLink {
    let random = shared.with(|core, _| core.draw());
    let mut liveness = LivenessMonitor::new(TrafficCounters::of(link), random);
    liveness.expect_crowd(spread, shared.clock.monotonic());

    // The interval between probes while a response is outstanding. It doubles for as long as no response arrives.
    let mut probe_interval = SILENCE_TICK;
    let mut answered = 0;
    loop {
        let mut pause = SILENCE_TICK;
        match check(shared, link, &mut liveness) {
            LivenessVerdict::Quiet => match due.progress() {
                (_, false) => due.something_sent().await,
                (answers, true) => {
                    probe_interval = if answers == answered {
                        Backoff::new(SILENCE_TICK, ASK_EVERY_MAX).after(probe_interval)
                    } else {
                        SILENCE_TICK
                    };
                    answered = answers;
                    // Ignore a send error: the session's own loops detect the failure.
                    drop(beat(shared, link));
                    pause = probe_interval;
                }
            },
            LivenessVerdict::Waiting => {}
            LivenessVerdict::Overdue => drop(beat(shared, link)),
            LivenessVerdict::Silent => {
                tracing::info!("node is not responding; opening a second connection");
                tokio::select! {
                    reached = reach() => return reached,
                    () = heard(shared, link, &mut liveness, spread) => tracing::info!("node is responding again"),
                }
            }
        }

        wait(pause).await;
    }
}

/// Waits until a packet arrives on the silent link. Probes at most once per `spread`, the period over which the node
/// asked its gateways to spread their reconnects, so that probes put no more load on the node than reconnects would.
async fn heard(shared: &GatewayShared, link: &Link, liveness: &mut LivenessMonitor, spread: Duration) {
    let mut probed_at = shared.clock.monotonic();
    loop {
        wait(SILENCE_TICK).await;
        if check(shared, link, liveness) != LivenessVerdict::Silent {
            return;
        }
        // Send a heartbeat as a probe, because QUIC's own probes back off exponentially. A restarted node responds to
        // the heartbeat immediately.
        if shared.clock.monotonic() >= probed_at + spread {
            probed_at = shared.clock.monotonic();
            drop(beat(shared, link));
        }
    }
}

fn check(shared: &GatewayShared, link: &Link, liveness: &mut LivenessMonitor) -> LivenessVerdict {
    liveness.hurry_for_alarm(|| shared.core.lock().holds_alarm());
    liveness.check(TrafficCounters::of(link), shared.clock.monotonic())
}

async fn wait(pause: Duration) {
    tokio::time::sleep_until(tokio::time::Instant::now() + pause).await;
}
