//! Places for connections that have not authenticated yet.
//!
//! **Invariant:** no source has more than three quarters of them, so that one host that opens connections and says nothing, or too
//! little, keeps no gateway elsewhere from getting in. A source is an address that was shown to be its own once half of the places
//! are taken (QUIC's retry).

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::source::source;

/// The slots for connections that have not authenticated yet. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct HandshakeSlots(Arc<HandshakeSlotsInner>);

#[derive(Debug)]
struct HandshakeSlotsInner {
    max: usize,
    taken: Mutex<SlotCounts>,
}

#[derive(Debug, Default)]
struct SlotCounts {
    all: usize,
    by_source: HashMap<IpAddr, usize>,
}

/// A connection slot, held until dropped.
#[derive(Debug)]
pub(super) struct HandshakeSlot {
    source: IpAddr,
    places: HandshakeSlots,
}

impl HandshakeSlots {
    pub(super) fn new(max: usize) -> Self {
        Self(Arc::new(HandshakeSlotsInner { max, taken: Mutex::default() }))
    }

    /// Half are taken: a client that cannot receive at its source address is not let in.
    pub(super) fn are_crowded(&self) -> bool {
        self.0.taken.lock().all > self.0.max / 2
    }

    /// A place for a connection from there, if there is one.
    pub(super) fn take(&self, from: IpAddr) -> Option<HandshakeSlot> {
        let source = source(from);
        let mut taken = self.0.taken.lock();
        let has = taken.by_source.get(&source).copied().unwrap_or(0);
        let share_max = (self.0.max / 4 * 3).max(1);
        if taken.all >= self.0.max || has >= share_max {
            return None;
        }
        taken.all += 1;
        taken.by_source.insert(source, has + 1);
        Some(HandshakeSlot { source, places: self.clone() })
    }
}

impl HandshakeSlot {
    /// Are so many slots taken that the next connections may find none?
    pub(super) fn is_crowded(&self) -> bool {
        self.places.are_crowded()
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        let mut taken = self.places.0.taken.lock();
        taken.all -= 1;
        if let Some(has) = taken.by_source.get_mut(&self.source) {
            *has -= 1;
            if *has == 0 {
                taken.by_source.remove(&self.source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn no_source_takes_all() {
        let places = HandshakeSlots::new(8);
        let of_one: Vec<HandshakeSlot> = std::iter::from_fn(|| places.take(ip("10.0.0.1"))).collect();
        assert_eq!(of_one.len(), 6);
        assert!(places.are_crowded());
        let of_others = [places.take(ip("10.0.0.2")).unwrap(), places.take(ip("10.0.0.3")).unwrap()];
        assert!(places.take(ip("10.0.0.4")).is_none(), "all are taken");
        drop(of_one);
        assert!(!places.are_crowded() && places.take(ip("10.0.0.1")).is_some());
        drop(of_others);
        assert_eq!(places.0.taken.lock().by_source.len(), 0);
    }
}
