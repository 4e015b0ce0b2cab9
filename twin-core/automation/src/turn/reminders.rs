//! A twin's reminders.

use twin_core::ids::DefinitionName;
use twin_core::json::{compact_len, to_compact};
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::turn::Turn;
use crate::agenda::Reminder;
use crate::behaviour::{BehaviourCause, BehaviourOutput, CauseKind};
use crate::body::beyond;
use crate::definitions::{Behaviour, ItemKind};
use crate::item::ItemContent;
use crate::limits::{MAIL_RETRY_MS, REMINDER_PAYLOADS_BYTES_MAX, REMINDERS_MAX, TURN_REMINDERS_MAX};
use crate::request::{NewReminder, ReminderView, TwinResponse};

/// The name of the event that observers get when a reminder fires.
const EVENT_NAME: &str = "reminder";

impl Turn<'_, '_> {
    pub(super) fn reminders(&self) -> Vec<ReminderView> {
        self.agenda.reminders.iter().map(|reminder| self.view_of(reminder)).collect()
    }

    /// Does it depend on the cluster's features whether the twin has room for this reminder?
    pub(super) fn needs_many_reminders(&self, new: &NewReminder, cancel: Option<&DefinitionName>) -> bool {
        self.other_reminders(new, cancel).count() >= TURN_REMINDERS_MAX
            && self.environment.has_many_reminders().is_none()
    }

    pub(super) fn output_needs_many_reminders(&self, outcome: &Result<BehaviourOutput, String>) -> bool {
        matches!(outcome, Ok(BehaviourOutput { remind: Some(new), cancel, .. }) if self.needs_many_reminders(new, cancel.as_ref()))
    }

    pub(super) fn check_room_for_reminder(
        &self,
        pointer: &str,
        new: &NewReminder,
        cancel: Option<&DefinitionName>,
    ) -> Result<(), Refusal> {
        let others = || self.other_reminders(new, cancel);
        if others().count() >= TURN_REMINDERS_MAX && self.environment.has_many_reminders() != Some(true) {
            let message =
                format!("a twin can have at most {TURN_REMINDERS_MAX} reminders until all nodes are upgraded");
            return Err(beyond(pointer, TURN_REMINDERS_MAX, message));
        }
        if others().count() >= REMINDERS_MAX {
            return Err(beyond(pointer, REMINDERS_MAX, format!("a twin can have at most {REMINDERS_MAX} reminders")));
        }
        let payloads = others().map(|reminder| &reminder.payload).chain([&new.payload]);
        if payloads.filter(|payload| **payload != Value::Null).map(compact_len).sum::<usize>()
            > REMINDER_PAYLOADS_BYTES_MAX
        {
            let message = format!(
                "the payloads of a twin's reminders can have at most {REMINDER_PAYLOADS_BYTES_MAX} bytes together"
            );
            return Err(beyond(pointer, REMINDER_PAYLOADS_BYTES_MAX, message));
        }
        Ok(())
    }

    fn other_reminders(&self, new: &NewReminder, cancel: Option<&DefinitionName>) -> impl Iterator<Item = &Reminder> {
        self.agenda.reminders.iter().filter(move |set| set.name != new.name && Some(&set.name) != cancel)
    }

    /// Sets a reminder that has passed [`Self::check_room_for_reminder`].
    pub(super) fn put_reminder(&mut self, new: NewReminder, is_of_behaviour: bool) -> TwinResponse {
        let NewReminder { name, in_ms, every_ms, payload } = new;
        let position = self.agenda.reminders.binary_search_by(|reminder| reminder.name.cmp(&name));
        // The clock is truncated to milliseconds; one more keeps the reminder from being early.
        let reminder = Reminder { name, due: self.now().plus(in_ms + 1), every_ms, payload, is_of_behaviour };
        let view = self.view_of(&reminder);
        match position {
            Ok(at) => self.edit().reminders[at] = reminder,
            Err(at) => self.edit().reminders.insert(at, reminder),
        }
        TwinResponse::Reminder(view, position.is_err())
    }

    pub(super) fn delete_reminder(&mut self, name: &DefinitionName) -> TwinResponse {
        let Some(at) = self.agenda.reminders.iter().position(|reminder| reminder.name == *name) else {
            return TwinResponse::NotFound;
        };
        self.edit().reminders.remove(at);
        TwinResponse::Done
    }

    /// Fires the earliest reminders that are due. Missed periods fire once, with their count.
    pub(super) fn fire_reminders(&mut self) {
        let now = self.now();
        // Those that are left get the next turn.
        self.reminders_from = now.plus(1);
        for _ in 0..TURN_REMINDERS_MAX {
            let earliest = self.agenda.reminders.iter().enumerate().min_by_key(|(_, reminder)| reminder.due);
            let Some((at, reminder)) = earliest.filter(|(_, reminder)| reminder.due <= now) else { return };
            let Reminder { name, due, every_ms, payload, is_of_behaviour } = reminder.clone();
            let is_posted = self.runs_on(CauseKind::Reminder)
                || is_of_behaviour && self.behaviour().is_some_and(Behaviour::takes_only_calls);
            if is_posted && self.is_mailbox_full() {
                self.reminders_from = now.plus(MAIL_RETRY_MS);
                return;
            }
            let missed = every_ms.map_or(0, |every_ms| now.since(due) / every_ms);
            match every_ms {
                Some(every_ms) => self.edit().reminders[at].due = due.plus((missed + 1) * every_ms),
                None => drop(self.edit().reminders.remove(at)),
            }
            let event =
                [("name", name.as_str().into()), ("payload", payload.clone()), ("missed", missed.cast_signed().into())];
            self.hooked.publish_event(
                EVENT_NAME.to_owned(),
                Value::Object(event.map(|(key, value)| (key.into(), value)).into()),
            );
            if is_posted {
                self.post(BehaviourCause::Reminder { name: name.clone(), payload: to_compact(&payload), missed });
            }
            self.queue(
                ItemKind::Reminder,
                self.hooked.now(),
                ItemContent::Reminder { name: name.to_string(), payload, missed },
            );
            self.effects.counts.reminders_fired += 1;
        }
    }

    fn view_of(&self, Reminder { name, due, every_ms, payload, .. }: &Reminder) -> ReminderView {
        ReminderView { name: name.clone(), due_at: self.wall_time(*due), every_ms: *every_ms, payload: payload.clone() }
    }
}
