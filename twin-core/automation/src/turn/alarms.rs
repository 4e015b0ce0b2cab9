//! Opening, acknowledging and clearing a twin's alarms.
//!
//! Clearing a rule's alarm by hand leaves the rule's `desired` values, since its condition still holds.
//!
//! The two alarms of a watch's side report one problem, so they share acknowledgements and notes.

use twin_core::alarm::{self as core_alarm, RecordedAlarm, Severity};
use twin_core::ids::GatewayName;
use twin_core::numbers::WallTime;
use twin_core::refusal::{Refusal, RuleViolation};
use twin_core::value::{Members, Value};

use super::rules::Rules;
use super::turn::Turn;
use super::watch::Watch;
use crate::alarm::{
    Alarm, AlarmAction, AlarmChange, AlarmSelector, AlarmSource, CLUSTER_GATEWAY, STILL_OUTSIDE_CODE, Stamp,
    open_device_alarms,
};
use crate::definitions::ItemKind;
use crate::ending::Ending;
use crate::fields::TwinFields;
use crate::item::{Item, ItemContent};
use crate::limits::{BACKLOG_AGE_MS, CLEARED_ALARMS_MAX, DEVICE_ALARMS_MAX};
use crate::record::Note;
use crate::request::TwinResponse;

/// Maximum length of a refusal's text that fits into an alarm's details beside the rule's name.
const REASON_CHARS_MAX: usize = 150;

impl Turn<'_, '_> {
    /// Handles an alarm that the device has sent. A change of severity clears the open alarm, and any new alarm starts
    /// unacknowledged.
    pub(super) fn take_device_alarm(&mut self, recorded: &RecordedAlarm, age_ms: u64) {
        let now = self.hooked.now().minus_ms(age_ms);
        let new = self.dated(Alarm::of_device(recorded), now);
        let whole = |alarm: Alarm| Box::new(Alarm { details: recorded.alarm.payload.clone(), is_cut: false, ..alarm });
        let open = self.open_alarm_at(AlarmSource::Device, &new.name);
        if let Some(at) = open.filter(|at| self.alarms()[*at].severity == new.severity) {
            let alarm = &mut self.edit_alarms()[at];
            (alarm.count, alarm.details, alarm.is_cut) = (alarm.count + 1, new.details, new.is_cut);
            let alarm = self.store_changed(at);
            return self.queue(ItemKind::Alarm, now, ItemContent::Alarm(AlarmChange::Repeated, whole(alarm)));
        }
        if let Some(at) = open {
            self.clear_at(at, Stamp { at: now, by: None }, Some(device_ending(&recorded.alarm)));
        }
        if new.severity > Severity::Info {
            self.make_room_for_device_alarm();
            self.store_open(new.clone());
            self.effects.counts.alarms_opened += 1;
            self.queue(ItemKind::Alarm, now, ItemContent::Alarm(AlarmChange::Opened, whole(new)));
        } else if open.is_none() {
            let notice = Alarm { cleared: Some(Stamp { at: now, by: None }), ..new };
            self.queue(ItemKind::Alarm, now, ItemContent::Alarm(AlarmChange::Notice, whole(notice)));
        }
    }

    /// Stores the device alarms that were open before automation was enabled in the cluster. They are not new, so no
    /// sink is notified.
    pub(super) fn import_device_alarms(&mut self) {
        let open: Vec<Alarm> = self.hooked.twin().alarms().into_iter().flat_map(open_device_alarms).collect();
        for alarm in open {
            let is_known =
                self.alarms().iter().any(|known| known.source == AlarmSource::Device && known.name == alarm.name);
            if !is_known && self.open_device_alarms().count() < DEVICE_ALARMS_MAX {
                self.store_open(alarm);
            }
        }
    }

    /// Opens an alarm of a rule, a behaviour or the system as of `at`, unless it is already open.
    pub(super) fn open_alarm(
        &mut self,
        source: AlarmSource,
        name: &str,
        severity: Severity,
        details: Value,
        at: WallTime,
    ) {
        if self.open_alarm_at(source, name).is_some() {
            return;
        }
        let alarm = self.dated(Alarm::new(0, source, name.to_owned(), severity, at), at).with_details(details);
        let limits = self.definitions.broken_limits(self.hooked.twin(), &alarm.details);
        let mut alarm = Alarm { number: self.publish(name, severity, alarm.details.clone(), at), limits, ..alarm };
        self.inherit_acknowledgement(&mut alarm);
        self.store_open(alarm.clone());
        self.effects.counts.alarms_opened += 1;
        self.queue(ItemKind::Alarm, at, ItemContent::Alarm(AlarmChange::Opened, Box::new(alarm)));
    }

    /// Gives a watch's new alarm the acknowledgement and notes of the critical alarm that preceded it. A critical alarm
    /// inherits nothing, since it means that the problem has grown.
    fn inherit_acknowledgement(&mut self, alarm: &mut Alarm) {
        let far = alarm.linked().filter(|linked| linked.is_far);
        let Some(at) = far.and_then(|far| self.open_alarm_at(AlarmSource::Rule, &far.name)) else { return };
        let far = self.alarms()[at].clone();
        if !far.takes_acknowledgement(self.hooked.now(), self.definitions) {
            alarm.acknowledged.clone_from(&far.acknowledged);
            self.effects.inherited_notes.push((far, alarm.clone()));
        }
    }

    /// Refuses to clear an alarm while a value that its rule reads is beyond a binding limit.
    pub(super) fn check_clearing(&self, alarm: &Alarm) -> Result<(), Refusal> {
        let twin = TwinFields::Live(self.hooked.twin());
        let rule =
            self.selected_rules().find(|rule| alarm.source == AlarmSource::Rule && rule.name.as_str() == alarm.name);
        if !rule.is_some_and(|rule| self.definitions.is_still_outside(rule, twin)) {
            return Ok(());
        }
        let message = format!(
            "alarm {} cannot be cleared while the value is beyond its limit; acknowledge the alarm, or mute the device",
            alarm.name
        );
        Err(RuleViolation { code: STILL_OUTSIDE_CODE.to_owned(), pointer: String::new(), message, limit: None }.into())
    }

    /// Clears an alarm of a rule, a behaviour or the system as of `at`, if it is open. An `ending` of `None` means that
    /// the reason is unknown.
    pub(super) fn clear_alarm(
        &mut self,
        source: AlarmSource,
        name: &str,
        at: WallTime,
        ending: impl Into<Option<Ending>>,
    ) {
        if let Some(index) = self.open_alarm_at(source, name) {
            self.publish(name, Severity::Info, Value::Null, at);
            self.clear_at(index, Stamp { at, by: None }, ending.into());
        }
    }

    /// Deletes the alarm rows of a deleted twin. Sinks are notified that its open alarms are cleared.
    pub(super) fn forget_alarms(&mut self, alarms: Vec<Alarm>) {
        let now = self.hooked.now();
        for alarm in alarms {
            if alarm.is_open() {
                let cleared = alarm.clone().ended(Stamp { at: now, by: None }, Ending::DeviceGone);
                self.effects.ended.push(cleared.clone());
                self.queue(ItemKind::Alarm, now, ItemContent::Alarm(AlarmChange::Cleared, Box::new(cleared)));
            }
            self.effects.alarms.push((alarm, false));
        }
    }

    pub(super) fn open_alarm_at(&self, source: AlarmSource, name: &str) -> Option<usize> {
        self.alarms().iter().position(|alarm| alarm.is_open() && alarm.source == source && alarm.name == name)
    }

    /// Sets a new alarm's opening time, its `is_late` and `is_approximate` flags, and its sinks.
    fn dated(&self, mut alarm: Alarm, opened_at: WallTime) -> Alarm {
        self.note_sinks(&mut alarm);
        let is_late = opened_at < self.hooked.now().minus_ms(BACKLOG_AGE_MS);
        Alarm { opened_at, is_late, is_approximate: self.is_approximate, ..alarm }
    }

    fn open_device_alarms(&self) -> impl Iterator<Item = usize> {
        let alarms = self.alarms().iter().enumerate();
        alarms.filter_map(|(at, alarm)| (alarm.is_open() && alarm.source == AlarmSource::Device).then_some(at))
    }

    fn make_room_for_device_alarm(&mut self) {
        let oldest =
            self.open_device_alarms().next().filter(|_| self.open_device_alarms().count() >= DEVICE_ALARMS_MAX);
        if let Some(oldest) = oldest {
            self.clear_at(oldest, Stamp { at: self.hooked.now(), by: None }, Some(Ending::Superseded));
        }
    }

    fn store_open(&mut self, alarm: Alarm) {
        self.effects.alarms.push((alarm.clone(), true));
        self.edit_alarms().push(alarm);
    }

    /// Stores the changed open alarm at `index`, records which sinks are notified of the change, and returns the alarm.
    fn store_changed(&mut self, index: usize) -> Alarm {
        let mut alarm = self.alarms()[index].clone();
        self.note_sinks(&mut alarm);
        self.edit_alarms()[index] = alarm.clone();
        self.effects.alarms.push((alarm.clone(), true));
        alarm
    }

    fn clear_at(&mut self, index: usize, stamp: Stamp, ending: Option<Ending>) -> Alarm {
        let open = self.edit_alarms().remove(index);
        let at = stamp.at;
        let is_approximate = open.is_approximate || self.is_approximate;
        let cleared = Alarm { cleared: Some(stamp), ending, is_approximate, ..open.clone() };
        self.effects.alarms.extend([(open, false), (cleared.clone(), true)]);
        self.effects.ended.push(cleared.clone());
        self.queue(ItemKind::Alarm, at, ItemContent::Alarm(AlarmChange::Cleared, Box::new(cleared.clone())));

        let alarms = self.edit_alarms();
        alarms.push(cleared.clone());
        if alarms.iter().filter(|alarm| !alarm.is_open()).count() > CLEARED_ALARMS_MAX
            && let Some(oldest) = alarms.iter().position(|alarm| !alarm.is_open())
        {
            let removed = alarms.remove(oldest);
            self.effects.alarms.push((removed, false));
        }
        cleared
    }

    /// Adds an alarm to the twin's latest alarms, which observers and site summaries read. Returns the alarm's number.
    fn publish(&mut self, name: &str, severity: Severity, payload: Value, raised_at: WallTime) -> u64 {
        let gateway =
            GatewayName::new(CLUSTER_GATEWAY).unwrap_or_else(|error| unreachable!("the name is valid: {error}"));
        let alarm = core_alarm::Alarm { name: name.to_owned(), severity, raised_at, payload };
        self.hooked.record_alarm(gateway, alarm).unwrap_or_default().get()
    }

    /// Opens a system alarm for a write that was refused.
    pub(super) fn open_refusal_alarm(&mut self, name: &str, mut details: Members, refusal: &Refusal) {
        let reason: String = refusal.to_string().chars().take(REASON_CHARS_MAX).collect();
        details.insert("reason".into(), reason.as_str().into());
        self.open_alarm(AlarmSource::System, name, Severity::Major, Value::Object(details), self.hooked.now());
    }
}

/// Acknowledges or clears an alarm for an operator. Clearing a rule's alarm or an offline alarm rearms it, so that it
/// opens again if its cause remains.
pub(super) fn act_on_alarm(
    turn: &mut Turn<'_, '_>,
    rules: &mut Rules<'_>,
    watch: &mut Watch<'_>,
    action: AlarmAction,
    selector: &AlarmSelector,
    note: Note,
) -> Result<TwinResponse, Refusal> {
    let Some(at) = selector.find(turn.alarms())? else {
        let Some(ended) = selector.find_ended(turn.alarms(), action, &note).cloned() else {
            return Ok(TwinResponse::NotFound);
        };
        turn.effects.notes.push((ended.clone(), note));
        return Ok(TwinResponse::Alarm { site: turn.site.clone(), alarm: Box::new(ended) });
    };

    let linked = turn.alarms()[at].linked().and_then(|linked| turn.open_alarm_at(AlarmSource::Rule, &linked.name));
    if let Some(linked) = linked.filter(|_| action == AlarmAction::Acknowledge) {
        act_on_open_alarm(turn, rules, watch, action, linked, note.clone());
    }
    let alarm = act_on_open_alarm(turn, rules, watch, action, at, note);
    Ok(TwinResponse::Alarm { site: turn.site.clone(), alarm: Box::new(alarm) })
}

fn act_on_open_alarm(
    turn: &mut Turn<'_, '_>,
    rules: &mut Rules<'_>,
    watch: &mut Watch<'_>,
    action: AlarmAction,
    at: usize,
    note: Note,
) -> Alarm {
    let stamp = Stamp { at: note.at, by: Some(note.by.clone()) };
    let is_action = action == AlarmAction::Clear || turn.alarms()[at].takes_stamp(&stamp, turn.definitions);
    let queued = turn.effects.items.len();
    let alarm = match action {
        AlarmAction::Acknowledge if !is_action => turn.alarms()[at].clone(),
        AlarmAction::Acknowledge => {
            turn.edit_alarms()[at].acknowledged = Some(stamp);
            let alarm = turn.store_changed(at);
            turn.queue(
                ItemKind::Alarm,
                note.at,
                ItemContent::Alarm(AlarmChange::Acknowledged, Box::new(alarm.clone())),
            );
            alarm
        }
        AlarmAction::Clear => {
            let name = turn.alarms()[at].name.clone();
            turn.publish(&name, Severity::Info, Value::Null, stamp.at);
            let alarm = turn.clear_at(at, stamp, Some(Ending::Manual));
            if alarm.source == AlarmSource::Rule {
                rules.rearm(turn, &alarm.name);
            } else if alarm.source == AlarmSource::System {
                watch.rearm_offline_alarm(turn, &alarm.name);
            }
            alarm
        }
    };
    if let Some((Item { content: ItemContent::Alarm(_, queued), .. }, _)) = turn.effects.items.get_mut(queued) {
        queued.notes.extend((!note.text.is_empty()).then(|| note.clone()));
    }
    turn.effects.notes.extend(note.is_kept(is_action, turn.definitions).then(|| (alarm.clone(), note)));
    alarm
}

/// The ending of an open device alarm when the device sends the alarm again with another severity. A gateway that has
/// stopped checking the alarm's condition says so in the payload's member `ending`.
fn device_ending(alarm: &core_alarm::Alarm) -> Ending {
    let said = alarm.payload.as_object().and_then(|members| members.get("ending")?.as_str());
    match alarm.severity {
        Severity::Info if said == Some(Ending::Deselected.name()) => Ending::Deselected,
        Severity::Info => Ending::Recovered,
        _ => Ending::Superseded,
    }
}
