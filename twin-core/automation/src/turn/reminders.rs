//! A twin's reminders.

use twin_core::ids::DefinitionName;
use twin_core::json::{compact_len, to_compact};
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::mail::{is_mailbox_full, post_cause, runs_on};
use super::tracked::Tracked;
use super::turn::Turn;
use crate::agenda::Reminder;
use crate::behaviour::{BehaviourCause, CauseKind};
use crate::body::beyond;
use crate::definitions::{Behaviour, ItemKind};
use crate::item::ItemContent;
use crate::limits::{MAIL_RETRY_MS, REMINDER_PAYLOADS_BYTES_MAX, REMINDERS_MAX, TURN_REMINDERS_MAX};
use crate::request::{NewReminder, ReminderView, TwinResponse};
use crate::time::SiteTime;

/// The name of the event that observers get when a reminder fires.
const EVENT_NAME: &str = "reminder";

/// A twin's reminders, ordered by name.
pub(super) struct Reminders<'t> {
    pub(super) pending: Tracked<'t, Vec<Reminder>>,
    /// No reminder wakes the twin before this time.
    pub(super) not_before: SiteTime,
}

impl Reminders<'_> {
    /// The time at which the next reminder wakes the twin.
    pub(super) fn deadline(&self) -> Option<SiteTime> {
        self.pending.iter().map(|reminder| reminder.due.max(self.not_before)).min()
    }

    pub(super) fn views(&self, turn: &Turn<'_, '_>) -> Vec<ReminderView> {
        self.pending.iter().map(|reminder| view_of(turn, reminder)).collect()
    }

    pub(super) fn check_room(
        &self,
        pointer: &str,
        new: &NewReminder,
        cancel: Option<&DefinitionName>,
    ) -> Result<(), Refusal> {
        let others = || self.other_reminders(new, cancel);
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
        self.pending.iter().filter(move |set| set.name != new.name && Some(&set.name) != cancel)
    }

    /// Sets a reminder that has passed [`Self::check_room`].
    pub(super) fn put(&mut self, turn: &mut Turn<'_, '_>, new: NewReminder, is_of_behaviour: bool) -> TwinResponse {
        let NewReminder { name, in_ms, every_ms, payload } = new;
        let position = self.pending.binary_search_by(|reminder| reminder.name.cmp(&name));
        // The clock is truncated to milliseconds, so add one millisecond to keep the reminder from firing early.
        let reminder = Reminder { name, due: turn.now().plus(in_ms + 1), every_ms, payload, is_of_behaviour };
        let view = view_of(turn, &reminder);
        match position {
            Ok(at) => self.pending.edit(turn)[at] = reminder,
            Err(at) => self.pending.edit(turn).insert(at, reminder),
        }
        TwinResponse::Reminder { view, is_new: position.is_err() }
    }

    pub(super) fn delete(&mut self, turn: &mut Turn<'_, '_>, name: &DefinitionName) -> TwinResponse {
        let Some(at) = self.pending.iter().position(|reminder| reminder.name == *name) else {
            return TwinResponse::NotFound;
        };
        self.pending.edit(turn).remove(at);
        TwinResponse::Done
    }

    /// Fires the earliest reminders that are due. A reminder that has missed several periods fires once, with the
    /// number of missed periods.
    pub(super) fn fire(&mut self, turn: &mut Turn<'_, '_>) {
        let now = turn.now();
        // Reminders that exceed the per-turn limit fire in the next turn.
        self.not_before = now.plus(1);
        for _ in 0..TURN_REMINDERS_MAX {
            let earliest = self.pending.iter().enumerate().min_by_key(|(_, reminder)| reminder.due);
            let Some((at, reminder)) = earliest.filter(|(_, reminder)| reminder.due <= now) else { return };
            let Reminder { name, due, every_ms, payload, is_of_behaviour } = reminder.clone();

            let is_posted = runs_on(turn, CauseKind::Reminder)
                || is_of_behaviour && turn.behaviour().is_some_and(Behaviour::takes_only_calls);
            if is_posted && is_mailbox_full(turn) {
                self.not_before = now.plus(MAIL_RETRY_MS);
                return;
            }

            let missed = every_ms.map_or(0, |every_ms| now.since(due) / every_ms);
            match every_ms {
                Some(every_ms) => self.pending.edit(turn)[at].due = due.plus((missed + 1) * every_ms),
                None => drop(self.pending.edit(turn).remove(at)),
            }

            let event =
                [("name", name.as_str().into()), ("payload", payload.clone()), ("missed", missed.cast_signed().into())];
            turn.hooked.publish_event(
                EVENT_NAME.to_owned(),
                Value::Object(event.map(|(key, value)| (key.into(), value)).into()),
            );
            if is_posted {
                post_cause(
                    turn,
                    BehaviourCause::Reminder { name: name.clone(), payload: to_compact(&payload), missed },
                );
            }
            turn.queue(
                ItemKind::Reminder,
                turn.hooked.now(),
                ItemContent::Reminder { name: name.to_string(), payload, missed },
            );
            turn.effects.counts.reminders_fired += 1;
        }
    }
}

fn view_of(turn: &Turn<'_, '_>, Reminder { name, due, every_ms, payload, .. }: &Reminder) -> ReminderView {
    ReminderView { name: name.clone(), due_at: turn.wall_time(*due), every_ms: *every_ms, payload: payload.clone() }
}
