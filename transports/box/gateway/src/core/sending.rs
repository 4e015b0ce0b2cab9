//! Builds batches for the node, and handles their acks.

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;
use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, Seq, Stay};
use twin_core::provenance::Provenance;
use twin_core::refusal::Refusal;
use twin_core::trace::{Span, SpanKind};
use twin_transports::credit::CreditAllowance;
use twin_transports::limits::{
    BATCH_MESSAGES_MAX, BATCHES_IN_FLIGHT_MAX, CREDIT_WINDOW_BYTES_MIN, MESSAGE_CREDIT_BYTES,
};

use crate::core::merging::ReadingsGap;
use crate::core::window::SendWindow;
use crate::core::{CLASSES, GatewayCore, LANES, SessionState, TwinIndex, lane_of};
use crate::limits::{
    ACK_TIME_STEP, BATCH_BYTES_MAX, EAGER_BATCH_SPACING, EAGER_BATCHES, EAGER_BATCHES_MAX, GATHER_MAX,
    WORTHWHILE_MESSAGES,
};
use crate::outbox::chunks::RemovalReason;
use crate::outbox::dictionary::DictionaryLengthNeeded;
use crate::outbox::file::StoredMessageKey;
use crate::outbox::format::{Class, encode_record};
use crate::outbox::queue::OutboxWrite;

/// A message in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InFlightMessage {
    pub(crate) twin: TwinIndex,
    pub(crate) key: u64,
}

/// A batch in flight.
#[derive(Debug)]
pub(crate) struct InFlightBatch {
    pub(super) sent: Vec<InFlightMessage>,
    pub(super) since: Duration,
    /// The flow-control credit that the batch consumed on its stream.
    cost: u64,
}

/// The latency from sending a batch to receiving its ack, in the current session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AckLatency {
    /// The moving average of the ack time.
    pub(crate) usual: Duration,
    /// The shortest ack time: the latency of the link and an idle node.
    pub(crate) quickest: Duration,
}

/// A message to be sent.
#[derive(Clone, Debug)]
pub(crate) struct OutgoingMessage {
    pub(crate) twin: TwinId,
    pub(crate) key: u64,
    pub(crate) stay: Stay,
    pub(crate) first: Seq,
    pub(crate) last: Seq,
    /// The message's location in the outbox file: the key of its row, and its own key.
    pub(crate) filed: StoredMessageKey,
    /// The device's index in the core.
    pub(crate) slot: TwinIndex,
    /// The number of dictionary paths needed to decode the body.
    pub(crate) paths: DictionaryLengthNeeded,
    /// The message's age and origin.
    pub(crate) provenance: Provenance,
    /// The encoded body; `None` if it must be read from disk.
    pub(crate) body: Option<Bytes>,
}

/// A batch to be sent.
#[derive(Debug)]
pub(crate) struct OutgoingBatch {
    pub(crate) batch: u64,
    pub(crate) messages: Vec<OutgoingMessage>,
    /// The batch's tracing span. Enabled if one of the messages is traced, or the batch itself is sampled.
    pub(crate) span: Span,
}

/// Returns a batch's size in bytes, from its credit cost and its number of messages.
fn bulk_bytes(cost: u64, messages: usize) -> u64 {
    cost.saturating_sub(messages as u64 * MESSAGE_CREDIT_BYTES)
}

impl GatewayCore {
    /// Takes the next batch, if one is due: immediately while few batches are in flight, and otherwise once enough
    /// messages are ready. Messages are taken oldest first across devices, and in order within each device.
    pub(crate) fn take_batch(&mut self, class: Class, now: Duration) -> Option<OutgoingBatch> {
        self.session?;
        let lane = lane_of(class);
        let bytes_max = if self.is_windowed(class) { self.window.batch_bytes()? } else { BATCH_BYTES_MAX };
        let in_flight = self.batches[lane].len();
        // Alarms never wait for a batch to fill.
        let waits = class != Class::Alarm && in_flight >= self.eager_batches() && !self.has_enough_for_batch(class);
        if in_flight >= BATCHES_IN_FLIGHT_MAX || waits {
            return None;
        }
        if !self.credit[lane].may_send() {
            // Wait until the node grants more credit. Unsent messages are safe in the outbox.
            if !self.ready[lane].is_empty() {
                self.counters.credit_waits += 1;
                self.uncredited_since[lane].get_or_insert(now);
            }
            return None;
        }
        let mut left = self.credit[lane].left();
        if left >= CREDIT_WINDOW_BYTES_MIN {
            // The credit shortage ends only when the node grants a normal-sized window. A smaller grant just probes
            // whether the node has capacity again.
            self.uncredited_since[lane] = None;
        }
        let batch = self.next_batch[lane];
        let mut messages = Vec::with_capacity(BATCH_MESSAGES_MAX);
        let mut sent = Vec::with_capacity(BATCH_MESSAGES_MAX);
        let mut size_bytes = 0;
        while messages.len() < BATCH_MESSAGES_MAX
            && let Some(Reverse((_, index))) = self.ready[lane].pop()
        {
            self.twin_mut(index).queued[lane] = false;
            while messages.len() < BATCH_MESSAGES_MAX
                && let Some(key) = self.next_key_to_send(index, class, now)
            {
                let rank = self.rank(index, class, key);
                let older_elsewhere = self.ready[lane].peek().is_some_and(|Reverse((other, _))| *other < rank);
                let twin = &mut self.twins[index as usize];
                let next_bytes = twin.lanes[lane].next_unsent().map_or(0, |next| u64::from(next.body_bytes));
                let next_cost = next_bytes + 64 + MESSAGE_CREDIT_BYTES;
                // The first message is always included, so that a message larger than the credit cannot block the
                // stream.
                let too_much = (next_cost > left || size_bytes + next_bytes > bytes_max) && !messages.is_empty();
                if too_much {
                    left = 0;
                }
                if older_elsewhere || too_much {
                    break;
                }
                left = left.saturating_sub(next_cost);
                let Some(pending) = twin.lanes[lane].send_next(batch) else { break };
                size_bytes += next_bytes + 64;
                sent.push(InFlightMessage { twin: index, key });
                let body = if let Some(placeholder) = &pending.placeholder {
                    Some(placeholder.encoded.clone())
                } else {
                    if self.chunks.is_open(pending.chunk) {
                        self.chunks.seal(&mut self.writes);
                    }
                    self.chunks.slice(pending.chunk, pending.at, pending.body_bytes)
                };
                messages.push(OutgoingMessage {
                    twin: twin.id.clone(),
                    key,
                    stay: pending.stay,
                    first: pending.first,
                    last: pending.last,
                    filed: (self.chunks.key(pending.chunk).unwrap_or(0), key),
                    slot: index,
                    paths: if pending.placeholder.is_some() { 0 } else { pending.paths },
                    provenance: if pending.placeholder.is_some() {
                        Provenance::default()
                    } else {
                        self.ages.provenance(pending, now)
                    },
                    body,
                });
            }
            self.refresh(index, now);
            if left == 0 || size_bytes > BATCH_BYTES_MAX - 40 * 1024 {
                break;
            }
        }
        if messages.is_empty() {
            return None;
        }
        self.next_batch[lane] += 1;
        self.batches[lane].insert(batch, InFlightBatch { sent, since: now, cost: 0 });
        self.counters.sent += messages.len() as u64;
        self.counters.batches += 1;

        let traced = self.traced.take(|key| messages.iter().any(|message| message.key == *key));
        let span = if traced.is_empty() {
            Span::start("send", SpanKind::Client, None)
        } else {
            Span::shared("send", SpanKind::Client, &traced)
        };
        Some(OutgoingBatch { batch, messages, span })
    }

    /// Returns true if the send window limits this class. The window applies to state and events on a relayed session,
    /// where they could delay alarms.
    fn is_windowed(&self, class: Class) -> bool {
        class != Class::Alarm && self.session.is_some_and(|session| session.is_carried)
    }

    /// Returns how many batches may be in flight before small batches are held back. Each further batch waits until at
    /// least `WORTHWHILE_MESSAGES` messages are ready.
    fn eager_batches(&self) -> usize {
        match self.acks {
            None => EAGER_BATCHES,
            // Use the shortest ack time, which reflects network latency and not load: an overloaded node must not get
            // more small batches. On a low-latency link, allow only one, since waiting for its ack is cheaper for
            // gateway and node than more small batches.
            Some(acks) if acks.quickest <= GATHER_MAX => 1,
            Some(acks) => {
                let spaced = acks.quickest.as_micros() / EAGER_BATCH_SPACING.as_micros();
                usize::try_from(spaced).unwrap_or(usize::MAX).clamp(EAGER_BATCHES, EAGER_BATCHES_MAX)
            }
        }
    }

    /// Removes the batch's messages starting at index `from`, for example because they do not fit in the frame. They
    /// are sent in a later batch.
    pub(crate) fn take_back(&mut self, class: Class, batch: u64, from: usize, now: Duration) {
        let Some(in_flight) = self.batches[lane_of(class)].get_mut(&batch) else { return };
        let back = in_flight.sent.split_off(from.min(in_flight.sent.len()));
        if in_flight.sent.is_empty() {
            // The batch is not sent at all, so its number is reused.
            self.batches[lane_of(class)].remove(&batch);
            self.next_batch[lane_of(class)] = batch;
        }
        for message in back {
            let lane = &mut self.twins[message.twin as usize].lanes[lane_of(class)];
            if let Some(index) = lane.position_refused(message.key, batch) {
                lane.rewind(index);
            }
            self.refresh(message.twin, now);
        }
    }

    fn has_enough_for_batch(&self, class: Class) -> bool {
        let mut messages = 0;
        // Each ready device normally has at least one unsent message, so checking `WORTHWHILE_MESSAGES` devices
        // suffices.
        for Reverse((_, index)) in self.ready[lane_of(class)].iter().take(WORTHWHILE_MESSAGES) {
            messages += self.twins[*index as usize].lanes[lane_of(class)].unsent();
            if messages >= WORTHWHILE_MESSAGES {
                return true;
            }
        }
        false
    }

    /// Handles a batch's ack. Messages that are not refused have been committed and leave the outbox. Sending alone
    /// never removes a message.
    pub(crate) fn batch_acked(&mut self, class: Class, batch: u64, refused: Vec<(u32, Refusal)>, now: Duration) {
        let Some(InFlightBatch { sent, since, cost }) = self.batches[lane_of(class)].remove(&batch) else { return };
        self.credit[lane_of(class)].answered(cost);

        let took = now.saturating_sub(since);
        self.record_ack_time(took);
        if self.is_windowed(class) {
            let bytes = bulk_bytes(cost, sent.len());
            let quickest = self.acks.map_or(took, |acks| acks.quickest);
            self.window.acked(bytes, since, quickest, now);
            // State and events share the window, so this batch may have blocked either stream.
            (self.wakes.state, self.wakes.event) = (true, true);
        }

        let mut refused = refused.into_iter().peekable();
        let mut touched: Vec<TwinIndex> = Vec::new();
        let mut refusals = Vec::new();
        for (place, message) in sent.into_iter().enumerate() {
            if touched.last() != Some(&message.twin) {
                touched.push(message.twin);
            }
            match refused.next_if(|(index, _)| *index as usize == place) {
                Some((_, refusal)) => refusals.push((message, refusal)),
                None => self.accepted(message, class),
            }
        }

        for (message, refusal) in refusals {
            self.refused(message, class, batch, refusal, now);
        }

        touched.sort_unstable();
        touched.dedup();
        for index in touched {
            self.twin_mut(index).notify_settled();
            self.refresh(index, now);
        }
        self.wakes.of(class);
    }

    /// Charges a sent batch to its stream's credit and to the send window.
    pub(crate) fn charged(&mut self, class: Class, batch: u64, cost: u64) {
        let Some(in_flight) = self.batches[lane_of(class)].get_mut(&batch) else { return };
        in_flight.cost = cost;
        let bytes = bulk_bytes(cost, in_flight.sent.len());
        if self.is_windowed(class) {
            self.window.sent(bytes);
        }
        self.credit[lane_of(class)].send(cost);
    }

    /// Handles a credit grant. `total` is the cumulative credit granted for the class's stream.
    pub(crate) fn credited(&mut self, class: Class, total: u64) {
        if self.credit[lane_of(class)].raise(total) {
            self.wakes.of(class);
        }
    }

    /// Records a round-trip sample. Only the minimum is kept, because load on either side inflates samples.
    pub(crate) fn record_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = self.round_trip.min(round_trip);
    }

    /// Adds an ack latency sample to the moving average, with a weight of 1/4. Samples are capped at about twice the
    /// average, because a node delays a few acks while it writes a checkpoint.
    fn record_ack_time(&mut self, took: Duration) {
        self.acks = Some(match self.acks {
            Some(AckLatency { usual, quickest }) => AckLatency {
                usual: (3 * usual + took.min(2 * usual + ACK_TIME_STEP)) / 4,
                quickest: quickest.min(took),
            },
            None => AckLatency { usual: took, quickest: took },
        });
    }

    fn accepted(&mut self, message: InFlightMessage, class: Class) {
        self.confirm_registered(message.twin);
        let twin = &mut self.twins[message.twin as usize];
        twin.stays.taken();
        twin.end_wait_on_accept();
        let lane = &mut twin.lanes[lane_of(class)];
        let Some(gone) = lane.position(message.key).and_then(|index| lane.remove(index)) else { return };
        let known = twin.attachment_write <= self.writes.durable();
        self.counters.acked += u64::from(gone.key != 0);
        self.forget(&gone, if known { RemovalReason::Acked } else { RemovalReason::AckedUnknown });
        self.raise_fence(message.twin, gone.stay);
    }

    /// Handles the removal of a message of the `Stay` `gone`. If it was the last message of an older `Stay` or boot,
    /// marks that `Stay` or boot as settled in the device's row, and holds back newer messages until the row is durable
    /// (see [`crate::core::twin::DeviceState::fence`]). The mark is needed because the old messages stay in the file as
    /// long as their rows hold other devices' messages.
    pub(crate) fn raise_fence(&mut self, index: TwinIndex, gone: Stay) {
        let boot = self.boot;
        let twin = self.twin_mut(index);
        let older_boot_done = gone.boot < boot && twin.oldest_boot() != Some(gone.boot);
        let older_stay_done = gone.counter != 0 && twin.stays.current() != Some(gone) && twin.has_drained(gone);
        let changed = match (older_boot_done, older_stay_done) {
            (true, _) => twin.mark_settled(Stay { boot: gone.boot, counter: u32::MAX }, gone.boot),
            (false, true) => twin.mark_settled(gone, Boot::new(0)),
            (false, false) => return,
        };
        if changed {
            let write = OutboxWrite::Twin { id: twin.id.clone(), row: encode_record(&twin.row()) };
            let number = self.writes.push_lazy(write);
            self.twin_mut(index).fence = number;
            self.wakes.writer = true;
        }
    }

    /// Handles a new session. Returns `false`, and ignores the session, if its leader is older than one already seen.
    pub(crate) fn connected(&mut self, session: SessionState, now: Duration) -> bool {
        if session.owner < self.owner {
            self.counters.stale_owner_frames += 1;
            return false;
        }

        self.session = Some(session);
        self.acks = None;
        self.round_trip = Duration::MAX;
        self.window = SendWindow::default();
        self.uncredited_since = [None; LANES];

        // Batch numbers restart on new streams, and no batch of the old streams is in flight.
        self.next_batch = [1; LANES];
        let first = |class| match class {
            Class::State => session.credit.state,
            Class::Event => session.credit.telemetry,
            Class::Alarm => session.credit.alarms,
        };
        for class in CLASSES {
            self.credit[lane_of(class)] = CreditAllowance::new(first(class));
        }

        self.monitored.values_mut().for_each(|gap| *gap = ReadingsGap::None);
        self.session_refusal = None;
        self.session_failure = None;
        self.owner = session.owner;
        self.counters.sessions += 1;

        for index in 0..self.twins.len() as TwinIndex {
            self.twin_mut(index).stays.reconnected(now);
            self.defer_if_idle(index);
            self.refresh(index, now);
        }

        self.wakes.control = true;
        self.wakes.state = true;
        self.wakes.event = true;
        self.wakes.alarm = true;
        true
    }

    /// Handles the end of a session. The next session resends everything from the first unacknowledged message.
    pub(crate) fn disconnected(&mut self) {
        self.session = None;
        // Rows whose write was delayed in the hope of an ack must be written now.
        self.writes.urge();
        self.wakes.writer = true;

        for class in CLASSES {
            self.ready[lane_of(class)].clear();
            self.batches[lane_of(class)].clear();
        }
        self.attach_queue.clear();
        self.deferred = super::DeferredAttaches::default();
        self.attaches.clear();
        self.received.clear();
        self.call_results.clear();

        for twin in &mut self.twins {
            twin.queued = [false; LANES];
            twin.attach_queued = false;
            twin.desired.confirming = false;
            // Clear the retry delay: it came from the old session's node, and the next node may have capacity.
            twin.not_before = [Duration::ZERO; LANES];
            twin.stays.disconnected();
            for lane in &mut twin.lanes {
                lane.rewind(0);
            }
        }
    }

    /// Treats the message at index `place` of the batch as refused, because it cannot be sent. The messages after it
    /// are sent in a later batch.
    pub(crate) fn cannot_send(
        &mut self,
        class: Class,
        batch: u64,
        place: usize,
        key: u64,
        refusal: Refusal,
        now: Duration,
    ) {
        let Some(twin) =
            self.batches[lane_of(class)].get(&batch).and_then(|batch| batch.sent.get(place)).map(|sent| sent.twin)
        else {
            return;
        };
        self.refused(InFlightMessage { twin, key }, class, batch, refusal, now);
        self.take_back(class, batch, place, now);
        self.refresh(twin, now);
    }
}
