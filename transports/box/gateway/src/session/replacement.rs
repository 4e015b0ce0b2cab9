//! A new link beside one on which the node has gone silent.
//!
//! Whichever answers first goes on: the old one, if the network only had a hiccup; the new one, if the node was started again or
//! the path to it changed. Neither is given up on suspicion.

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

/// Watches a link, and ends with another that reached the node while this one was silent. While nothing is sent and no
/// answer is due, there is nothing to watch. `reach` makes a link, however long it takes; it may be dropped half-way.
pub(crate) async fn replacement<F: Future<Output = FreshLink>>(
    shared: &GatewayShared,
    link: &Link,
    due: &OutstandingRequests,
    spread: Duration,
    mut reach: impl FnMut() -> F,
) -> FreshLink {
    let random = shared.with(|core, _| core.draw());
    let mut liveness = LivenessMonitor::new(TrafficCounters::of(link), random);
    // How long an answer may still take before the node is asked whether it is there; longer with each time that it was.
    let mut patience = SILENCE_TICK;
    let mut answered = 0;
    loop {
        let mut pause = SILENCE_TICK;
        match look(shared, link, &mut liveness) {
            LivenessVerdict::Quiet => match due.look() {
                (_, false) => due.something_sent().await,
                (answers, true) => {
                    patience = if answers == answered {
                        Backoff::new(SILENCE_TICK, ASK_EVERY_MAX).after(patience)
                    } else {
                        SILENCE_TICK
                    };
                    answered = answers;
                    // What fails here fails the session, in its own loops.
                    drop(beat(shared, link));
                    pause = patience;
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

/// Ends when something comes on the old link after all. A crowd probes no faster than its `spread` lets it reconnect.
async fn heard(shared: &GatewayShared, link: &Link, liveness: &mut LivenessMonitor, spread: Duration) {
    let mut probed_at = shared.clock.monotonic();
    loop {
        wait(SILENCE_TICK).await;
        if look(shared, link, liveness) != LivenessVerdict::Silent {
            return;
        }
        // QUIC's own probes come ever more seldom; this is answered at once by a node that was started again.
        if shared.clock.monotonic() >= probed_at + spread {
            probed_at = shared.clock.monotonic();
            drop(beat(shared, link));
        }
    }
}

fn look(shared: &GatewayShared, link: &Link, liveness: &mut LivenessMonitor) -> LivenessVerdict {
    liveness.look(TrafficCounters::of(link), shared.clock.monotonic())
}

async fn wait(pause: Duration) {
    tokio::time::sleep_until(tokio::time::Instant::now() + pause).await;
}
