//! Detects whether this gateway's own link is silent. The link is checked whenever a neighbour asks, which is often where
//! others go through it.

use std::time::Duration;

use twin_transports::link::Link;

use crate::session::heartbeat::beat;
use crate::session::liveness::{LivenessMonitor, LivenessVerdict, TrafficCounters};
use crate::shared::GatewayShared;

/// A link to the node that others may go on.
pub(super) struct DirectLink {
    link: Link,
    liveness: LivenessMonitor,
    /// When nothing was due from the node, or something came.
    well_at: Duration,
    received: u64,
}

impl DirectLink {
    pub(super) fn new(link: Link, now: Duration) -> Self {
        let counters = TrafficCounters::of(&link);
        Self { link, liveness: LivenessMonitor::new(counters, 0), well_at: now, received: counters.received }
    }

    /// Returns for how long the node has owed an answer; `None`: not for longer than is usual. The session looks for another way meanwhile,
    /// and lasts for some seconds: those who go through this gateway need not wait for its end.
    pub(super) fn silent_for(&mut self, shared: &GatewayShared, now: Duration) -> Option<Duration> {
        let counters = TrafficCounters::of(&self.link);
        let sign = self.liveness.look(counters, now);
        if sign == LivenessVerdict::Overdue {
            // QUIC counts what needs no answer, too. This gets one.
            drop(beat(shared, &self.link));
        }
        if sign == LivenessVerdict::Quiet || counters.received != self.received {
            (self.well_at, self.received) = (now, counters.received);
        }
        (sign == LivenessVerdict::Silent).then(|| now.saturating_sub(self.well_at))
    }
}
