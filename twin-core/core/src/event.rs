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

/// The number of a stored event or alarm, from which a reconnecting observer resumes. Numbers increase in commit order,
/// with gaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventNo {
    /// The Raft term in which the event was committed.
    pub term: u64,
    /// A counter that increases within the term.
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
    /// The time of the event, by the node's wall clock. Informational only.
    pub at: WallTime,
    /// The kind of event, with its data.
    pub kind: TwinEventKind,
    /// The event's number, once the owning cell has assigned it. Only a device's events and alarms are numbered, since
    /// an observer that missed them cannot read them from the document.
    pub no: Option<EventNo>,
}

impl TwinEvent {
    /// Approximate upper bound on the bytes that storing the event adds to its commit.
    pub(crate) fn stored_bytes(&self) -> usize {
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
        /// The report's operations. They are unpacked only for rendering, since most observers do not subscribe to this
        /// twin's reports.
        ops: PackedReport,
    },
    /// `desired` changed, so the gateway of the current attachment has a delta to fetch.
    Desired {
        /// The new version of `desired`.
        version: Version,
        /// The operations of the change.
        ops: Vec<Op>,
        /// The attached gateway, if any, which has to fetch the change.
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
        /// The highest version received.
        version: Version,
    },
    /// The device applied `desired` up to this version.
    Applied {
        /// The highest version applied.
        version: Version,
    },
    /// The device rejected a property.
    Rejected {
        /// The rejected property.
        path: Path,
        /// The version of `desired` that the device rejected.
        version: Version,
        /// A human-readable reason.
        reason: String,
    },
    /// A gateway attached the device.
    Attached {
        /// The gateway that attached the device.
        gateway: GatewayId,
        /// The number of the new attachment.
        attachment: AttachmentNo,
        /// The other gateway, if any, that served the device until this attachment.
        before: Option<GatewayId>,
    },
    /// The gateway detached the device.
    Detached {
        /// The gateway that detached the device.
        gateway: GatewayId,
    },
    /// The device's declared availability changed.
    Availability {
        /// The new availability.
        availability: Box<StoredAvailability>,
    },
    /// An alarm.
    Alarm {
        /// The alarm as the twin recorded it.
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
