//! Chooses a cell's voters: they are spread over zones as far apart as possible, unless that increases commit latency.
//!
//! A commit waits for the voter nearest to the leader. Two voters therefore share the leader's zone only if a commit
//! through any other zone would be slower by at least [`NEAR_VOTER_MARGIN`]. An unknown round-trip time is no reason
//! to share a zone, and no reason to move a voter.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use twin_storage::consensus::ReplicaId;

use super::zones::{is_within, nearness};
use crate::limits::{NEAR_VOTER_MARGIN, VOTERS_MAX};

/// The lowest round-trip time from a node to each zone. Omits the zones whose time is not known yet.
pub(crate) type Distances = BTreeMap<String, Duration>;

/// A node that could vote in a cell.
#[derive(Clone, Debug, Default)]
pub(crate) struct VoterCandidate {
    pub(crate) replica: ReplicaId,
    /// Empty if the node has no zone.
    pub(crate) zone: String,
    pub(crate) distances: Distances,
    /// The number of cells in which the node already votes.
    pub(crate) votes: usize,
}

/// The drawbacks of a set of voters, most serious first. A lower rank is better.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VoterRank {
    has_none_at_home: bool,
    is_slow: bool,
    /// The `nearness` of the zones of each pair of voters, in descending order.
    crowding: Vec<usize>,
}

/// The effect of replacing one voter.
pub(crate) struct Replacement {
    /// The rank of the new voter set.
    pub(crate) rank: VoterRank,
    /// How the new rank compares with the current rank.
    pub(crate) change: Ordering,
    /// True if the new voters would be more concentrated in one zone than the current voters.
    pub(crate) crowds: bool,
    /// Commit latency might increase by at least `NEAR_VOTER_MARGIN`.
    pub(crate) slows: bool,
}

/// Whether the round-trip time `time` exceeds `other` by at least `NEAR_VOTER_MARGIN`.
pub(crate) fn is_slower(time: Duration, other: Duration) -> bool {
    let (least, percent) = NEAR_VOTER_MARGIN;
    time.saturating_sub(other) >= least.max(time / 100 * percent)
}

/// Ranks the possible voter sets of one cell.
pub(crate) struct VoterRule<'a> {
    /// The zone of the cell's leader; empty if it has none.
    home: &'a str,
    /// The distances measured by each node in the `home` zone.
    distances: Vec<&'a Distances>,
    /// The lowest commit latency that any choice of voters is known to achieve.
    quickest: Duration,
}

impl<'a> VoterRule<'a> {
    /// Creates the rule for a leader in `home`. `nodes` yields the zone and the distances of each node that could vote.
    pub(crate) fn new(home: &'a str, nodes: impl Iterator<Item = (&'a str, &'a Distances)>) -> Self {
        let nodes: Vec<_> = nodes.collect();
        let distances = nodes.iter().filter(|(zone, _)| *zone == home).map(|(_, distances)| *distances).collect();
        let rule = Self { home, distances, quickest: Duration::ZERO };
        Self { quickest: rule.commit_time(nodes.iter().map(|(zone, _)| *zone), Duration::MAX), ..rule }
    }

    /// Evaluates replacing a voter in the zone `from` with a voter in `to`. `others` are the zones of the remaining
    /// voters.
    pub(crate) fn replacement(&self, others: &[&str], from: &str, to: &str) -> Replacement {
        let [old, new] = [from, to].map(|zone| [others, &[zone]].concat());
        let present = self.rank(&old);
        let rank = self.rank(&new);
        let at_worst = self.commit_time(new.into_iter(), Duration::MAX);

        Replacement {
            change: rank.cmp(&present),
            crowds: rank.crowding > present.crowding,
            slows: from != to && is_slower(at_worst, self.commit_time(old.into_iter(), Duration::ZERO)),
            rank,
        }
    }

    /// Ranks a voter set, given the zone of each voter.
    fn rank(&self, zones: &[&str]) -> VoterRank {
        let mut crowding: Vec<usize> = pairs(zones).map(|(one, other)| nearness(one, other)).collect();
        crowding.sort_by(|one, other| other.cmp(one));

        VoterRank {
            has_none_at_home: !self.home.is_empty() && !zones.contains(&self.home),
            is_slow: is_slower(self.commit_time(zones.iter().copied(), Duration::ZERO), self.quickest),
            crowding,
        }
    }

    /// Estimates the commit latency: the round-trip time from `home` to the second nearest voter, since the nearest is
    /// the leader. `unknown` stands in for each time that is not known.
    fn commit_time<'z>(&self, zones: impl Iterator<Item = &'z str>, unknown: Duration) -> Duration {
        let has_home = !self.home.is_empty() && !self.distances.is_empty();
        let distance = |zone: &str| {
            let measured = self.distances.iter().filter_map(|distances| distances.get(zone)).min();
            if zone == self.home || !has_home { Duration::ZERO } else { *measured.unwrap_or(&unknown) }
        };

        let mut times: Vec<Duration> = zones.map(distance).collect();
        times.sort();
        times.get(1).copied().unwrap_or_default()
    }
}

fn pairs<'a>(zones: &'a [&'a str]) -> impl Iterator<Item = (&'a str, &'a str)> {
    zones.iter().enumerate().flat_map(|(at, one)| zones[..at].iter().map(move |other| (*one, *other)))
}

/// Adds voters to a cell whose leader is in `home`, until there are three or no candidate is left. Ties go to the
/// candidate that votes in the fewest cells.
pub(crate) fn fill_voters(mut voters: Vec<ReplicaId>, home: &str, candidates: &[VoterCandidate]) -> Vec<ReplicaId> {
    let rule = VoterRule::new(home, candidates.iter().map(|node| (node.zone.as_str(), &node.distances)));
    while voters.len() < VOTERS_MAX {
        let (taken, free): (Vec<_>, Vec<_>) = candidates.iter().partition(|node| voters.contains(&node.replica));
        let rank = |next: &&VoterCandidate| {
            let zones: Vec<&str> = taken.iter().chain([next]).map(|node| node.zone.as_str()).collect();
            (rule.rank(&zones), next.votes)
        };
        let Some(next) = free.into_iter().min_by_key(rank) else { break };
        voters.push(next.replica);
    }
    voters
}

/// The zone whose loss would stop the cell: the narrowest zone that contains two of the three voters. `None` if no two
/// voters share a zone, or if that zone contains every node that could vote.
pub(crate) fn critical_zone(voters: &[&str], nodes: &[&str]) -> Option<String> {
    let (one, other) = pairs(voters).max_by_key(|(one, other)| nearness(one, other))?;
    let zone = one.split('/').take(nearness(one, other)).collect::<Vec<_>>().join("/");
    nodes.iter().any(|node| !is_within(node, &zone)).then_some(zone)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses the voters. Each node is given as its zone, its round-trip time in milliseconds from node 1 (the
    /// leader), and the number of cells in which it votes.
    fn filled(nodes: &[(&str, u64, usize)]) -> Vec<ReplicaId> {
        let distances: Distances =
            nodes.iter().map(|(zone, ms, _)| ((*zone).to_owned(), Duration::from_millis(*ms))).collect();
        let candidate = |((zone, _, votes), replica): (&(&str, u64, usize), ReplicaId)| VoterCandidate {
            replica,
            zone: (*zone).to_owned(),
            distances: distances.clone(),
            votes: *votes,
        };
        fill_voters(vec![1], nodes[0].0, &nodes.iter().zip(1..).map(candidate).collect::<Vec<_>>())
    }

    #[test]
    fn two_voters_share_the_leaders_zone_only_if_that_saves_5_ms() {
        let at = |ms| filled(&[("eu/a", 0, 0), ("eu/b", ms, 1), ("eu/c", ms, 2), ("eu/a", 0, 0)]);
        assert_eq!(at(4), [1, 2, 3]);
        assert_eq!(at(5), [1, 4, 2]);
    }

    #[test]
    fn a_voter_is_in_a_nearer_region_only_if_that_saves_a_tenth() {
        let at = |ms| filled(&[("eu/a", 0, 0), ("eu/b", ms, 0), ("us", 100, 0), ("asia", 200, 1)]);
        assert_eq!(at(91), [1, 3, 4]);
        assert_eq!(at(90), [1, 2, 3]);
    }

    #[test]
    fn voters_are_in_different_zones_while_round_trip_times_are_unknown() {
        let candidate = |(zone, replica): (&str, ReplicaId)| VoterCandidate {
            replica,
            zone: zone.to_owned(),
            ..VoterCandidate::default()
        };
        let candidates: Vec<_> = ["eu/a", "eu/a", "eu/b", "eu/c"].into_iter().zip(1..).map(candidate).collect();
        assert_eq!(fill_voters(vec![1], "eu/a", &candidates), [1, 3, 4]);
    }

    #[test]
    fn a_replacement_counts_as_slower_while_round_trip_times_are_unknown() {
        let distances = Distances::from([("us".to_owned(), Duration::from_millis(100))]);
        let rule = VoterRule::new("eu/a", [("eu/a", &distances)].into_iter());
        let slows = |from, to| rule.replacement(&["eu/a", "us"], from, to).slows;
        assert!(slows("eu/b", "asia"), "eu/b may be the nearest zone");
        assert!(!slows("eu/b", "eu/b"));
    }

    #[test]
    fn without_zones_the_votes_are_spread() {
        assert_eq!(filled(&[("", 0, 0), ("", 0, 2), ("", 0, 1), ("", 0, 0)]), [1, 4, 3]);
        assert_eq!(filled(&[("eu", 0, 0), ("asia", 200, 0)]), [1, 2]);
    }

    #[test]
    fn the_critical_zone_has_two_voters_but_not_all_nodes() {
        let nodes = ["eu/a", "eu/a", "eu/b", "eu/c"];
        assert_eq!(critical_zone(&["eu/a", "eu/b", "eu/a"], &nodes).as_deref(), Some("eu/a"));
        assert_eq!(critical_zone(&["eu/a", "eu/b", "eu/c"], &nodes), None);
        assert_eq!(critical_zone(&["eu/a", "us", "eu/b"], &["eu/a", "us", "eu/b"]).as_deref(), Some("eu"));
        assert_eq!(critical_zone(&["", "", ""], &["", "", "", "eu"]), None);
    }
}
