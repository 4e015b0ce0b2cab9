//! Tracks the desired changes that were sent with QoS 1 until the device acknowledges them.
//!
//! A device may acknowledge a change late, for example after its callback returns, or never. Newer changes are sent
//! meanwhile.

use std::collections::{HashMap, VecDeque};

use mqtt_proto::Pid;
use parking_lot::Mutex;
use twin_core::ids::TwinId;
use twin_core::numbers::Version;

use crate::limits::{REDELIVERY_DEVICES_MAX, UNCONFIRMED_MAX};
use crate::login::TopicDialect;

#[derive(Debug)]
struct UnackedPublish {
    packet: Pid,
    /// The version of `desired` that counts as delivered once this publish is acknowledged. In Azure's dialect, if the
    /// next publish is acknowledged first, this field is raised to that publish's version.
    version: Version,
}

/// The publishes that await an acknowledgement, in the order in which they were sent.
#[derive(Debug, Default)]
pub(crate) struct UnackedPublishes {
    sent: VecDeque<UnackedPublish>,
}

impl UnackedPublishes {
    /// Whether another publish may be sent to a client with this Receive Maximum.
    pub(crate) fn has_room(&self, receive_max: u16) -> bool {
        self.sent.len() < receive_max.min(UNCONFIRMED_MAX).into()
    }

    /// Records a change as unacknowledged, and returns an unused packet id for its PUBLISH. The id follows from the
    /// version, so that a redelivery on a later connection has its original id.
    pub(crate) fn add(&mut self, version: Version) -> Pid {
        let mut packet = Pid::default() + version.get() as u16;
        while self.sent.iter().any(|sent| sent.packet == packet) {
            packet += 1;
        }
        self.sent.push_back(UnackedPublish { packet, version });
        packet
    }

    /// Removes the last added change, because it was not sent.
    pub(crate) fn take_back(&mut self) {
        self.sent.pop_back();
    }

    /// Handles a PUBACK. Returns the version of `desired` that now counts as delivered, or `None` if the delivered
    /// version has not advanced.
    ///
    /// In Azure's dialect, a change is a patch, so it counts as delivered only once all earlier changes are
    /// acknowledged. In the plain dialect, a change is the whole section, so it supersedes all earlier changes.
    pub(crate) fn confirmed(&mut self, packet: Pid, dialect: TopicDialect) -> Option<Version> {
        let at = self.sent.iter().position(|sent| sent.packet == packet)?;
        let UnackedPublish { version, .. } = self.sent.remove(at)?;
        match at.checked_sub(1) {
            Some(before) if dialect == TopicDialect::Azure => {
                self.sent[before].version = version;
                None
            }
            _ => {
                self.sent.drain(..at);
                Some(version)
            }
        }
    }
}

/// For each device, the last version of `desired` that this node has sent with QoS 1, while it is unacknowledged.
///
/// Only used to set the DUP flag. Losing an entry merely omits the flag, whereas a flag on a first delivery could make
/// a device discard the change.
#[derive(Debug, Default)]
pub(crate) struct LastUnacked(Mutex<HashMap<TwinId, Version>>);

impl LastUnacked {
    pub(crate) fn get(&self, device: &TwinId) -> Option<Version> {
        self.0.lock().get(device).copied()
    }

    pub(crate) fn sent(&self, device: &TwinId, version: Version) {
        let mut versions = self.0.lock();
        if versions.len() >= REDELIVERY_DEVICES_MAX {
            versions.clear();
        }
        versions.insert(device.clone(), version);
    }

    pub(crate) fn acknowledged(&self, device: &TwinId, version: Version) {
        let mut versions = self.0.lock();
        if versions.get(device) == Some(&version) {
            versions.remove(device);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(versions: impl IntoIterator<Item = u64>) -> (UnackedPublishes, Vec<Pid>) {
        let mut unconfirmed = UnackedPublishes::default();
        let packets = versions.into_iter().map(|version| unconfirmed.add(Version::new(version))).collect();
        (unconfirmed, packets)
    }

    #[test]
    fn only_in_azures_dialect_does_delivery_wait_for_earlier_pubacks() {
        for (dialect, expected) in
            [(TopicDialect::Azure, [None, Some(6), Some(7)]), (TopicDialect::Plain, [Some(6), None, Some(7)])]
        {
            let (mut unconfirmed, packets) = sent([5, 6, 7]);
            let confirmed = [1, 0, 2].map(|at: usize| unconfirmed.confirmed(packets[at], dialect));
            assert_eq!(confirmed, expected.map(|version| version.map(Version::new)));
        }
    }

    #[test]
    fn in_flight_publishes_are_bounded_and_their_packet_ids_are_not_reused() {
        let (mut unconfirmed, packets) = sent([1]);
        assert!(unconfirmed.has_room(2) && !unconfirmed.has_room(1));
        for version in 2..70_000 {
            let packet = unconfirmed.add(Version::new(version));
            assert_ne!(packet, packets[0]);
            assert_eq!(unconfirmed.confirmed(packet, TopicDialect::Azure), None);
            assert!(unconfirmed.has_room(2));
        }
        assert_eq!(unconfirmed.confirmed(packets[0], TopicDialect::Azure), Some(Version::new(69_999)));
        let full = sent(0..u64::from(UNCONFIRMED_MAX)).0;
        assert!(!full.has_room(u16::MAX));
    }
}
