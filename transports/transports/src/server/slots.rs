//! Slots for connections that have not authenticated yet.
//!
//! **Invariant:** no source holds more than three quarters of the slots, so one host that opens connections and stalls
//! their handshakes cannot lock out gateways elsewhere. Once half of all slots, or half of a source's share, are taken,
//! a QUIC client must first prove its source address (QUIC Retry).

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::limits::SOURCE_UNAUTHENTICATED;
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
    by_source: HashMap<IpAddr, SourceCounts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct SourceCounts {
    handshakes: usize,
    sessions: usize,
}

/// A slot for an unauthenticated connection, held until dropped. After `into_session`, it counts a session of the
/// source instead.
#[derive(Debug)]
pub(super) struct HandshakeSlot {
    source: IpAddr,
    is_session: bool,
    places: HandshakeSlots,
}

impl HandshakeSlots {
    pub(super) fn new(max: usize) -> Self {
        Self(Arc::new(HandshakeSlotsInner { max, taken: Mutex::default() }))
    }

    /// The number of handshakes in progress.
    pub(super) fn taken(&self) -> usize {
        self.0.taken.lock().all
    }

    /// Whether more than half of all slots, or of this source's share, are taken. A QUIC client must then validate its
    /// address.
    pub(super) fn are_crowded(&self, from: IpAddr) -> bool {
        let taken = self.0.taken.lock();
        let own = taken.by_source.get(&source(from)).copied().unwrap_or_default();
        taken.all > self.0.max / 2 || own.handshakes * 2 > SOURCE_UNAUTHENTICATED + own.sessions
    }

    /// Takes a slot for a connection from this address, unless all slots or the source's share are taken.
    pub(super) fn take(&self, from: IpAddr) -> Option<HandshakeSlot> {
        let source = source(from);
        let mut taken = self.0.taken.lock();
        let own = taken.by_source.get(&source).copied().unwrap_or_default();
        let share = (self.0.max / 4 * 3).clamp(1, SOURCE_UNAUTHENTICATED + own.sessions);
        if taken.all >= self.0.max || own.handshakes >= share {
            return None;
        }
        taken.all += 1;
        taken.by_source.entry(source).or_default().handshakes += 1;
        Some(HandshakeSlot { source, is_session: false, places: self.clone() })
    }
}

impl HandshakeSlot {
    /// Whether so many slots are taken that further connections may find no free slot.
    pub(super) fn is_crowded(&self) -> bool {
        self.places.are_crowded(self.source)
    }

    /// Frees the slot, and returns a guard that counts a session of the source. Each session raises the source's share.
    pub(super) fn into_session(self) -> Self {
        self.places.0.taken.lock().by_source.entry(self.source).or_default().sessions += 1;
        Self { source: self.source, is_session: true, places: self.places.clone() }
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        let SlotCounts { all, by_source } = &mut *self.places.0.taken.lock();
        let Some(own) = by_source.get_mut(&self.source) else { return };
        if self.is_session {
            own.sessions -= 1;
        } else {
            own.handshakes -= 1;
            *all -= 1;
        }
        if *own == SourceCounts::default() {
            by_source.remove(&self.source);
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
    fn a_source_gets_more_handshake_slots_as_it_opens_sessions() {
        let places = HandshakeSlots::new(1024);
        let take_all = || std::iter::from_fn(|| places.take(ip("10.0.0.1"))).collect::<Vec<_>>();
        let mut sessions = Vec::new();
        for share in [192, 384, 768, 768] {
            let slots = take_all();
            assert_eq!(slots.len(), share);
            assert!(slots[0].is_crowded());
            sessions.extend(slots.into_iter().map(HandshakeSlot::into_session));
        }
        drop(sessions);
        assert_eq!(take_all().len(), 192);
    }

    #[test]
    fn one_source_cannot_take_all_slots() {
        let places = HandshakeSlots::new(8);
        let of_one: Vec<HandshakeSlot> = std::iter::from_fn(|| places.take(ip("10.0.0.1"))).collect();
        assert_eq!(of_one.len(), 6);
        assert!(places.are_crowded(ip("10.0.0.2")));
        let of_others = [places.take(ip("10.0.0.2")).unwrap(), places.take(ip("10.0.0.3")).unwrap()];
        assert!(places.take(ip("10.0.0.4")).is_none(), "all are taken");
        drop(of_one);
        assert!(!places.are_crowded(ip("10.0.0.2")) && places.take(ip("10.0.0.1")).is_some());
        drop(of_others);
        assert_eq!(places.0.taken.lock().by_source.len(), 0);
    }
}
