//! Tracks the clients that do not trust this node's certificate.
//!
//! A gateway whose credentials contain another CA aborts each handshake before it identifies itself. So only its
//! address is known, and several gateways behind one address count as one.

use std::collections::HashMap;
use std::net::IpAddr;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{DISTRUST_REMEMBERED, DISTRUSTING_MAX};
use crate::source::source;

/// The addresses that have recently aborted a handshake because they do not trust the node's certificate.
#[derive(Debug, Default)]
pub struct DistrustingAddresses(Mutex<HashMap<IpAddr, Instant>>);

impl DistrustingAddresses {
    /// The number of addresses that have recently refused the node's certificate.
    pub fn sources(&self) -> usize {
        self.sources_at(Instant::now())
    }

    pub(super) fn seen(&self, from: IpAddr) {
        self.seen_at(from, Instant::now());
    }

    fn sources_at(&self, now: Instant) -> usize {
        let mut last = self.0.lock();
        forget(&mut last, now);
        last.len()
    }

    fn seen_at(&self, from: IpAddr, now: Instant) {
        let source = source(from);
        let mut last = self.0.lock();
        forget(&mut last, now);
        // Any host can abort a handshake, so the map is bounded. At the bound, the count means "at least this many".
        if last.len() < DISTRUSTING_MAX || last.contains_key(&source) {
            last.insert(source, now);
        }
    }
}

fn forget(last: &mut HashMap<IpAddr, Instant>, now: Instant) {
    last.retain(|_, seen| now.saturating_duration_since(*seen) < DISTRUST_REMEMBERED);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn an_address_is_counted_once_and_expires() {
        let (distrust, begun) = (DistrustingAddresses::default(), Instant::now());
        let ip = |n: u32| IpAddr::from(n.to_be_bytes());
        for _ in 0..3 {
            distrust.seen_at(ip(1), begun);
        }
        distrust.seen_at(ip(2), begun + Duration::from_secs(1));
        assert_eq!(distrust.sources_at(begun + Duration::from_secs(1)), 2);
        assert_eq!(distrust.sources_at(begun + DISTRUST_REMEMBERED), 1);
        assert_eq!(distrust.sources_at(begun + DISTRUST_REMEMBERED + Duration::from_secs(1)), 0);
    }

    #[tokio::test]
    async fn the_number_of_remembered_addresses_is_bounded() {
        let (distrust, now) = (DistrustingAddresses::default(), Instant::now());
        for n in 0..2 * DISTRUSTING_MAX as u32 {
            distrust.seen_at(IpAddr::from(n.to_be_bytes()), now);
        }
        assert_eq!(distrust.sources_at(now), DISTRUSTING_MAX);
    }
}
