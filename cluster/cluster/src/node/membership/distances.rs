//! This node's round-trip time to each zone, from which voters are chosen.
//!
//! Load only ever lengthens a round trip, so the time to a node is the minimum over a minute. QUIC's own minimum is not
//! enough, because it starts anew with each connection.

use std::collections::VecDeque;
use std::time::Duration;

use twin_consensus::peers::PeerLinks;
use twin_storage::consensus::NodeId;

use super::participant::Membership;
use crate::limits::DISTANCE_SAMPLES;
use crate::node::voter_rule::{Distances, is_slower};
use crate::registry::directory::NodeRow;

/// The latest round-trip times to one node.
#[derive(Debug, Default)]
pub(super) struct RoundTripSamples(VecDeque<Duration>);

impl RoundTripSamples {
    fn add(&mut self, time: Duration) {
        self.0.push_front(time);
        self.0.truncate(DISTANCE_SAMPLES);
    }

    /// The minimum; `None` during the first minute, unless the node is already too near for the time to matter.
    fn least(&self) -> Option<Duration> {
        let least = *self.0.iter().min()?;
        (self.0.len() == DISTANCE_SAMPLES || !is_slower(least, Duration::ZERO)).then_some(least)
    }
}

impl Membership {
    /// Takes one sample for each connected node.
    pub(super) fn sample_round_trips(&self, peers: &PeerLinks) {
        let others = self.others();
        let mut samples = self.round_trips.lock();
        samples.retain(|replica, _| others.iter().any(|other| other.replica == *replica));
        for other in others {
            if let Some(time) = peers.least_round_trip(other.replica) {
                samples.entry(other.replica).or_default().add(time);
            }
        }
    }

    /// This node's lowest round-trip time to each zone, measured to the other nodes in that zone.
    pub(crate) fn distances(&self, nodes: &[(NodeId, NodeRow)]) -> Distances {
        let samples = self.round_trips.lock();
        let mut distances = Distances::new();
        for (_, row) in nodes {
            if let Some(time) = samples.get(&row.replica).and_then(RoundTripSamples::least) {
                let known = distances.entry(row.zone.clone()).or_insert(time);
                *known = time.min(*known);
            }
        }
        distances
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_round_trip_time_counts_only_as_the_minimum_of_a_minute() {
        let mut samples = RoundTripSamples::default();
        let mut after = |count: usize, ms: u64| {
            (0..count).for_each(|_| samples.add(Duration::from_millis(ms)));
            samples.least().map(|least| least.as_millis())
        };

        assert_eq!(after(1, 8), None);
        assert_eq!(after(DISTANCE_SAMPLES - 2, 30), None);
        assert_eq!(after(1, 30), Some(8));
        assert_eq!(after(1, 30), Some(30), "the node has moved");
    }

    #[test]
    fn a_short_round_trip_time_counts_at_once() {
        let short = Duration::from_millis(1);
        assert_eq!(RoundTripSamples([short, 30 * short].into()).least(), Some(short));
    }
}
