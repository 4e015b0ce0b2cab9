//! Events published to observers and gateways after the commit.

use crate::alarm::RecordedAlarm;
use crate::availability::StoredAvailability;
use crate::ids::{GatewayId, SiteId, TwinId};
use crate::json::compact_len_at_most;
use crate::numbers::{AttachmentNo, Incarnation, Version, WallTime};
use crate::op::Op;
use crate::path::Path;
use crate::payload::Payload;
use crate::report::PackedReport;

/// Number of an event or alarm among all that are kept for observers who come back. Numbers rise in the order of the commits, with gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventNo {
    /// The Raft term in which it was committed.
    pub term: u64,
    /// Rises within the term.
    pub n: u64,
}

/// An event of a twin.
#[derive(Clone, Debug, PartialEq)]
pub struct TwinEvent {
    /// The twin that the event is about.
    pub twin: TwinId,
    /// The twin's site.
    pub site: SiteId,
    /// The twin's incarnation.
    pub incarnation: Incarnation,
    /// When, by the node's clock (data).
    pub at: WallTime,
    /// The kind of event, with its data.
    pub kind: TwinEventKind,
    /// The event's number, once the twin's owner has assigned one. Only a device's events and alarms are numbered, since no document holds
    /// them to be read later.
    pub no: Option<EventNo>,
}

impl TwinEvent {
    /// Approximate upper bound on the bytes that storing the event adds to its commit.
    pub(crate) fn kept_bytes(&self) -> usize {
        match &self.kind {
            TwinEventKind::Event { name, payload } => name.len() + payload.len_at_most(),
            TwinEventKind::Alarm { alarm } => alarm.alarm.name.len() + compact_len_at_most(&alarm.alarm.payload),
            _ => 0,
        }
    }
}

/// The kinds of events about a twin.
#[derive(Clone, Debug, PartialEq)]
pub enum TwinEventKind {
    /// The twin was created.
    Created,
    /// The twin was deleted.
    Deleted {
        /// The gateway that served the device, if one did.
        gateway: Option<GatewayId>,
    },
    /// `reported` changed.
    Reported {
        /// The new version of `reported`.
        version: Version,
        /// The report's operations. They are unpacked only to be shown: most observers follow something else.
        ops: PackedReport,
    },
    /// `desired` changed: the gateway of the current attachment has something to fetch.
    Desired {
        /// The new version of `desired`.
        version: Version,
        /// The operations of the change.
        ops: Vec<Op>,
        /// The gateway that has it to fetch, if one is attached.
        gateway: Option<GatewayId>,
    },
    /// `tags` changed.
    Tags {
        /// The new version of `tags`.
        version: Version,
        /// The operations of the change.
        ops: Vec<Op>,
    },
    /// `desired` was received by the gateway up to this version.
    Delivered {
        /// Up to which version.
        version: Version,
    },
    /// The device took over `desired` up to this version.
    Applied {
        /// Up to which version.
        version: Version,
    },
    /// The device rejected a property.
    Rejected {
        /// The rejected property.
        path: Path,
        /// Set by which version.
        version: Version,
        /// Why.
        reason: String,
    },
    /// A gateway attached the device.
    Attached {
        /// The gateway that attached the device.
        gateway: GatewayId,
        /// Under which number.
        attachment: AttachmentNo,
        /// The gateway whose attachment this ends, if another.
        before: Option<GatewayId>,
    },
    /// The gateway let go of the device.
    Detached {
        /// The gateway that detached the device.
        gateway: GatewayId,
    },
    /// The gateway declared another availability of the device.
    Availability {
        /// The new availability.
        availability: Box<StoredAvailability>,
    },
    /// An alarm.
    Alarm {
        /// The alarm as the twin took it.
        alarm: Box<RecordedAlarm>,
    },
    /// An event of the device.
    Event {
        /// The event's name.
        name: String,
        /// The event's payload.
        payload: Payload,
    },
}
