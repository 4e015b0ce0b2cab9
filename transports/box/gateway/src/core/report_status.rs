//! Builds the gateway's status from the core's state.

use std::sync::Arc;
use std::time::Duration;

use twin_transports::frames::health::Health;
use twin_transports::frames::session::Heartbeat;

use crate::core::admission::AppendError;
use crate::core::{GatewayCore, lane_of};
use crate::error::ReportError;
use crate::outbox::format::Class;
use crate::status::{CreditLeft, Status};

impl GatewayCore {
    /// Builds a snapshot of the gateway's status.
    pub(crate) fn status(&self, now: Duration) -> Status {
        let (attached, conflicts, unregistered) = self.count_attached();
        Status {
            connected: self.session.is_some(),
            through: None,
            lan_address: None,
            lan_failure: None,
            session: self.session.map(|session| session.number),
            refusal: self.session_refusal.clone(),
            notice: self.notice.clone(),
            failure: self.session_failure.clone(),
            outbox: self.outbox,
            boot: self.boot,
            backlog_messages: self.messages(),
            backlog_bytes: self.used_bytes(),
            backlog_bytes_max: self.rules.cap_bytes,
            dead_letters: self.dead.len() as u64,
            dead_letters_dropped: self.dead.dropped(),
            dead_letters_ever: self.dead.ever(),
            devices: self.by_id.len() as u64,
            attached,
            conflicts,
            unregistered,
            waiting: self.waiting(now),
            disk_failure: self.writes.failed().map(ToString::to_string),
            disk_full: self.space.is_full(),
            flash_written_bytes: self.space.written_bytes(),
            flash_left_bytes: self.flash.left_bytes(),
            ignored_times: self.ages.ignored_times(),
            counters: self.counters,
            credit: self.session.map(|_| self.credit_left()),
            backlog_alarms: self.twins.iter().map(|twin| twin.lanes[lane_of(Class::Alarm)].len() as u64).sum(),
        }
    }

    fn credit_left(&self) -> CreditLeft {
        let left = |class| self.credit[lane_of(class)].left();
        CreditLeft { state_bytes: left(Class::State), event_bytes: left(Class::Event), alarm_bytes: left(Class::Alarm) }
    }

    pub(crate) fn next_heartbeat(&mut self, now: Duration) -> Heartbeat {
        let (elsewhere, unregistered) = self.log_waits(now);
        let (attached, ..) = self.count_attached();
        self.heartbeats += 1;

        let lanes = self.twins.iter().flat_map(|twin| &twin.lanes);
        let firsts = lanes.filter_map(|lane| lane.iter().find(|message| message.key != 0));
        let oldest = firsts.map(|message| self.ages.waited_ms(message, now)).max();
        let count = |devices| Some(u16::try_from(devices).unwrap_or(u16::MAX));

        let mut health = Health {
            oldest_message_ms: oldest,
            devices_elsewhere: count(elsewhere),
            devices_unregistered: count(unregistered),
            ..Health::default()
        };
        self.health.put_into(&mut health);

        Heartbeat {
            number: self.heartbeats,
            uptime_ms: now.as_millis() as u64,
            backlog_messages: self.messages(),
            backlog_bytes: self.used_bytes(),
            backlog_bytes_max: self.rules.cap_bytes,
            dead_letters: self.dead.len() as u64,
            devices: attached,
            health,
        }
    }

    /// Returns the disk error that keeps the outbox from accepting messages, if any.
    pub(crate) fn failure(&self) -> Option<ReportError> {
        self.writes.failed().map(|message| AppendError::Disk { message: Arc::clone(message) }.into())
    }
}
