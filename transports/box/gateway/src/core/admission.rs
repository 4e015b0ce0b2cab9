//! Checks whether the outbox can accept the application's messages. Admission appends nothing, but to make room it may
//! compact rows, and forget devices that are unused or that the node has refused.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use twin_core::ids::TwinId;
use twin_core::limits::ALARM_RESERVE_PART;

use crate::core::append::MessageDrafts;
use crate::core::twin::DeviceState;
use crate::core::{GatewayCore, TwinIndex, lane_of};
use crate::limits::{COALESCE_FROM_PERCENT, GARBAGE_PART, REWRITES_MAX, SOURCES_MAX, TWINS_MAX};
use crate::outbox::row;

/// Why the outbox did not accept a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The outbox is full. For messages other than alarms, the limit excludes the share reserved for alarms.
    #[error(
        "the outbox is full ({used_bytes} of {cap_bytes} bytes): wait for the node to acknowledge messages, or raise \
         outbox_bytes_max"
    )]
    Full {
        /// Bytes used.
        used_bytes: u64,
        /// The size limit for the message's class, in bytes.
        cap_bytes: u64,
    },
    /// The messages would exceed the size limit even in an empty outbox.
    #[error(
        "the messages ({size_bytes} bytes) exceed the outbox's capacity of {cap_bytes} bytes: raise outbox_bytes_max"
    )]
    TooLarge {
        /// Size of the messages, in bytes.
        size_bytes: u64,
        /// The size limit, in bytes.
        cap_bytes: u64,
    },
    /// The gateway already serves the maximum number of devices.
    #[error("a gateway can serve at most {max} devices: connect the remaining devices to another gateway")]
    TooManyTwins {
        /// The maximum number of devices.
        max: usize,
    },
    /// The outbox already stores positions for the maximum number of sources.
    #[error("a gateway can store resume positions for at most {max} data sources")]
    TooManySources {
        /// The maximum number of sources.
        max: usize,
    },
    /// The message's position in its data source is not greater than the source's last stored position.
    #[error(
        "position {position} of source {source_name:?} must be greater than the last stored position, {last}: resume from there"
    )]
    PositionNotAbove {
        /// Name of the source.
        source_name: String,
        /// The position given.
        position: u64,
        /// The source's last stored position.
        last: u64,
    },
    /// The disk is full, and the message needs a disk write.
    #[error(
        "the disk that holds the outbox {} is full: free some space and retry in {retry_after_ms} ms; accepted \
         messages are kept and still sent",
        path.display()
    )]
    NoRoom {
        /// The outbox file's path.
        path: PathBuf,
        /// How long to wait before retrying, in milliseconds.
        retry_after_ms: u64,
    },
    /// The message needs a disk write, but the flash budget for its class is exhausted.
    #[error(
        "the flash write budget of {day_bytes} bytes per day is exhausted: retry in {retry_after_ms} ms or raise \
         flash_bytes_per_day"
    )]
    FlashBudget {
        /// The daily budget, in bytes.
        day_bytes: u64,
        /// How long to wait before retrying, in milliseconds.
        retry_after_ms: u64,
    },
    /// The disk failed.
    #[error("cannot write to the outbox: {message}; repair the disk and reopen the gateway")]
    Disk {
        /// Description of the disk error.
        message: Arc<str>,
    },
    /// The gateway is shutting down, or has shut down.
    #[error("the gateway is shut down")]
    ShutDown,
}

impl AppendError {
    /// Returns how long to wait before retrying, if known.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::NoRoom { retry_after_ms, .. } | Self::FlashBudget { retry_after_ms, .. } => {
                Some(Duration::from_millis(*retry_after_ms))
            }
            _ => None,
        }
    }
}

impl GatewayCore {
    /// Checks whether the outbox can accept the drafts. Fails on shutdown, if the disk is full or has failed, if a
    /// source's position does not increase, or if the drafts exceed the outbox's size limit, the flash budget, or the
    /// limits on devices and sources.
    pub(crate) fn admit(&mut self, drafts: &MessageDrafts, now: Duration) -> Result<(), AppendError> {
        if self.closing {
            return Err(AppendError::ShutDown);
        }
        if let Some(message) = self.writes.failed() {
            return Err(AppendError::Disk { message: Arc::clone(message) });
        }

        // Reserve a share of the size limit for alarms, so that they still fit when other messages fill the outbox.
        let reserve_bytes = if drafts.are_alarms() { 0 } else { self.rules.cap_bytes / ALARM_RESERVE_PART };
        let cap_bytes = self.rules.cap_bytes - reserve_bytes;
        let size_bytes = drafts.weight();
        if size_bytes > cap_bytes {
            return Err(AppendError::TooLarge { size_bytes, cap_bytes });
        }

        // Check disk space and the flash budget before anything reads the outbox file, because the writer may be
        // blocked on a full disk.
        self.admit_write(drafts, size_bytes, now)?;
        let cap_bytes = self.cap_for(drafts, size_bytes, cap_bytes);

        // Messages that have left the outbox but still occupy rows count against the size limit too, so compact them
        // away first.
        if self.chunks.garbage_bytes() > cap_bytes / GARBAGE_PART {
            self.rewrite(false);
        }
        if self.held_bytes() + size_bytes > cap_bytes {
            self.rewrite(true);
        }
        if self.held_bytes() + size_bytes > cap_bytes {
            return Err(AppendError::Full { used_bytes: self.held_bytes(), cap_bytes });
        }

        // A new device with several drafts is counted once per draft, so the device limit may apply slightly early, but
        // is never exceeded.
        let new_twins = drafts.items.iter().filter(|draft| draft.index().is_none()).count();
        if new_twins > 0 && !self.make_room(new_twins, &drafts.items) {
            return Err(AppendError::TooManyTwins { max: TWINS_MAX });
        }

        let mut last_of_list: Option<(&Arc<str>, u64)> = None;
        for (source, position) in drafts.items.iter().filter_map(|draft| draft.source.as_ref()) {
            let in_list = last_of_list.filter(|(other, _)| *other == source).map(|(_, position)| position);
            match in_list.or_else(|| self.positions.get(source).copied()) {
                Some(last) if *position <= last => {
                    return Err(AppendError::PositionNotAbove {
                        source_name: source.to_string(),
                        position: *position,
                        last,
                    });
                }
                None if self.positions.len() >= SOURCES_MAX => {
                    return Err(AppendError::TooManySources { max: SOURCES_MAX });
                }
                _ => {}
            }
            last_of_list = Some((source, *position));
        }

        Ok(())
    }

    /// Returns a device's index, and adds the device if it is new.
    pub(crate) fn known(&mut self, id: &TwinId) -> Result<TwinIndex, AppendError> {
        if let Some(index) = self.by_id.get(id) {
            return Ok(*index);
        }
        if !self.make_room(1, &[]) {
            return Err(AppendError::TooManyTwins { max: TWINS_MAX });
        }
        Ok(self.add_twin(DeviceState::new(id.clone())))
    }

    /// Returns whether the outbox is full enough for unsent reports to be merged.
    pub(crate) fn is_near_cap(&self) -> bool {
        self.used_bytes * 100 >= self.rules.cap_bytes * COALESCE_FROM_PERCENT
    }

    /// Returns whether outbox usage is at least `percent`, not counting the space that compaction would free.
    pub(super) fn stays_above(&self, percent: u64) -> bool {
        let is_above = |bytes: u64| bytes * 100 >= self.rules.cap_bytes * percent;
        is_above(self.used_bytes) || (is_above(self.held_bytes()) && self.chunks.compactable(true, 1).is_empty())
    }

    /// Bytes counted against the size limit: pending messages, plus messages that have left the outbox but still occupy
    /// rows.
    pub(super) fn held_bytes(&self) -> u64 {
        self.used_bytes + self.chunks.garbage_bytes()
    }

    #[cfg(test)]
    pub(crate) fn rewrite_for_test(&mut self) {
        self.rewrite(true);
    }

    /// Compacts a few rows by rewriting them without the messages that have left the outbox. With `eager`, also
    /// rewrites rows in which this frees little space.
    fn rewrite(&mut self, eager: bool) {
        self.chunks.seal(&mut self.writes);
        for chunk in self.chunks.compactable(eager, REWRITES_MAX) {
            let Some(key) = self.chunks.key(chunk) else { continue };
            let read = || crate::outbox::file::read_row(self.db.as_ref()?, key).ok()?;
            let Some(old) = self.chunks.row(chunk).or_else(read) else { continue };
            let mut row = Vec::new();
            for laid in row::messages(key, &old).map_while(Result::ok) {
                let Ok(header) = row::decode_header(key, &old[laid.header.clone()]) else { continue };
                let message = key + u64::from(laid.place);
                let Some(index) = self.by_id.get(&header.twin).copied() else { continue };
                let lane = &mut self.twins[index as usize].lanes[lane_of(header.class)];
                // A message that is in no send queue has left the outbox, so the new row omits it.
                let Some(pending) = lane.position(message).and_then(|place| lane.get_mut(place)) else { continue };
                pending.at = (row.len() + laid.body.start - laid.all.start) as u32;
                row.extend_from_slice(&old[laid.all]);
            }
            self.chunks.rewritten(chunk, row, &mut self.writes);
            self.wakes.writer = true;
        }
    }
}
