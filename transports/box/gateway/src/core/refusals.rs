//! Handles messages that the node refused. A refused message is either retried later, or becomes a dead letter. In the
//! latter case, if the message's `Stay` continues, its sequence numbers are declared lost. A refused message never
//! blocks another device.

use std::sync::Arc;
use std::time::Duration;

use twin_backoff::jitter_up;
use twin_core::command::StateBody;
use twin_core::numbers::{Boot, Seq, Stay};
use twin_core::refusal::Refusal;

use crate::core::sending::InFlightMessage;
use crate::core::{CLASSES, GatewayCore, TwinIndex, lane_of};
use crate::limits::{
    DEAD_LETTERS_BYTES_MAX, DEAD_LETTERS_MAX, LOST_EVENTS_AT_ONCE, REATTACH_AFTER, RETRY_AFTER_MAX, UNREGISTERED_RETRY,
};
use crate::outbox::body::{Body, decode_body, encode_body};
use crate::outbox::chunks::RemovalReason;
use crate::outbox::dead_letters::{DeadLetter, DeadLetterId, encode_letter};
use crate::outbox::dictionary::PathDictionary;
use crate::outbox::format::{Class, encode_record};
use crate::outbox::lane::{LostPlaceholder, PendingMessage};
use crate::outbox::queue::OutboxWrite;
use crate::stay::StayOutcome;

/// The name of the placeholder event sent in place of a lost event, so that the gap in sequence numbers does not block
/// later events.
pub const LOST_EVENT: &str = "twinmesh.lost";

impl GatewayCore {
    /// Handles the refusal of one message of a batch.
    pub(crate) fn refused(
        &mut self,
        message: InFlightMessage,
        class: Class,
        batch: u64,
        refusal: Refusal,
        now: Duration,
    ) {
        let lane = &mut self.twins[message.twin as usize].lanes[lane_of(class)];
        let Some(index) = lane.position_refused(message.key, batch) else { return };

        // Resend this message and all later ones of the lane, so that they stay in order.
        lane.rewind(index);
        let Some((stay, first)) = lane.next_unsent().map(|pending| (pending.stay, pending.first)) else { return };

        if let Refusal::Gap { next } = refusal {
            self.gap(message.twin, class, stay, first, next, now);
        } else if let Some(after) = refusal.retry_after() {
            let until = now + jitter_up(after.min(RETRY_AFTER_MAX), self.draw());
            let twin = self.twin_mut(message.twin);
            twin.waits_for(&refusal, now);
            twin.not_before[lane_of(class)] = until;
        } else {
            match class {
                Class::State => self.state_refused(message, stay, refusal.clone(), now),
                Class::Event => self.event_refused(message, refusal.clone(), now),
                Class::Alarm => self.alarm_refused(message, stay, refusal.clone(), now),
            }
            if !self.twins[message.twin as usize].expects_attach() {
                self.device_refused(message.twin, &refusal, now);
            }
        }
    }

    fn state_refused(&mut self, message: InFlightMessage, stay: Stay, refusal: Refusal, now: Duration) {
        match refusal {
            Refusal::NotAttached
            | Refusal::NotFound { .. }
            | Refusal::Superseded
            | Refusal::OtherSite { .. }
            | Refusal::Conflict { .. } => {
                let outcome = self.twin_mut(message.twin).stays.refused(stay, &refusal, now);
                self.settle_stay(message.twin, outcome, now);
            }
            refusal => {
                let lane = &self.twins[message.twin as usize].lanes[lane_of(Class::State)];
                let lost_already = lane.next_unsent().is_some_and(|pending| pending.placeholder.is_some());
                if lost_already {
                    // The node refused even the placeholder that declares the message lost, so abandon the message's
                    // `Stay`.
                    self.settle_stay(message.twin, StayOutcome::Abandon(stay, refusal), now);
                } else {
                    self.lose(message, &refusal);
                }
            }
        }
    }

    /// Handles a refused alarm. The node accepts alarms from every `Stay` that it knows, so either the node does not
    /// know `stay`, or the refusal is permanent.
    fn alarm_refused(&mut self, message: InFlightMessage, stay: Stay, refusal: Refusal, now: Duration) {
        match refusal {
            Refusal::NotAttached | Refusal::NotFound { .. } => {
                let outcome = self.twin_mut(message.twin).stays.alarm_refused(stay, &refusal, now);
                self.settle_stay(message.twin, outcome, now);
            }
            Refusal::Superseded | Refusal::OtherSite { .. } | Refusal::Conflict { .. } => {
                self.dead_letter_where(message.twin, Class::Alarm, &refusal, |_, pending| pending.stay == stay);
            }
            refusal => {
                let lane = &self.twins[message.twin as usize].lanes[lane_of(Class::Alarm)];
                if lane.next_unsent().is_some_and(|pending| pending.placeholder.is_some()) {
                    // The node refused even the placeholder that declares the alarm lost, so turn the remaining alarms
                    // of this `Stay` into dead letters.
                    self.dead_letter_where(message.twin, Class::Alarm, &refusal, |_, pending| pending.stay == stay);
                } else {
                    self.lose(message, &refusal);
                }
            }
        }
    }

    fn event_refused(&mut self, message: InFlightMessage, refusal: Refusal, now: Duration) {
        match refusal {
            // Retry later, since the device may be registered at any time. Meanwhile, the outbox budget for refused
            // devices bounds the device's backlog.
            Refusal::NotFound { .. } => {
                let twin = self.twin_mut(message.twin);
                twin.waits_for(&refusal, now);
                twin.not_before[lane_of(Class::Event)] = now + UNREGISTERED_RETRY;
            }
            Refusal::NotAttached | Refusal::Conflict { .. } => {
                // The twin may have dropped its record of this gateway's event numbers, so it cannot tell whether the
                // event is a duplicate. Attaching with a new `Stay` gives the twin a new starting point for those
                // numbers.
                let boot = self.boot;
                let twin = self.twin_mut(message.twin);
                twin.serving = true;
                twin.stays.retire();
                twin.stays.open(boot);
                twin.not_before[lane_of(Class::Event)] = now + REATTACH_AFTER;
            }
            Refusal::Superseded | Refusal::OtherSite { .. } => {
                self.dead_letter_where(message.twin, Class::Event, &refusal, |_, pending| pending.key == message.key);
            }
            refusal => self.lose(message, &refusal),
        }
    }

    /// Applies an outcome that affects a whole `Stay`: if the `Stay` is abandoned, its messages become dead letters.
    pub(crate) fn settle_stay(&mut self, index: TwinIndex, outcome: StayOutcome, now: Duration) {
        let StayOutcome::Abandon(stay, refusal) = outcome else { return };

        self.counters.stays_given_up += 1;
        let twin = &mut self.twins[index as usize];
        if twin.should_log_refusal(refusal.code()) {
            tracing::warn!(twin = %twin.id, ?stay, %refusal, "node refused to attach the device to this gateway; its queued messages are set aside as dead letters \
                (logged once per device and reason)");
        } else {
            tracing::debug!(twin = %twin.id, ?stay, %refusal, "node refused to attach the device to this gateway");
        }

        self.dead_letter_where(index, Class::State, &refusal, |_, pending| pending.stay == stay);
        // If the `Stay` was ever attached, its alarms can still be delivered. Otherwise the node has accepted none of
        // them, and they become dead letters. Alarms from an earlier run of the gateway remain valid even if another
        // gateway now serves the device, so they are replayed under the current `Stay`.
        if !self.twins[index as usize].stays.accepts_alarms_of(stay) {
            let before = DeadLetterId(self.dead.ever());
            self.dead_letter_where(index, Class::Alarm, &refusal, |_, pending| pending.stay == stay);
            if refusal == Refusal::Superseded && stay.boot < self.boot {
                let alarms: Vec<DeadLetterId> = self.dead.after(Some(before), usize::MAX).map(|(id, _)| id).collect();
                for id in alarms {
                    if let Err(error) = self.replay(id, now) {
                        tracing::warn!(%error, "failed to resend an alarm from before the restart; it stays among the dead letters \
                            (undeliverable messages)");
                    }
                }
            }
        }

        let boot = self.boot;
        let twin = self.twin_mut(index);
        let may_pass = matches!(refusal, Refusal::Superseded | Refusal::OtherSite { .. });
        if may_pass && twin.serving && twin.stays.current().is_none() {
            // Open a new `Stay`, which is attached once the device returns to this gateway, or is moved to this site.
            twin.stays.open(boot);
        }
    }

    /// Handles a `Gap` refusal, in which the node expects `next`: resends from that number, or declares the missing
    /// numbers lost.
    fn gap(&mut self, index: TwinIndex, class: Class, stay: Stay, refused: Seq, next: Seq, now: Duration) {
        let lane = &mut self.twins[index as usize].lanes[lane_of(class)];
        let at = lane.iter().position(|p| p.stay == stay && p.last >= next);
        let first_held = lane.iter().find(|p| p.stay == stay).map(|p| p.first);

        match (at, first_held) {
            (_, Some(first)) if next < first => {
                // The outbox no longer has these messages: they were acked and the node lost them in a recovery, or
                // they were never durable on this gateway. Later messages are still valid, so declare the missing
                // numbers lost to unblock those messages.
                let last = match class {
                    Class::State | Class::Alarm => Seq::new(first.get() - 1),
                    Class::Event => Seq::new((first.get() - 1).min(next.get() + LOST_EVENTS_AT_ONCE - 1)),
                };
                let lost = last.get() - next.get() + 1;
                tracing::warn!(twin = %self.twins[index as usize].id, ?stay, from = %next, to = %last, "the node is missing messages that \
                     the outbox no longer has (they are dead letters, the twin was deleted, or the node was restored from a backup); \
                     continuing without them");
                self.counters.numbers_lost += lost;

                let body = placeholder(class, "gone");
                let lane = &mut self.twin_mut(index).lanes[lane_of(class)];
                if class == Class::Event {
                    // An event cannot cover a range of numbers, so each number needs its own placeholder.
                    for number in (next.get()..=last.get()).rev().map(Seq::new) {
                        lane.push_placeholder(stay, number, number, Arc::clone(&body));
                    }
                } else {
                    lane.push_placeholder(stay, next, last, body);
                }
            }
            (Some(at), _) if next != refused => lane.rewind(at),
            // The node expects the message that it just refused, or one beyond all queued messages. That is
            // inconsistent, so retry after a delay.
            _ => self.twin_mut(index).not_before[lane_of(class)] = now + REATTACH_AFTER,
        }
    }

    /// Turns the message into a dead letter, and replaces it with a placeholder that declares its sequence numbers
    /// lost. Both are written in one commit, and the placeholder is not sent before that commit. Otherwise a crash
    /// could lose the message without leaving a dead letter.
    fn lose(&mut self, message: InFlightMessage, refusal: &Refusal) {
        let class = self.class_of(message);
        let twin = &mut self.twins[message.twin as usize];
        let lane = &mut twin.lanes[lane_of(class)];
        let Some(pending) = lane.position(message.key).and_then(|index| lane.get_mut(index)) else { return };
        let original = pending.clone();
        let placeholder = placeholder(class, refusal.code());
        pending.body_bytes = placeholder.encoded.len() as u32;
        pending.placeholder = Some(placeholder);
        self.add_dead_letter(message.twin, class, &original, refusal);
        self.twin_mut(message.twin).notify_settled();
        if original.key != 0 {
            self.chunks.lost(original.chunk, original.key, refusal.code(), &self.writes);
            let hold = self.writes.issued();
            let lane = &mut self.twins[message.twin as usize].lanes[lane_of(class)];
            if let Some(pending) = lane.position(message.key).and_then(|index| lane.get_mut(index)) {
                // Do not send the placeholder until the dead letter and the chunk's note are committed.
                pending.hold = hold;
            }
        }
    }

    fn class_of(&self, message: InFlightMessage) -> Class {
        let lanes = &self.twins[message.twin as usize].lanes;
        let holds = |class: &Class| lanes[lane_of(*class)].position(message.key).is_some();
        CLASSES.into_iter().find(holds).unwrap_or(Class::Event)
    }

    /// Turns the device's messages of this class into dead letters, if the predicate `meant` returns true for them.
    pub(crate) fn dead_letter_where(
        &mut self,
        index: TwinIndex,
        class: Class,
        refusal: &Refusal,
        meant: impl Fn(Boot, &PendingMessage) -> bool,
    ) {
        let boot = self.boot;
        let gone = self.twin_mut(index).lanes[lane_of(class)].drain_where(|pending| meant(boot, pending));

        // If there are more messages than the dead letter store holds, the oldest would be evicted immediately. Count
        // the excess messages as dropped, without reading or writing them.
        let mut bytes = 0;
        let fits = |pending: &&PendingMessage| {
            let has_room = bytes <= DEAD_LETTERS_BYTES_MAX;
            bytes += pending.body_bytes as usize;
            has_room
        };
        let skipped = gone.len() - gone.iter().rev().take(DEAD_LETTERS_MAX + 1).take_while(fits).count();

        for (place, pending) in gone.iter().enumerate() {
            match pending.key {
                0 => {}
                _ if place < skipped => {
                    self.dead.skip(1);
                    self.count_dead_letter(index, class, pending, refusal);
                }
                _ => self.add_dead_letter(index, class, pending, refusal),
            }
            self.forget(pending, RemovalReason::DeadLettered);
            self.raise_fence(index, pending.stay);
        }

        if skipped > 0 {
            self.writes.push(OutboxWrite::DeadLetters { row: encode_record(&self.dead.count()) });
        }
        self.twin_mut(index).notify_settled();
    }

    fn add_dead_letter(&mut self, index: TwinIndex, class: Class, pending: &PendingMessage, refusal: &Refusal) {
        let letter = DeadLetter {
            twin: self.twins[index as usize].id.clone(),
            class,
            stay: pending.stay,
            first: pending.first,
            last: pending.last,
            code: refusal.code().to_owned(),
            message: refusal.to_string(),
            body: self.body_of(class, pending),
        };
        let measurement = self.ages.measurement(pending);
        let row = encode_letter(&letter, measurement);
        let buried = self.dead.add_dead_letter(letter, measurement, row.len());
        let dropped = !buried.dropped_keys.is_empty();
        self.writes.push(OutboxWrite::AddDeadLetter { key: buried.key, row, dropped_keys: buried.dropped_keys });
        if dropped {
            self.writes.push(OutboxWrite::DeadLetters { row: encode_record(&self.dead.count()) });
        }
        self.wakes.writer = true;
        self.count_dead_letter(index, class, pending, refusal);
    }

    fn count_dead_letter(&mut self, index: TwinIndex, class: Class, pending: &PendingMessage, refusal: &Refusal) {
        self.counters.dead_lettered += 1;
        self.twin_mut(index).remember_refusal(class, pending.stay, pending.first, pending.last, refusal);
    }

    /// Returns a message's body, reading it from disk if necessary.
    pub(crate) fn body_of(&mut self, class: Class, pending: &PendingMessage) -> Option<Body> {
        if let Some(placeholder) = &pending.placeholder {
            return Some(placeholder.body.clone());
        }
        if self.chunks.is_open(pending.chunk) {
            self.chunks.seal(&mut self.writes);
        }
        let encoded = self.chunks.slice(pending.chunk, pending.at, pending.body_bytes).or_else(|| {
            // Reading the file under the core's lock is acceptable here, because it is rare.
            let filed = (self.chunks.key(pending.chunk)?, pending.key);
            crate::outbox::file::read_bodies(self.db.as_ref()?, &[filed]).ok()?.into_iter().next().flatten()
        })?;
        decode_body(class, &encoded, &self.dictionary.read())
            .inspect_err(|error| tracing::error!(%error, "failed to decode outbox message; the message is lost"))
            .ok()
    }
}

/// Builds the placeholder sent for sequence numbers whose content is lost.
pub(crate) fn placeholder(class: Class, code: &str) -> Arc<LostPlaceholder> {
    let body = match class {
        Class::State => Body::State(StateBody::Lost),
        Class::Alarm => Body::Alarm(None),
        Class::Event => Body::Event(LOST_EVENT.into(), code.into()),
    };
    let mut encoded = Vec::new();
    // A placeholder has no paths, so an empty dictionary suffices.
    encode_body(&body, &mut PathDictionary::load([]), &mut encoded);
    Arc::new(LostPlaceholder { body, encoded: encoded.into() })
}
