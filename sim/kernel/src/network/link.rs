//! Links between hosts, which determine whether and when a packet arrives.

use std::time::Duration;

use super::Network;
use crate::host::Host;
use crate::limits::{LAN_DELAY, LINK_QUEUE_MAX, LOOPBACK_DELAY, REORDERING_MAX, SECOND};

/// The behaviour of the link from one host to another, in that direction only. The default is a healthy LAN.
///
/// Loss, duplication and reordering are probabilities. They affect only UDP, because TCP would hide them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Link {
    /// The minimum one-way delay. Jitter adds up to 50% more.
    pub delay: Duration,
    /// The bandwidth, if it is limited.
    pub bytes_per_second: Option<u64>,
    /// The probability that a datagram is lost.
    pub loss: f64,
    /// The probability that a datagram arrives a second time, later.
    pub duplication: f64,
    /// The probability that a datagram is delayed, so that later datagrams can overtake it.
    pub reordering: f64,
    /// Whether all datagrams are dropped, as by a firewall.
    pub blocks_udp: bool,
    /// Whether the link drops all traffic. TCP connections then stall in both directions.
    pub is_cut: bool,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            delay: LAN_DELAY,
            bytes_per_second: None,
            loss: 0.0,
            duplication: 0.0,
            reordering: 0.0,
            blocks_udp: false,
            is_cut: false,
        }
    }
}

pub(super) struct LinkState {
    link: Link,
    /// The time at which the last queued packet finishes leaving the sender.
    busy_until: u64,
    last_arrival: u64,
}

impl Network {
    fn link(&mut self, from: Host, to: Host) -> &mut LinkState {
        self.links.entry((from, to)).or_insert_with(|| {
            let delay = if from == to { LOOPBACK_DELAY } else { LAN_DELAY };
            LinkState { link: Link { delay, ..Link::default() }, busy_until: 0, last_arrival: 0 }
        })
    }

    pub(crate) fn set_link(&mut self, from: Host, to: Host, link: Link) {
        self.link(from, to).link = link;
    }

    pub(super) fn is_open(&mut self, from: Host, to: Host) -> bool {
        !self.link(from, to).link.is_cut && [from, to].iter().all(|host| self.interfaces[host.index()].is_powered)
    }

    /// Queues a packet on the link, and returns its arrival time. Packets keep their order.
    pub(super) fn transmit(&mut self, from: Host, to: Host, bytes: usize) -> u64 {
        let now = self.now;
        let jitter = self.random.next();
        let state = self.link(from, to);
        let delay = state.link.delay.as_nanos() as u64;
        let sending = state.link.bytes_per_second.map_or(0, |rate| bytes as u64 * SECOND / rate.max(1));
        state.busy_until = state.busy_until.max(now) + sending;
        state.last_arrival = state.last_arrival.max(state.busy_until + delay + jitter % (delay / 2 + 1));
        state.last_arrival
    }

    /// Returns the arrival times of a datagram and of its duplicate. A time is `None` if the datagram is dropped or not
    /// duplicated.
    pub(super) fn transmit_datagram(&mut self, from: Host, to: Host, bytes: usize) -> [Option<u64>; 2] {
        let LinkState { link, busy_until, .. } = *self.link(from, to);
        let is_congested = busy_until > self.now + LINK_QUEUE_MAX;
        if !self.is_open(from, to) || link.blocks_udp || is_congested || self.random.chance(link.loss) {
            return [None, None];
        }
        let arrival = self.transmit(from, to, bytes);
        let mut late =
            |probability| self.random.chance(probability).then(|| arrival + self.random.below(REORDERING_MAX));
        [late(link.reordering).or(Some(arrival)), late(link.duplication)]
    }
}
