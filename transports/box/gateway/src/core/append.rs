//! Appends the application's messages: numbers them, indexes them in memory, and queues them for writing. This takes a
//! few microseconds. The fsync happens later in a group commit, or not at all if the node's ack arrives first.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use twin_core::ids::TwinId;
use twin_core::numbers::{Seq, Stay};
use twin_core::trace::{Span, SpanKind};

use crate::core::admission::AppendError;
use crate::core::twin::DeviceState;
use crate::core::{GatewayCore, TwinIndex, lane_of};
use crate::limits::{FLASH_GATHER_MAX, MESSAGE_OVERHEAD_BYTES, NEAR_ACK_MAX, PATIENCE_MIN};
use crate::outbox::body::{Body, encode_body};
use crate::outbox::chunks::ChunkIndex;
use crate::outbox::dictionary::{DictionaryLengthNeeded, PathDictionary};
use crate::outbox::format::{Class, Measurement};
use crate::outbox::lane::PendingMessage;
use crate::outbox::queue::{DurabilityPromise, OutboxWrite};
use crate::outbox::row;

/// Validated and encoded messages that have no sequence numbers yet.
#[derive(Debug, Default)]
pub(crate) struct MessageDrafts {
    /// The encoded bodies of the drafts, concatenated.
    pub(crate) bodies: Vec<u8>,
    pub(crate) items: Vec<MessageDraft>,
    /// Whether the messages are replayed dead letters. A replay does not prove that the device is reachable, so it
    /// causes no takeover.
    pub(crate) replayed: bool,
}

/// A message that is encoded, but has no `Stay` or sequence number yet.
#[derive(Debug)]
pub(crate) struct MessageDraft {
    pub(crate) twin: TwinId,
    pub(crate) class: Class,
    /// End offset of the body in `MessageDrafts::bodies`.
    pub(crate) end: usize,
    /// The minimum length that the path dictionary must have to decode the body.
    pub(crate) paths: DictionaryLengthNeeded,
    pub(crate) source: Option<(Arc<str>, u64)>,
    /// The message's origin and the measurement time supplied by the application. The uptime is set on append, except
    /// for a replayed message, which keeps its original uptime.
    pub(crate) measurement: Measurement,
    /// The device's index, looked up before admission; `None` for a new device.
    index: Option<TwinIndex>,
}

impl MessageDraft {
    /// The index of the draft's device; `None` for a new device.
    pub(crate) fn index(&self) -> Option<TwinIndex> {
        self.index
    }
}

impl MessageDrafts {
    /// Creates an empty list with room for `drafts` small messages.
    pub(crate) fn with_capacity(drafts: usize) -> Self {
        Self { bodies: Vec::with_capacity(drafts * 384), items: Vec::with_capacity(drafts), replayed: false }
    }

    /// Builds drafts that hold a single message.
    pub(crate) fn one(twin: TwinId, body: &Body, dictionary: &RwLock<PathDictionary>) -> Self {
        let mut drafts = Self::with_capacity(1);
        drafts.add(twin, body, dictionary);
        drafts
    }

    /// Encodes and appends a message.
    pub(crate) fn add(&mut self, twin: TwinId, body: &Body, dictionary: &RwLock<PathDictionary>) {
        let paths = encode_body(body, &mut dictionary.write(), &mut self.bodies);
        self.push(twin, body.class(), paths, None);
    }

    /// Adds a draft for the body that was just appended to `bodies`.
    pub(crate) fn push(
        &mut self,
        twin: TwinId,
        class: Class,
        paths: DictionaryLengthNeeded,
        source: Option<(Arc<str>, u64)>,
    ) {
        let measurement = Measurement::default();
        self.items.push(MessageDraft { twin, class, end: self.bodies.len(), paths, source, measurement, index: None });
    }

    /// Sets the time and the origin of the last message.
    pub(crate) fn set_measurement(&mut self, measurement: Measurement) {
        if let Some(last) = self.items.last_mut() {
            last.measurement = measurement;
        }
    }

    /// Returns whether all drafts are alarms, which may use the reserved share of the outbox's size limit.
    pub(crate) fn are_alarms(&self) -> bool {
        self.items.iter().all(|draft| draft.class == Class::Alarm)
    }

    /// An upper estimate of the bytes that the drafts will count against the outbox's size limit.
    pub(crate) fn weight(&self) -> u64 {
        let headers = self.items.iter().map(|draft| draft.twin.as_str().len() as u64 + 48 + MESSAGE_OVERHEAD_BYTES);
        self.bodies.len() as u64 + headers.sum::<u64>()
    }
}

/// The twin, class, `Stay` and sequence number assigned to a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageStamp {
    pub(crate) twin: TwinIndex,
    /// See [`DeviceState::generation`].
    pub(crate) generation: u32,
    pub(crate) class: Class,
    pub(crate) stay: Stay,
    pub(crate) number: Seq,
}

/// Messages that the outbox accepted.
#[derive(Debug, Default)]
pub(crate) struct AppendedMessages {
    pub(crate) stamped: Vec<MessageStamp>,
    /// Promises that resolve once the messages are durable.
    pub(crate) promises: DurabilityPromises,
}

/// The durability promises of the rows that hold the messages. Usually one row holds all of them.
#[derive(Debug, Default)]
pub(crate) struct DurabilityPromises {
    last: Option<Arc<DurabilityPromise>>,
    others: Vec<Arc<DurabilityPromise>>,
}

impl DurabilityPromises {
    fn push(&mut self, promise: Arc<DurabilityPromise>) {
        self.others.extend(self.last.replace(promise));
    }

    #[cfg(test)]
    pub(crate) fn are_fulfilled(&self) -> bool {
        self.others.iter().chain(&self.last).all(|promise| promise.is_fulfilled())
    }

    /// Waits until all rows are durable.
    pub(crate) async fn wait(&self) -> Result<(), Arc<str>> {
        for promise in self.others.iter().chain(&self.last) {
            promise.wait().await?;
        }
        Ok(())
    }
}

impl GatewayCore {
    /// Appends all messages or none. On error, returns the drafts to the caller.
    pub(crate) fn append(
        &mut self,
        mut drafts: MessageDrafts,
        now: Duration,
    ) -> Result<AppendedMessages, (AppendError, MessageDrafts)> {
        self.find_devices(&mut drafts);
        if let Err(error) = self.admit(&drafts, now) {
            self.heard(&drafts, now);
            return Err((error, drafts));
        }

        self.traced.insert(Span::current().child("wait in outbox", SpanKind::Internal), || self.next_key);
        self.queue_new_paths();
        let write_delay = self.write_delay();
        self.chunks.expect(drafts.bodies.len() + drafts.items.len() * 64, now + write_delay);

        let mut appended =
            AppendedMessages { stamped: Vec::with_capacity(drafts.items.len()), ..AppendedMessages::default() };
        let mut last_chunk = None;
        let mut all_sent = true;
        let mut begin = 0;
        let uptime_ms = self.ages.uptime_ms(now);
        let mut merged = Vec::new();
        for mut draft in drafts.items {
            let index = match draft.index.or_else(|| self.by_id.get(&draft.twin).copied()) {
                Some(index) => index,
                None => self.add_twin(DeviceState::new(draft.twin.clone())),
            };

            if !drafts.replayed {
                self.twins[index as usize].stays.heard(now);
                let detail = &mut draft.measurement.detail;
                detail.given = detail.given.and_then(|given| self.ages.checked(given, uptime_ms));
                draft.measurement.uptime_ms = uptime_ms;
            }

            let body = &drafts.bodies[begin..draft.end];
            begin = draft.end;
            let coalesced = self.counters.coalesced;
            let (stamped, chunk) = self.append_one(index, draft, body, now);
            if self.counters.coalesced > coalesced {
                merged.push(index);
            }

            appended.stamped.push(stamped);
            if last_chunk.replace(chunk) != Some(chunk) {
                self.chunks.promise(chunk).into_iter().for_each(|promise| appended.promises.push(promise));
            }
            all_sent &= self.twins[index as usize].queued[lane_of(stamped.class)];
        }

        if !all_sent && self.flash.scarcity() > 0.0 {
            self.writes.hasten(now + write_delay.min(FLASH_GATHER_MAX));
        } else if write_delay.is_zero() || !all_sent {
            self.writes.urge();
        }
        self.wakes.writer = true;

        self.announce_gaps(merged, now);
        self.charge_refused(&appended.stamped, now);
        Ok(appended)
    }

    /// Looks up the index of each draft's device.
    pub(super) fn find_devices(&self, drafts: &mut MessageDrafts) {
        for draft in &mut drafts.items {
            draft.index = self.by_id.get(&draft.twin).copied();
        }
    }

    /// Returns how long a new row may wait for the node's ack before it is written; see [`crate::outbox::queue`].
    ///
    /// Normally zero without a session, or on a high-latency link, where writing to disk is faster than an ack. A
    /// nearby node that acks slowly is busy, so the delay grows with the ack time, up to `patience_max`: writing the
    /// rows would only wear the flash and use resources that the acks need. A low flash budget lengthens the delay.
    pub(crate) fn write_delay(&self) -> Duration {
        self.extend_for_flash_budget(self.base_write_delay())
    }

    fn base_write_delay(&self) -> Duration {
        if self.session.is_none() || !self.rules.send_before_durable {
            return Duration::ZERO;
        }
        match self.acks {
            // Wait four times the average ack time: about half of all acks take longer than the average, and a message
            // may first wait for the previous batch.
            Some(acks) if acks.quickest.min(self.round_trip) <= NEAR_ACK_MAX => {
                (4 * acks.usual).max(PATIENCE_MIN).min(self.rules.patience_max)
            }
            _ => Duration::ZERO,
        }
    }

    /// Records that the devices of `drafts` are reachable, although the outbox did not accept the messages. This
    /// prevents a deadlock: the outbox may be full of a device's messages that wait for a takeover, and the takeover
    /// needs a recent message from the device.
    pub(super) fn heard(&mut self, drafts: &MessageDrafts, now: Duration) {
        if drafts.replayed {
            return;
        }
        for index in drafts.items.iter().filter_map(|draft| draft.index) {
            self.twin_mut(index).stays.heard(now);
            self.refresh(index, now);
        }
    }

    fn append_one(
        &mut self,
        index: TwinIndex,
        draft: MessageDraft,
        body: &[u8],
        now: Duration,
    ) -> (MessageStamp, ChunkIndex) {
        let MessageDraft { class, paths, source, mut measurement, .. } = draft;
        let boot = self.boot;
        let twin = &mut self.twins[index as usize];
        let (stay, number) = match class {
            Class::State => {
                twin.serving = true;
                twin.stays.stamp(boot)
            }
            Class::Alarm => {
                twin.serving = true;
                twin.stays.stamp_alarm(boot)
            }
            Class::Event => {
                twin.last_event = twin.last_event.next();
                (Stay { boot, counter: 0 }, twin.last_event)
            }
        };

        let mut merged = None;
        if class == Class::State && self.merges_reports_of(index) {
            merged = self.coalesced(index, (stay, number), measurement.detail.origin, body);
            measurement.detail.is_merged |= merged.is_some();
        }
        let (first, body, paths) =
            merged.as_ref().map_or((number, body, paths), |merged| (merged.first, &*merged.body, merged.paths));

        let key = self.next_key;
        self.next_key += 1;
        self.ages.insert(key, measurement.detail);
        let stamp = row::StoredStamp {
            twin: &self.twins[index as usize].id,
            stay,
            first,
            last: number,
            class,
            paths,
            measurement,
        };
        let laid = self.chunks.push(key, &stamp, body, &mut self.writes);

        // A merged message is never sent before it is durable. Otherwise a crash would restore the messages that it
        // replaced, and the same sequence numbers would be sent again with different content.
        let overlaps = self.rules.send_before_durable && merged.is_none();
        let mut hold = if overlaps { 0 } else { laid.write };
        if let Some((source, position)) = source {
            // Store the position in the same commit as the message, and do not send the message before that commit.
            // Otherwise a crash could lose both, the source would repeat the report, and it would take effect twice.
            self.positions.insert(Arc::clone(&source), position);
            hold = self.writes.push(OutboxWrite::Position { source, position });
        }

        let pending = PendingMessage {
            key,
            chunk: laid.chunk,
            at: laid.at,
            body_bytes: body.len() as u32,
            row_bytes: laid.row_bytes,
            paths,
            stay,
            first,
            last: number,
            uptime_ms: measurement.uptime_ms,
            batch: 0,
            sent: false,
            hold,
            appended_ms: now.as_millis() as u64,
            placeholder: None,
        };

        self.used_bytes += pending.weight();
        self.messages += 1;
        self.counters.appended += 1;
        self.twins[index as usize].lanes[lane_of(class)].push(pending);
        self.refresh(index, now);
        if class == Class::Alarm {
            self.expedite(index);
        }

        let generation = self.twins[index as usize].generation;
        (MessageStamp { twin: index, generation, class, stay, number }, laid.chunk)
    }
}
