//! Alarms that open because of a device's declared availability, without any rule.
//!
//! **Invariant:** one cause opens one alarm. A device that is offline together with other devices joins its site's
//! outage, and raises no alarm of its own.

use twin_core::alarm::Severity;
use twin_core::availability::{AvailabilityState, DeviceAvailability, UnknownValue};
use twin_core::command::TwinCommand;
use twin_core::ids::MQTT_GATEWAY;
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_core::twin::Twin;
use twin_core::value::Value;

use super::effects::OutageChange;
use super::turn::Turn;
use super::watch::Watch;
use crate::agenda::OfflinePeriod;
use crate::alarm::AlarmSource;
use crate::ending::Ending;
use crate::fields::{TwinFields, dotted};
use crate::limits::{BACKLOG_AGE_MS, OFFLINE_ALARM_MS};
use crate::time::SiteTime;

/// The name of the alarm for a device that is offline on its own, rather than as part of a shared outage.
pub const OFFLINE_ALARM: &str = "device-offline";
/// The name of the alarm for a reported value that a sensor fault has made unknown.
pub const SENSOR_ALARM: &str = "sensor-fault";

/// The age and duration of an availability declaration. See [`Declaration`](twin_core::availability::Declaration).
#[derive(Clone, Copy, Default)]
pub(super) struct DeclaredTimes {
    pub(super) age_ms: u64,
    lasted_ms: u64,
}

impl DeclaredTimes {
    /// The times of the declaration that a command makes, if any. A detach withdraws the declaration, and a direct
    /// connection declares the device online.
    pub(super) fn of(command: &TwinCommand) -> Option<Self> {
        match command {
            TwinCommand::Declare { declaration, .. } => {
                Some(Self { age_ms: declaration.age_ms, lasted_ms: declaration.lasted_ms })
            }
            TwinCommand::Detach { .. } => Some(Self::default()),
            TwinCommand::Attach { sender, .. } if sender.gateway.name.as_str() == MQTT_GATEWAY => Some(Self::default()),
            _ => None,
        }
    }
}

pub(super) fn is_polled(twin: &Twin) -> bool {
    twin.availability().is_some_and(|stored| stored.declared.state == Some(AvailabilityState::Polled))
}

/// Takes an offline device out of its site's outage, if it is in one.
pub(super) fn leave_outage(turn: &mut Turn<'_, '_>, offline: Option<&OfflinePeriod>, at: WallTime, ending: Ending) {
    if let Some(period) = offline.filter(|period| !period.cause.is_empty()) {
        turn.effects.outages.push((period.cause.clone(), OutageChange::Left { at, ending }));
    }
}

impl Watch<'_> {
    /// Updates the alarms that depend on the twin's availability. `declared` is set if the turn has changed the
    /// declaration.
    pub(super) fn follow_availability(
        &mut self,
        turn: &mut Turn<'_, '_>,
        declared: Option<DeclaredTimes>,
        evidence_age_ms: Option<u64>,
    ) {
        let has_fault = turn.hooked.twin().availability().is_some_and(|stored| stored.declared.has_fault());
        let has_timer = self.offline.is_some() || self.sensor_alarm_due.is_some();
        if !has_fault && !has_timer && turn.alarms().is_empty() {
            return;
        }

        // A takeover by another gateway resets the declaration, and that reset is not evidence of a recovery.
        let is_heard = evidence_age_ms.is_some_and(|age_ms| age_ms <= BACKLOG_AGE_MS);
        let is_declared = turn.hooked.twin().availability().is_some_and(|stored| {
            stored.declared.state.is_some() || stored.declared.unknown.iter().any(|value| !value.is_inherited())
        });
        let ending = if is_heard || is_declared { Ending::Recovered } else { Ending::Deselected };
        let ending = (is_heard || declared.is_some()).then_some(ending);
        self.follow_offline(turn, declared.unwrap_or_default(), ending);
        self.follow_unknown_values(turn, ending.is_some());
    }

    /// Updates the device's offline period and its alarm. `ending` is set only if the turn has new evidence about the
    /// device's availability, and is the reason to record if the period ends.
    fn follow_offline(
        &mut self,
        turn: &mut Turn<'_, '_>,
        DeclaredTimes { age_ms, lasted_ms }: DeclaredTimes,
        ending: Option<Ending>,
    ) {
        let changed_at = turn.hooked.now().minus_ms(age_ms);
        let stored = turn.hooked.twin().availability().filter(|stored| stored.declared.is_offline());
        let Some(offline) = stored.map(|stored| stored.declared.clone()) else {
            if let Some(ending) = ending {
                self.end_offline(turn, changed_at, ending);
            }
            return;
        };

        let mut alarm_at = turn.hooked.now();
        if self.offline.as_ref().is_none_or(|period| period.cause != offline.cause) {
            leave_outage(turn, self.offline.as_deref(), changed_at, Ending::Superseded);
            let due = turn.now().minus(lasted_ms).plus(OFFLINE_ALARM_MS);
            alarm_at = WallTime::new(changed_at.get().saturating_add_unsigned(OFFLINE_ALARM_MS));
            *self.offline.edit(turn) = Some(Box::new(OfflinePeriod { cause: offline.cause.clone(), due }));
            if !offline.cause.is_empty() {
                let joined = OutageChange::Joined { reason: offline.reason.clone(), due, alarm_at };
                turn.effects.outages.push((offline.cause.clone(), joined));
            }
        }

        let Some(due) = self.offline.as_ref().map(|period| period.due) else { return };
        if !offline.cause.is_empty() || turn.open_alarm_at(AlarmSource::System, OFFLINE_ALARM).is_some() {
            return;
        }
        if due > turn.now() {
            turn.wake_at(due);
        } else if has_system_alarms(turn) {
            let details = Value::Object([("reason".into(), offline.reason.as_str().into())].into());
            turn.open_alarm(
                AlarmSource::System,
                OFFLINE_ALARM,
                Severity::Major,
                details,
                alarm_at.min(turn.hooked.now()),
            );
        }
    }

    /// Ends the period in which the device was offline, and its alarm.
    pub(super) fn end_offline(&mut self, turn: &mut Turn<'_, '_>, at: WallTime, ending: Ending) {
        if self.offline.is_some() {
            leave_outage(turn, self.offline.as_deref(), at, ending);
            *self.offline.edit(turn) = None;
            turn.clear_alarm(AlarmSource::System, OFFLINE_ALARM, at, ending);
        }
    }

    /// Makes the shared outage that includes this device raise its alarm now, in place of a rule's alarm. Returns
    /// whether the device is in an outage.
    pub(super) fn escalate_outage(&self, turn: &mut Turn<'_, '_>, severity: Severity) -> bool {
        let Some(period) = self.offline.as_ref().filter(|period| !period.cause.is_empty()) else { return false };
        turn.effects.outages.push((period.cause.clone(), OutageChange::Escalated(severity)));
        true
    }

    /// Schedules an offline device's alarm to reopen after `OFFLINE_ALARM_MS`, once an operator has cleared it.
    pub(super) fn rearm_offline_alarm(&mut self, turn: &mut Turn<'_, '_>, name: &str) {
        let due = turn.now().plus(OFFLINE_ALARM_MS);
        if name == OFFLINE_ALARM
            && let Some(period) = self.offline.edit(turn)
        {
            period.due = due;
        }
    }

    /// Keeps a `sensor-fault` alarm open while a value is unknown.
    ///
    /// For a value that was never valid, the cluster raises the alarm if a rule or a series reads the value. For other
    /// values, the gateway raises the alarm once. If the gateway's alarm is cleared manually or lost in a restore, the
    /// cluster raises its own alarm.
    fn follow_unknown_values(&mut self, turn: &mut Turn<'_, '_>, is_decided: bool) {
        let stored = turn.hooked.twin().availability();
        let unknown = || stored.iter().flat_map(|stored| &stored.declared.unknown).filter(|value| !value.is_expired);
        let has_gateway_alarm = turn.open_alarm_at(AlarmSource::Device, SENSOR_ALARM).is_some();
        let never_valid = unknown().find(|value| !value.was_valid && is_read(turn, value));
        let cause = never_valid.or_else(|| unknown().find(|value| value.was_valid && !has_gateway_alarm)).cloned();
        let Some(UnknownValue { path, reason, was_valid, .. }) = cause else {
            return self.end_sensor_alarm(turn, is_decided);
        };
        if turn.open_alarm_at(AlarmSource::System, SENSOR_ALARM).is_some() {
            return self.set_sensor_alarm_due(turn, None);
        }

        let due = self.sensor_alarm_due.unwrap_or_else(|| turn.now().plus(OFFLINE_ALARM_MS));
        if was_valid && due > turn.now() {
            self.set_sensor_alarm_due(turn, Some(due));
            turn.wake_at(due);
        } else if has_system_alarms(turn) {
            self.set_sensor_alarm_due(turn, None);
            let details =
                [("property".into(), dotted(&path).as_str().into()), ("reason".into(), reason.as_str().into())];
            let details = Value::Object(details.into());
            turn.open_alarm(AlarmSource::System, SENSOR_ALARM, Severity::Major, details, turn.hooked.now());
        }
    }

    /// Ends the cluster's `sensor-fault` alarm once no unknown value causes it any more.
    ///
    /// Only a reported value counts as a recovery. If the value is still missing, the alarm stays open for another
    /// minute: the report may arrive after the declaration, and a restarted gateway may not have detected the fault
    /// again yet.
    fn end_sensor_alarm(&mut self, turn: &mut Turn<'_, '_>, is_decided: bool) {
        let Some(at) = turn.open_alarm_at(AlarmSource::System, SENSOR_ALARM) else {
            return self.set_sensor_alarm_due(turn, None);
        };

        let property = turn.alarms()[at].details.as_object().and_then(|details| details.get("property")?.as_str());
        let path = Path::from_keys(property.unwrap_or_default().split('.'));
        let twin = turn.hooked.twin();
        let is_leftover = |declared: &DeviceAvailability| {
            declared.state.is_none()
                && declared.reason.is_empty()
                && declared.unknown.iter().all(UnknownValue::is_inherited)
        };
        let declared = twin.availability().map(|stored| &stored.declared).filter(|declared| !is_leftover(declared));
        let ending = match declared.and_then(|declared| declared.unknown.iter().find(|value| value.path == path)) {
            Some(value) if value.was_valid => Ending::Superseded,
            Some(_) => Ending::Deselected,
            // A takeover resets the declaration, and an offline device declares nothing about its values.
            None if !is_decided && declared.is_none() && self.sensor_alarm_due.is_none() => return,
            None if declared.is_some_and(DeviceAvailability::is_offline) => {
                return self.set_sensor_alarm_due(turn, None);
            }
            None if TwinFields::Live(twin).section(SectionKind::Reported, &path).is_some() => Ending::Recovered,
            None => {
                let due = self.sensor_alarm_due.unwrap_or_else(|| turn.now().plus(BACKLOG_AGE_MS));
                if due > turn.now() {
                    self.set_sensor_alarm_due(turn, Some(due));
                    return turn.wake_at(due);
                }
                Ending::Deselected
            }
        };

        self.set_sensor_alarm_due(turn, None);
        turn.clear_alarm(AlarmSource::System, SENSOR_ALARM, turn.hooked.now(), ending);
    }

    fn set_sensor_alarm_due(&mut self, turn: &mut Turn<'_, '_>, due: Option<SiteTime>) {
        if *self.sensor_alarm_due != due {
            *self.sensor_alarm_due.edit(turn) = due;
        }
    }
}

/// For a polled device, how long its gateway has been offline; zero while the gateway is connected and serves the
/// device. `None` if the device is not polled, or its gateway is connected but does not serve it.
pub(super) fn polled_age_ms(turn: &Turn<'_, '_>) -> Option<u64> {
    let twin = turn.hooked.twin();
    let gateway = twin.last_gateway().filter(|_| is_polled(twin))?;
    let connection = turn.environment.gateway(gateway);
    if connection.is_connected {
        turn.environment.serves(gateway, twin.id()).then_some(0)
    } else {
        Some(connection.for_ms)
    }
}

fn is_read(turn: &Turn<'_, '_>, value: &UnknownValue) -> bool {
    turn.definitions.monitored_paths(TwinFields::Live(turn.hooked.twin())).any(|path| value.path.covers(path))
}

/// Returns true if the twin gets system alarms. If its site has turned them off, schedules a wake-up to check again.
fn has_system_alarms(turn: &mut Turn<'_, '_>) -> bool {
    if TwinFields::Live(turn.hooked.twin()).is_retired() {
        return false;
    }
    let is_on = turn.environment.has_system_alarms(&turn.site);
    if !is_on {
        turn.wake_at(turn.now().plus(OFFLINE_ALARM_MS));
    }
    is_on
}
