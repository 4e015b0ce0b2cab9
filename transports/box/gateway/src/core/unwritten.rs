//! Admission control while the disk is full or the flash budget is exhausted: accepts only messages whose ack will make
//! the disk write unnecessary.
//!
//! When `report` returns, the message is durable *in the outbox or on the node*. So a message is still accepted if its
//! ack alone meets that guarantee: it can be sent immediately, and all state that the ack depends on is durable (see
//! [`crate::outbox::queue`]). The message stays in memory until the ack. If the connection is lost, the `report` call
//! keeps waiting until the message is acked in a later session or written. All other messages are refused with a retry
//! delay, before they get a sequence number.

use std::time::Duration;

use crate::core::admission::AppendError;
use crate::core::append::MessageDrafts;
use crate::core::{GatewayCore, TwinIndex, lane_of};
use crate::limits::{
    DISK_FULL_RETRY_AFTER, FLASH_GATHER_MAX, FLASH_IDLE_FLUSH_MAX, FLASH_PATIENCE_MAX, HELD_LOOK_MAX, IDLE_FLUSH_AFTER,
    UNWRITTEN_BYTES_MAX,
};
use crate::outbox::format::Class;
use crate::stay::AttachState;

impl GatewayCore {
    /// If the disk is full or the flash budget is exhausted, refuses drafts that need a disk write.
    pub(crate) fn admit_write(
        &mut self,
        drafts: &MessageDrafts,
        size_bytes: u64,
        now: Duration,
    ) -> Result<(), AppendError> {
        self.flash.advance(now, self.space.written_bytes());
        let reserve = drafts.items.iter().all(|draft| draft.class != Class::State);
        let full = self.space.is_full();
        let allowed = self.flash.allows(reserve);
        let unwritten = full || !allowed;
        if unwritten && !self.unwritten {
            // Start a new row, since earlier messages may need a write, and a row's write is skipped only if all of its
            // messages are acked.
            self.chunks.seal(&mut self.writes);
        }
        self.unwritten = unwritten;
        if !unwritten || (self.can_skip_write(drafts, size_bytes) && (full || self.acks_come_in_time())) {
            return Ok(());
        }
        self.write_refusal(reserve).map_or(Ok(()), Err)
    }

    /// Returns an error if the disk is full or the flash budget is exhausted. If `reserve` is true, the write may use
    /// the budget's reserve.
    pub(crate) fn write_refusal(&self, reserve: bool) -> Option<AppendError> {
        if self.space.is_full() {
            return Some(AppendError::NoRoom {
                path: self.space.path().to_owned(),
                retry_after_ms: DISK_FULL_RETRY_AFTER.as_millis() as u64,
            });
        }
        (!self.flash.allows(reserve)).then(|| AppendError::FlashBudget {
            day_bytes: self.rules.flash_bytes_per_day.unwrap_or_default(),
            retry_after_ms: self.flash.retry_after(reserve).as_millis() as u64,
        })
    }

    /// Returns whether an ack alone would make these messages durable, without a write to the outbox.
    fn can_skip_write(&self, drafts: &MessageDrafts, size_bytes: u64) -> bool {
        self.session.is_some()
            && self.rules.send_before_durable
            && self.writes.queued_bytes() + size_bytes <= UNWRITTEN_BYTES_MAX
            // Near the outbox's size limit, reports are merged, and a merged message is not sent before it is durable.
            && !self.is_near_cap()
            && drafts.items.iter().all(|draft| {
                draft.source.is_none() && draft.index().is_some_and(|index| self.can_send_now(index, draft.class))
            })
    }

    fn can_send_now(&self, index: TwinIndex, class: Class) -> bool {
        let twin = &self.twins[index as usize];
        let durable = self.writes.durable();
        let attached = || twin.stays.current().is_some_and(|stay| twin.stays.link() == AttachState::Attached(stay));
        let lane = &twin.lanes[lane_of(class)];
        (class != Class::State || attached())
            && twin.attachment_write <= durable
            && twin.fence <= durable
            && twin.oldest_boot().is_none_or(|boot| boot == self.boot)
            && lane.unsent() <= HELD_LOOK_MAX
            && lane.iter().rev().take(HELD_LOOK_MAX).all(|pending| pending.hold <= durable)
    }

    /// Returns whether acks are likely to arrive before the write deadline. Until a session's first ack, only one
    /// message is accepted at a time.
    fn acks_come_in_time(&self) -> bool {
        match self.acks {
            Some(acks) => 4 * acks.usual <= FLASH_PATIENCE_MAX,
            None => self.messages == 0,
        }
    }

    /// Lengthens the delay before a write when the flash budget is low. While online, this gives the ack more time to
    /// make the write unnecessary. While offline, it gathers more messages into each commit.
    pub(crate) fn extend_for_flash_budget(&self, write_delay: Duration) -> Duration {
        let scarcity = self.flash.scarcity();
        if scarcity <= 0.0 {
            return write_delay;
        }
        let longest = if self.session.is_some() && self.rules.send_before_durable {
            FLASH_PATIENCE_MAX
        } else {
            FLASH_GATHER_MAX
        };
        write_delay.max(longest.mul_f64(scarcity))
    }

    /// How long non-urgent writes may wait to share a commit.
    pub(crate) fn idle_flush_after(&self) -> Duration {
        IDLE_FLUSH_AFTER + FLASH_IDLE_FLUSH_MAX.mul_f64(self.flash.scarcity())
    }

    /// Returns whether unsent reports should be merged: near the outbox's size limit, or while offline with a low flash
    /// budget. In the second case, merging keeps the file small, so that commits rewrite fewer pages.
    pub(crate) fn should_merge(&self) -> bool {
        self.rules.coalesce && (self.is_near_cap() || (self.session.is_none() && self.flash.scarcity() > 0.0))
    }
}
