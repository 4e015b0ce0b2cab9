//! The inputs that a turn needs from its cell, and the effects that it returns.

use twin_core::alarm::Severity;
use twin_core::ids::{DefinitionName, GatewayId, GatewayName, SiteId, TwinId};
use twin_core::numbers::WallTime;

use super::tenures::LaterDepartures;
use crate::alarm::Alarm;
use crate::behaviour::{KeptCall, MailItem, Message};
use crate::departure::{Departure, FormerReading};
use crate::ending::Ending;
use crate::item::Item;
use crate::points::Point;
use crate::record::Note;
use crate::store::EditRecord;
use crate::time::SiteTime;

/// The cell's state and services that a turn can use.
pub trait Environment {
    /// Reads a site's clock.
    fn site_time(&self, site: &SiteId) -> SiteTime;

    /// The state of a gateway's connection.
    fn gateway(&self, gateway: &GatewayId) -> GatewayConnection;

    /// Does the gateway's session serve the device?
    fn serves(&self, gateway: &GatewayId, twin: &TwinId) -> bool;

    /// Returns true if the site's system alarms, which report health problems without any rule, are enabled.
    fn has_system_alarms(&self, site: &SiteId) -> bool;

    /// The offset of the site's time zone from UTC at a given time, in seconds; `None` if the site has no time zone.
    fn utc_offset_s(&self, site: &SiteId, at: WallTime) -> Option<i32>;

    /// The sizes of a site's mailbox and of its queue of messages to other sites.
    fn mail_bytes(&self, site: &SiteId) -> MailBytes;

    /// Looks up the twin's departures after the given time in the site's record; `None` if it has no such departure.
    fn departures_after(&self, _: &SiteId, _: &TwinId, _: WallTime) -> Option<LaterDepartures> {
        None
    }

    /// Whether all nodes run a release that keeps twins' marks.
    fn keeps_marks(&self) -> bool {
        true
    }

    /// False only in simulations that test the marks alone.
    fn checks_losses(&self) -> bool {
        true
    }

    /// When the maps of a gateway's box last changed.
    fn maps_changed_at(&self, _: &GatewayId) -> Option<WallTime> {
        None
    }

    /// Counts a write that a filter refused.
    fn filter_refused(&self) {}
}

/// The sizes of a site's mailbox and of its queue of messages to other sites.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MailBytes {
    /// Bytes of the items that are queued for the site's twins.
    pub mailbox: u64,
    /// Bytes of the messages that are queued for other sites.
    pub remote: u64,
}

/// The state of a gateway's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayConnection {
    /// Whether the gateway has a session.
    pub is_connected: bool,
    /// How long the gateway has been connected or disconnected, as far as the current leader knows.
    pub for_ms: u64,
}

/// An offline gateway whose devices a `silentFor` rule has found silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflineGateway {
    /// The rule. The site's alarm takes this rule's name.
    pub rule: DefinitionName,
    /// The severity of the rule's alarm.
    pub severity: Severity,
    /// The gateway.
    pub gateway: GatewayName,
}

/// A change in a device's membership in an outage, which is the failure of a bus, bridge or broker that several devices
/// share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OutageChange {
    /// The device went offline.
    Joined {
        /// The reason that the gateway gave for the device being offline.
        reason: String,
        /// When the outage's alarm is due.
        due: SiteTime,
        /// The opening time that the alarm displays. For an outage in the past, it is earlier than `due`.
        alarm_at: WallTime,
    },
    /// A `silentFor` rule with this alarm severity has found the device silent, so the outage raises its alarm now.
    Escalated(Severity),
    /// The device is back online, was deleted, or is now offline for another cause.
    Left {
        /// When the device left the outage.
        at: WallTime,
        /// The ending of the outage's alarm, if this is the last device to leave.
        ending: Ending,
    },
}

/// Counts of a turn's actions, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TurnCounts {
    /// Rules that started or ended.
    pub transitions: u64,
    /// Alarms that opened.
    pub alarms_opened: u64,
    /// Reminders that fired.
    pub reminders_fired: u64,
    /// Behaviour turns that finished, including failed turns but not read-only calls.
    pub behaviour_turns: u64,
    /// Turns of behaviours that failed.
    pub behaviour_failures: u64,
}

/// The changes that one turn makes to automation's rows.
#[derive(Debug, Default, PartialEq)]
pub struct Effects {
    /// The agenda has changed, and must be stored or, if it is empty, deleted.
    pub is_agenda_changed: bool,
    /// Wake-up rows to delete.
    pub wakes_removed: Vec<SiteTime>,
    /// The wake-up row to write after those deletions.
    pub wake_added: Option<SiteTime>,
    /// Alarm rows to write (`true`) or delete, in order.
    pub alarms: Vec<(Alarm, bool)>,
    /// The alarms that have cleared.
    pub ended: Vec<Alarm>,
    /// Completed steps to append (`Some`) and series to remove (`None`), each with the series' number.
    pub points: Vec<(u64, Option<Point>)>,
    /// Items to queue, each with the numbers of its sinks.
    pub items: Vec<(Item, Vec<u64>)>,
    /// Offline gateways for which the site gets an alarm.
    pub offline_gateways: Vec<OfflineGateway>,
    /// Changes of the site's outages, each with its cause.
    pub outages: Vec<(String, OutageChange)>,
    /// Items to append to the twin's own mailbox.
    pub mail: Vec<MailItem>,
    /// Messages that the twin sends. Non-empty only if `is_agenda_changed` is set.
    pub sent: Vec<Message>,
    /// The sequence number and size of the mailbox item to remove. Set only if `is_agenda_changed` is set.
    pub consumed: Option<(u64, u64)>,
    /// A call's response to store, with its expiry time. Set only if `is_agenda_changed` is set.
    pub kept_call: Option<Box<(SiteTime, KeptCall)>>,
    /// The entry for the site's list of edits.
    pub edit: Option<Box<EditRecord>>,
    /// Alarms, each with a note about it to add to the site's record.
    pub notes: Vec<(Alarm, Note)>,
    /// Alarms, each with a new alarm that inherits its notes.
    pub inherited_notes: Vec<(Alarm, Alarm)>,
    /// Readings of the twin's earlier tenures.
    pub former_readings: Vec<FormerReading>,
    /// The end of the twin's tenure.
    pub departure: Option<Box<Departure>>,
    /// A note for the record about the alarm rules that no longer cover the twin.
    pub removal: Option<Box<Note>>,
    /// A change of the twin's limits, calibration or site, for the record.
    pub adjustment: Option<Box<Note>>,
    /// The turn's counts, for metrics.
    pub counts: TurnCounts,
}

impl Effects {
    pub(super) fn is_empty(&self) -> bool {
        !self.is_agenda_changed
            && self.wakes_removed.is_empty()
            && self.items.is_empty()
            && self.points.is_empty()
            && self.mail.is_empty()
            && self.offline_gateways.is_empty()
            && self.outages.is_empty()
            && self.notes.is_empty()
            && self.removal.is_none()
            && self.adjustment.is_none()
            && self.departure.is_none()
            && self.former_readings.is_empty()
    }
}
