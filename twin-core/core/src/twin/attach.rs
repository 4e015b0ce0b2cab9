//! Attaching and detaching: decides which gateway serves the device.
//!
//! Each `Stay` (a gateway's period of serving the device) attaches once. A compare-and-set on the last attachment
//! number that the gateway saw keeps a long-delayed attach from taking the device away from the gateway that serves it
//! now.
//!
//! A gateway that has lost its state, or replaced a broken gateway, knows no attachment number, and would never learn
//! the number for a device that sends nothing. So a stay of the gateway's current boot needs no attachment number if no
//! other gateway serves the device ([`ExistingTwin::may_take_over`]). A stay of an earlier boot may be weeks old, so it
//! never takes the device from another gateway, even if it saw the latest attachment number. The exception is a
//! restore: a stay of any boot may attach if the attachment number that it saw in the older lineage is at least the
//! twin's number (see `recovery`).

use super::direct::is_direct;
use super::incarnation::ExistingTwin;
use super::{CommandEffect, StepContext, Twin};
use crate::availability::{AvailabilityState, DeviceAvailability};
use crate::command::{CommandAnswer, LatestAttachment, MessageSender};
use crate::event::TwinEventKind;
use crate::ids::GatewayId;
use crate::mark::{HighWaterMark, StayRelation};
use crate::numbers::{AttachmentNo, Seq, Version, WallTime};
use crate::recovery::{LINEAGE_SPAN, carried_over};
use crate::refusal::Refusal;
use crate::rows::{ChangedRows, RowKind};

/// A gateway's request to attach the device for one `Stay`.
pub(super) struct AttachAttempt {
    pub(super) sender: MessageSender,
    /// The last attachment number that the gateway saw.
    pub(super) saw: AttachmentNo,
    /// The stay was opened in the gateway's current boot.
    pub(super) is_new: bool,
    pub(super) knows: Version,
}

impl Twin {
    /// The other gateway that would lose the device if the attach of `sender` succeeded.
    pub(crate) fn displaced_by(&self, sender: &MessageSender) -> Option<&GatewayId> {
        let existing = self.existing.as_deref()?;
        let is_new_stay = existing.mark_of(sender).is_none_or(|mark| mark.stay_of(sender) == StayRelation::Unknown);
        existing
            .gateway()
            .filter(|holder| is_new_stay && **holder != sender.gateway && holder.site == sender.gateway.site)
    }

    pub(super) fn attach(
        &mut self,
        attaching: &AttachAttempt,
        may_create: bool,
        context: StepContext,
    ) -> Result<CommandEffect, Refusal> {
        let sender = &attaching.sender;
        if sender.stay.boot.get() == 0 {
            return Err(Refusal::Invalid {
                message: "invalid request to attach a device: the gateway's boot number must be at least 1".to_owned(),
            });
        }

        if let Some(existing) = self.existing.as_deref_mut() {
            return existing.attach(attaching, context);
        }
        if !may_create {
            return Err(Refusal::NotFound { twin: self.id.to_string() });
        }

        let mut existing = ExistingTwin::begin(sender.gateway.site.clone(), context.floor, context.now);
        // A gateway has a copy of a twin that a restore, a recovery or a rolled-back disk has lost, so hold the device.
        // The exception is a version from the current lineage that is not above the floor: that twin was deleted.
        let floor = context.floor.get();
        let knows = attaching.knows.get();
        if knows > 0 && !(floor - floor % LINEAGE_SPAN..=floor).contains(&knows) {
            existing.desired.hold_all(false);
        }

        let mut effect = existing.attach(attaching, context)?;
        self.existing = Some(Box::new(existing));
        effect.changed = ChangedRows::CREATED;
        effect.events.insert(0, TwinEventKind::Created);
        Ok(effect)
    }
}

impl ExistingTwin {
    fn attach(&mut self, attaching: &AttachAttempt, context: StepContext) -> Result<CommandEffect, Refusal> {
        let is_first = self.mark_of(&attaching.sender).is_none();
        let mut effect = self.attach_stay(attaching, context)?;
        if matches!(effect.answer, CommandAnswer::Attached { lost_to: None, .. }) {
            self.follow_copy(attaching.knows, is_first, context, &mut effect);
        }
        if let CommandAnswer::Attached { desired_version, .. } = &mut effect.answer {
            *desired_version = self.desired.section().version();
        }
        Ok(effect)
    }

    fn attach_stay(&mut self, attaching: &AttachAttempt, context: StepContext) -> Result<CommandEffect, Refusal> {
        let AttachAttempt { sender, saw, is_new, .. } = attaching;
        if sender.gateway.site != self.head.site {
            return Err(Refusal::OtherSite { site: self.head.site.clone() });
        }

        let last = self.hot.attachment;
        if let Some(mark) = self.mark_of(sender) {
            match mark.stay_of(sender) {
                StayRelation::Older => return Err(Refusal::Superseded),
                StayRelation::Marked => return Ok(self.attach_again(mark.attachment, context.now)),
                StayRelation::Unknown => {}
            }
        }

        // After a restore, the gateway may have seen a later attachment than the backup contains: see `recovery`.
        let ahead = carried_over(*saw, last).filter(|seen| *seen >= last);
        // An incarnation's first attach displaces no gateway, so it skips the compare-and-set.
        if last.get() != self.base() && ahead.is_none() && !self.may_take_over(attaching, context) {
            let held = self.held().filter(|_| *is_new).ok_or(Refusal::Superseded)?;
            return Ok(CommandEffect::unchanged(CommandAnswer::Held(Box::new(held))));
        }

        // Continue above the attachment number that the gateway saw. If two gateways attached after the backup, the
        // gateway that attached later must win, regardless of which reattaches first.
        let attachment = ahead.unwrap_or(last).next();
        let mut changed = ChangedRows::from(RowKind::Hot);
        let before = self.gateway().filter(|gateway| **gateway != sender.gateway).cloned();
        let is_takeover =
            self.hot.mark.as_ref().is_some_and(|mark| mark.gateway != sender.gateway && mark.attachment.get() > 0);
        let heard_at = self.heard_at();

        let is_restart = self.hot.mark.as_ref().is_some_and(|mark| mark.gateway == sender.gateway);
        if !(is_restart && is_direct(&sender.gateway)) {
            let has_lost_state = is_restart && self.hot.mark.as_ref().is_some_and(|mark| mark.outbox != sender.outbox);
            if !is_restart || has_lost_state {
                self.inherit_expired_values();
            }
            if has_lost_state {
                self.end_lost_lease(context.now);
            }
            self.reset_availability(is_restart, &mut changed);
        }

        let mut events = Vec::new();
        if is_direct(&sender.gateway) {
            let online = DeviceAvailability::new(Some(AvailabilityState::Online), "", "");
            let declared = self.declare_state(online, context.now);
            declared.changed.iter().for_each(|kind| changed.insert(kind));
            events = declared.events;
        }

        let mut mark = match self.hot.mark.take() {
            Some(mark) if mark.gateway == sender.gateway => mark,
            other => {
                // Remove this gateway's mark before inserting the previous holder's, so that the swap evicts no mark.
                let kept = self.marks.take(&sender.gateway);
                if other.is_some() || kept.is_some() {
                    changed.insert(RowKind::Marks);
                }
                if let Some(other) = other {
                    self.marks.put(other);
                }
                kept.unwrap_or_else(|| self.new_mark(sender))
            }
        };

        mark.begin(sender, attachment);
        self.hot.mark = Some(mark);
        self.hot.attachment = attachment;
        self.hot.attached = true;

        events.insert(0, TwinEventKind::Attached { gateway: sender.gateway.clone(), attachment, before });
        let reading_age_ms = self.reading_age_ms(heard_at, context.now).filter(|_| is_takeover);
        Ok(CommandEffect { answer: self.attached(attachment, reading_age_ms), events, ..CommandEffect::done(changed) })
    }

    /// The age in milliseconds of the device's latest reading, to be sent to the gateway that has just attached. `None`
    /// if there is no reading, or if the clock has been set back.
    fn reading_age_ms(&self, heard_at: WallTime, now: WallTime) -> Option<u64> {
        // A gateway can send events without attaching, so `heard_at` may be the time of an event from the gateway that
        // is taking over. If that gateway has sent events, use the last change of `reported` as an upper bound.
        let has_sent_events = self.hot.mark.as_ref()?.event_boot.get() > 0;
        let read_at = if has_sent_events { heard_at.min(self.reported_at()) } else { heard_at };
        u64::try_from(now.get().checked_sub(read_at.get())?).ok().filter(|_| read_at.get() > 0)
    }

    /// The latest attachment, if there was one.
    fn held(&self) -> Option<LatestAttachment> {
        let gateway = self.hot.mark.as_ref()?.gateway.clone();
        Some(LatestAttachment { last: self.hot.attachment, gateway })
    }

    /// Returns whether the attach attempt may replace the current attachment.
    fn may_take_over(&self, attaching: &AttachAttempt, context: StepContext) -> bool {
        let AttachAttempt { sender, saw, is_new, .. } = attaching;
        let saw_last = *saw == self.hot.attachment;
        match &self.hot.mark {
            // The same gateway already serves the device. Attaches from one outbox arrive in order, so they need no
            // attachment number. Neither does an attach of the current boot from another outbox: a gateway has one
            // outbox at a time, so the mark's outbox is obsolete.
            Some(mark) if mark.gateway == sender.gateway => saw_last || *is_new || mark.outbox == sender.outbox,
            _ => *is_new && (saw_last || !self.hot.attached || context.holder_is_offline),
        }
    }

    /// Handles a retried attach of a known stay, which gets its original attachment number. If a newer attachment has
    /// since superseded the stay, the answer's `lost_to` identifies that attachment.
    fn attach_again(&mut self, attachment: AttachmentNo, now: WallTime) -> CommandEffect {
        let is_unused =
            self.hot.mark.as_ref().is_some_and(|mark| mark.attachment == attachment && mark.state.get() == 0);
        let is_takeover = is_unused && self.marks.precede(attachment);
        let mut answer = self.attached(attachment, self.reading_age_ms(self.heard_at(), now).filter(|_| is_takeover));
        if let CommandAnswer::Attached { lost_to, .. } = &mut answer {
            *lost_to = self.held().filter(|held| held.last != attachment).map(Box::new);
        }
        if attachment == self.hot.attachment && !self.hot.attached {
            self.hot.attached = true;
            return CommandEffect { answer, ..CommandEffect::done(RowKind::Hot) };
        }
        CommandEffect::unchanged(answer)
    }

    fn attached(&self, attachment: AttachmentNo, reading_age_ms: Option<u64>) -> CommandAnswer {
        let desired_version = self.desired.section().version();
        CommandAnswer::Attached { attachment, desired_version, lost_to: None, reading_age_ms }
    }

    pub(super) fn detach(&mut self, sender: &MessageSender) -> Result<CommandEffect, Refusal> {
        let current = self.is_current(sender)?;
        if !current {
            return Err(Refusal::Superseded);
        }
        if !self.hot.attached {
            return Ok(CommandEffect::unchanged(CommandAnswer::Duplicate));
        }
        self.hot.attached = false;
        let mut changed = ChangedRows::from(RowKind::Hot);
        if !is_direct(&sender.gateway) {
            self.inherit_expired_values();
            self.reset_availability(false, &mut changed);
        }
        Ok(CommandEffect::done(changed).event(TwinEventKind::Detached { gateway: sender.gateway.clone() }))
    }

    /// The gateway's mark, from the hot row or the marks row.
    pub(super) fn mark_of(&self, sender: &MessageSender) -> Option<&HighWaterMark> {
        self.hot.mark.as_ref().filter(|mark| mark.gateway == sender.gateway).or_else(|| self.marks.get(&sender.gateway))
    }

    /// Returns whether the sender's `Stay` holds the latest attachment. Fails if the stay has not attached, or is older
    /// than the stay in the gateway's mark.
    pub(super) fn is_current(&self, sender: &MessageSender) -> Result<bool, Refusal> {
        let mark = self.mark_of(sender).ok_or(Refusal::NotAttached)?;
        match mark.stay_of(sender) {
            StayRelation::Unknown => Err(Refusal::NotAttached),
            StayRelation::Older => Err(Refusal::Superseded),
            StayRelation::Marked => Ok(mark.attachment == self.hot.attachment),
        }
    }

    /// Creates a mark for a gateway that has none. If the twin may have lost an earlier mark of this gateway, the next
    /// event may have any sequence number. Otherwise event sequence numbers start at 1.
    pub(super) fn new_mark(&self, sender: &MessageSender) -> HighWaterMark {
        let events = if self.may_have_lost_marks() { None } else { Some(Seq::default()) };
        HighWaterMark::new(sender.gateway.clone(), sender.outbox, events)
    }

    /// Returns whether a gateway's mark may have been lost, either by eviction or with an earlier incarnation or
    /// lineage.
    pub(super) fn may_have_lost_marks(&self) -> bool {
        self.marks.evicted() || self.base() > 0
    }
}
