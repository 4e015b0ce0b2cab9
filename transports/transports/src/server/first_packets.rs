//! A per-source rate limit on the first packets of connections (QUIC Initial packets).
//!
//! Each such packet costs the node a key derivation, whoever sent it, and all gateways' packets wait meanwhile. So each
//! source has an allowance, enforced with the generic cell rate algorithm (ITU-T I.371): a burst of
//! [`FIRST_PACKETS_BURST`], then [`FIRST_PACKETS_PER_SECOND`]. When a gateway authenticates, its source is refunded
//! more packets than the gateway used, so a retail chain whose stores share an address can connect as fast as the node
//! allows.
//!
//! **Invariant:** memory use does not depend on the number of sources. A secret hash maps sources to [`SLOTS`] shared
//! buckets. So a flooding host exhausts the allowance of only one in `SLOTS` other sources, and cannot choose its
//! victims.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::stats::Counter;
use crate::limits::{FIRST_PACKETS_BURST, FIRST_PACKETS_PER_SECOND, FIRST_PACKETS_REFUND};
use crate::source::source;

const SLOTS: usize = 4_096;
/// The cost of one packet against the rate limit, in microseconds of refill time.
const PACKET_COST_US: u64 = 1_000_000 / FIRST_PACKETS_PER_SECOND;

/// The rate limiter for QUIC Initial packets, which tracks the allowance of each source.
#[derive(Debug)]
pub struct InitialPacketLimiter {
    begun: Instant,
    hasher: RandomState,
    /// For each bucket, when its full allowance is restored, in microseconds since `begun`.
    refilled_at: Box<[AtomicU64]>,
    dropped: Counter,
}

impl Default for InitialPacketLimiter {
    fn default() -> Self {
        let refilled_at = std::iter::repeat_with(AtomicU64::default).take(SLOTS).collect();
        Self { begun: Instant::now(), hasher: RandomState::new(), refilled_at, dropped: Counter::default() }
    }
}

impl InitialPacketLimiter {
    /// The number of packets that were dropped unread because their source exceeded its allowance.
    pub fn dropped(&self) -> u64 {
        self.dropped.get()
    }

    /// Charges one packet to the source's allowance. Returns `false` if the packet must be dropped.
    pub(super) fn take(&self, from: IpAddr) -> bool {
        let has = self.take_at(from, self.begun.elapsed());
        if !has {
            self.dropped.add(1);
        }
        has
    }

    /// Refunds part of the source's allowance, after one of its gateways has authenticated.
    pub(super) fn refund(&self, to: IpAddr) {
        let less = |refilled_at: u64| Some(refilled_at.saturating_sub(PACKET_COST_US * FIRST_PACKETS_REFUND));
        let _always = self.slot(to).try_update(Ordering::Relaxed, Ordering::Relaxed, less);
    }

    fn take_at(&self, from: IpAddr, now: Duration) -> bool {
        let now = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let one_more = |refilled_at: u64| {
            let refilled_at = refilled_at.max(now);
            (refilled_at - now <= PACKET_COST_US * (FIRST_PACKETS_BURST - 1)).then_some(refilled_at + PACKET_COST_US)
        };
        self.slot(from).try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).is_ok()
    }

    fn slot(&self, from: IpAddr) -> &AtomicU64 {
        &self.refilled_at[self.hasher.hash_one(source(from)) as usize % SLOTS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_source_has_its_own_burst_and_rate() {
        let packets = InitialPacketLimiter::default();
        let flood = IpAddr::from([10, 0, 0, 1]);
        let elsewhere = |ip: &IpAddr| !std::ptr::eq(packets.slot(*ip), packets.slot(flood));
        let other = (0..=255).map(|last| IpAddr::from([10, 0, 1, last])).find(elsewhere).unwrap();
        let taken =
            |seconds| (0..100_000).filter(|_| packets.take_at(flood, Duration::from_secs(seconds))).count() as u64;
        assert_eq!(taken(0), FIRST_PACKETS_BURST);
        assert_eq!(taken(1), FIRST_PACKETS_PER_SECOND);
        assert_eq!(taken(100), FIRST_PACKETS_BURST);
        assert!(packets.take_at(other, Duration::from_secs(100)));
        packets.refund(flood);
        assert_eq!(taken(100), FIRST_PACKETS_REFUND);
    }
}
