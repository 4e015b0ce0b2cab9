//! The gateway's state machine: plain data behind one lock. The caller passes in the time, and other tasks do the
//! network I/O and the disk writes.
//!
//! - [`admission`] checks whether the outbox can accept a message, and [`append`] adds it.
//! - [`attaching`] attaches and detaches devices, and [`sending`] builds batches and handles their acks.
//! - [`refusals`] handles refused messages, and [`dead_letters`] lists, replays and discards them.
//! - [`desired`] holds the copy of each device's `desired`.
//! - [`twin`] is one device's state, [`ready`] decides its next action, and [`waits`] explains its delays.
//! - [`unwritten`] admits messages while the outbox cannot be written, and [`merging`] merges reports to save space.
//! - [`window`] limits the data queued ahead of an alarm.
//! - [`ages`] and [`boots`] compute the messages' timestamps and ages.
//! - [`unregistered`] enforces the budget for devices that the node has refused, and [`takeover`] keeps a takeover from
//!   reverting a twin to older values.

pub(crate) mod admission;
pub(crate) mod ages;
pub(crate) mod append;
pub(crate) mod attaching;
mod boots;
pub(crate) mod calls;
pub(crate) mod counters;
pub(crate) mod dead_letters;
mod deferred;
pub(crate) mod desired;
pub(crate) mod merging;
pub(crate) mod ready;
pub(crate) mod refusals;
pub(crate) mod report_status;
pub(crate) mod sending;
pub(crate) mod stranded;
pub(crate) mod takeover;
#[cfg(test)]
mod tests;
pub(crate) mod twin;
pub(crate) mod unregistered;
pub(crate) mod unwritten;
pub(crate) mod waits;
pub(crate) mod window;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;
use parking_lot::RwLock;
use twin_core::clock::Clock;
use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, OutboxId, OwnerOrder, Seq, Stay};
use twin_core::refusal::Refusal;
use twin_core::trace::PendingSpans;
use twin_transports::credit::CreditAllowance;
use twin_transports::frames::device::CallResult;
use twin_transports::frames::session::FirstCredit;

use crate::core::ages::MessageAges;
use crate::core::counters::Counters;
use crate::core::dead_letters::ROLLED_BACK;
use crate::core::deferred::DeferredAttaches;
use crate::core::merging::ReadingsGap;
use crate::core::refusals::placeholder;
use crate::core::sending::{AckLatency, InFlightBatch};
use crate::core::twin::DeviceState;
use crate::core::unregistered::RefusedDevices;
use crate::core::window::SendWindow;
use crate::health::GatewayHealth;
use crate::outbox::chunks::{OutboxChunks, RemovalReason, lost_code};
use crate::outbox::database::OutboxDatabase;
use crate::outbox::dead_letters::DeadLetters;
use crate::outbox::dictionary::PathDictionary;
use crate::outbox::file::OpenedOutbox;
use crate::outbox::flash::FlashWriteBudget;
use crate::outbox::format::{Class, FlashRow, Measurement, OutboxMeta, encode_record};
use crate::outbox::lane::PendingMessage;
use crate::outbox::load::OpenedChunk;
use crate::outbox::queue::{CommitExtent, OutboxWrite, OutboxWriteBatch, WriteQueue};
use crate::outbox::space::OutboxDiskSpace;
use crate::shared::PendingWakeups;

/// Index of a device in `GatewayCore::twins`. Valid only within one run of the gateway.
pub(crate) type TwinIndex = u32;

/// The settings that the core takes from the options.
#[derive(Clone, Debug)]
pub(crate) struct CoreSettings {
    pub(crate) cap_bytes: u64,
    pub(crate) coalesce: bool,
    pub(crate) send_before_durable: bool,
    pub(crate) patience_max: Duration,
    pub(crate) flash_bytes_per_day: Option<u64>,
}

/// An open session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionState {
    pub(crate) number: u64,
    pub(crate) owner: OwnerOrder,
    /// The initial flow-control credit of the session's streams.
    pub(crate) credit: FirstCredit,
    /// Whether the session is relayed by another gateway.
    pub(crate) is_carried: bool,
}

/// An attach request in flight.
struct PendingAttach {
    since: Duration,
    stays: Vec<(TwinIndex, Stay)>,
}

/// The gateway's whole state, as plain data.
pub(crate) struct GatewayCore {
    pub(crate) rules: CoreSettings,
    pub(crate) outbox: OutboxId,
    pub(crate) boot: Boot,
    pub(crate) twins: Vec<DeviceState>,
    /// Device indices by id. A fast hash is safe here: the ids come from the application in this process, and there are
    /// at most [`TWINS_MAX`](crate::limits::TWINS_MAX) of them, so hash flooding is no threat.
    pub(crate) by_id: HashMap<TwinId, TwinIndex, RandomState>,
    /// The free slots in `twins`, left by forgotten devices, oldest first.
    vacant: VecDeque<TwinIndex>,
    refused: RefusedDevices,
    /// The path dictionary. Lock order: acquire it after the core's lock, never before.
    pub(crate) dictionary: Arc<RwLock<PathDictionary>>,
    /// The number of dictionary paths that are written or queued for writing.
    paths_queued: usize,
    pub(crate) chunks: OutboxChunks,
    pub(crate) writes: WriteQueue,
    pub(crate) space: Arc<OutboxDiskSpace>,
    pub(crate) flash: FlashWriteBudget,
    /// Whether the last admission check found the disk full or the flash budget exhausted; see [`unwritten`].
    unwritten: bool,
    pub(crate) wakes: PendingWakeups,
    pub(crate) counters: Counters,
    pub(crate) dead: DeadLetters,
    pub(crate) positions: HashMap<Arc<str>, u64>,
    pub(crate) session: Option<SessionState>,
    /// When the last session ended.
    pub(crate) left_at: Option<Duration>,
    /// The highest owner order (site epoch, lineage and Raft term) seen. Sessions and frames with a lower order come
    /// from a stale leader, and are refused.
    pub(crate) owner: OwnerOrder,
    /// The code and message of the last session refusal, for the status.
    pub(crate) session_refusal: Option<(String, String)>,
    /// The code and message of the node's last notice in this run.
    pub(crate) notice: Option<(String, String)>,
    /// Why the last session or connection attempt ended, for the status.
    pub(crate) session_failure: Option<String>,
    pub(crate) closing: bool,

    next_key: u64,
    /// The tracing spans of messages that are not sent yet, by message key.
    traced: PendingSpans<u64>,
    used_bytes: u64,
    messages: u64,
    /// For each class, the devices that have a message ready to send, oldest message first.
    ready: [BinaryHeap<Reverse<(u64, TwinIndex)>>; LANES],
    /// The devices whose next message or attach is held until a disk write is durable.
    held: Vec<TwinIndex>,
    /// Devices to re-evaluate, each with its due time.
    timers: BinaryHeap<Reverse<(Duration, TwinIndex)>>,
    attach_queue: VecDeque<TwinIndex>,
    pub(crate) deferred: DeferredAttaches,
    detach_queue: VecDeque<(TwinId, Stay)>,
    attaches: HashMap<u64, PendingAttach>,
    next_request: u64,
    batches: [HashMap<u64, InFlightBatch>; LANES],
    next_batch: [u64; LANES],
    credit: [CreditAllowance; LANES],
    /// For each class, the time since which the node has granted too little credit for a normal batch.
    uncredited_since: [Option<Duration>; LANES],
    /// The send window of a session that goes through another gateway.
    window: SendWindow,
    /// The ack latency; `None` until the session's first ack.
    acks: Option<AckLatency>,
    /// The shortest round-trip time measured in this session.
    round_trip: Duration,
    changed: VecDeque<TwinIndex>,
    received: VecDeque<TwinIndex>,
    pub(crate) call_results: VecDeque<CallResult>,
    heartbeats: u64,
    pub(crate) ages: MessageAges,
    /// The monitored devices, whose reports are merged only as a last resort.
    monitored: HashMap<TwinId, ReadingsGap, RandomState>,
    /// The number of devices with delayed messages, as of the last log message about such delays.
    waits_logged: usize,
    /// Health data about the machine, supplied by the application.
    pub(crate) health: GatewayHealth,
    random: u64,
    /// The database, for reading message bodies that are not in memory. Cleared when the writer exits, so that the file
    /// is closed even if receipts still exist.
    pub(crate) db: Option<Arc<OutboxDatabase>>,
}

/// All classes, in the order in which they are sent.
pub(crate) const CLASSES: [Class; LANES] = [Class::Alarm, Class::State, Class::Event];

/// The number of message classes. Each class has a lane (send queue) per device, and its own stream.
pub(crate) const LANES: usize = 3;

/// Returns a class's index in per-class arrays.
pub(crate) const fn lane_of(class: Class) -> usize {
    match class {
        Class::State => 0,
        Class::Event => 1,
        Class::Alarm => 2,
    }
}

impl GatewayCore {
    /// Builds the core from an opened outbox file.
    pub(crate) fn new(opened: OpenedOutbox, rules: CoreSettings, random: u64, clock: &dyn Clock) -> Self {
        let mut core = Self {
            flash: FlashWriteBudget::load(rules.flash_bytes_per_day, opened.content.flash_left_bytes),
            unwritten: false,
            rules,
            outbox: opened.outbox,
            boot: opened.boot,
            twins: Vec::new(),
            by_id: HashMap::default(),
            vacant: VecDeque::new(),
            refused: RefusedDevices::default(),
            paths_queued: opened.content.dictionary.paths().len(),
            dictionary: Arc::new(RwLock::new(opened.content.dictionary)),
            chunks: OutboxChunks::default(),
            writes: WriteQueue::default(),
            space: opened.space,
            wakes: PendingWakeups::default(),
            counters: Counters::default(),
            dead: opened.content.dead,
            positions: opened
                .content
                .positions
                .into_iter()
                .map(|(source, position)| (source.into(), position))
                .collect(),
            session: None,
            left_at: None,
            owner: OwnerOrder::default(),
            session_refusal: None,
            notice: None,
            session_failure: None,
            closing: false,
            next_key: 1,
            traced: PendingSpans::new(),
            used_bytes: 0,
            messages: 0,
            ready: Default::default(),
            held: Vec::new(),
            timers: BinaryHeap::new(),
            attach_queue: VecDeque::new(),
            deferred: DeferredAttaches::default(),
            detach_queue: VecDeque::new(),
            attaches: HashMap::new(),
            next_request: 1,
            batches: Default::default(),
            next_batch: [1; LANES],
            credit: Default::default(),
            uncredited_since: [None; LANES],
            window: SendWindow::default(),
            acks: None,
            round_trip: Duration::MAX,
            changed: VecDeque::new(),
            received: VecDeque::new(),
            call_results: VecDeque::new(),
            heartbeats: 0,
            ages: MessageAges::load(opened.content.boots),
            monitored: HashMap::default(),
            waits_logged: 0,
            health: GatewayHealth::default(),
            random,
            db: Some(Arc::new(opened.db)),
        };

        for (id, row) in opened.content.twins {
            core.add_twin(DeviceState::load(id, &row));
        }
        for chunk in opened.content.chunks {
            core.load(chunk);
        }

        core.ages.start(core.boot, core.dead.earliest_run(), clock);
        core
    }

    /// Loads a chunk (a row of messages) from the file. Skips messages that are recorded as settled in the chunk's note
    /// or in their device's row. If a loaded message covers the sequence numbers of earlier messages, drops the earlier
    /// messages, since they were merged into it.
    fn load(&mut self, opened: OpenedChunk) {
        let OpenedChunk { key: chunk_key, row_bytes, note, messages } = opened;
        let chunk = self.chunks.load(chunk_key, row_bytes, note.clone());
        self.next_key = self.next_key.max(chunk_key + 1);

        for (laid, header) in messages {
            let key = chunk_key + u64::from(laid.place);
            self.next_key = self.next_key.max(key + 1);
            let index = match self.by_id.get(&header.twin) {
                Some(index) => *index,
                None => self.add_twin(DeviceState::new(header.twin)),
            };
            let gone = note.as_ref().is_some_and(|note| note.gone.contains(&laid.place));
            if gone || self.twins[index as usize].is_settled(header.class, header.stay) {
                continue;
            }

            let message = PendingMessage {
                key,
                chunk,
                at: laid.body.start as u32,
                body_bytes: laid.body.len() as u32,
                row_bytes: laid.all.len() as u32,
                paths: header.paths,
                stay: header.stay,
                first: header.first,
                last: Seq::new(header.first.get() + header.more),
                uptime_ms: header.uptime_ms,
                batch: 0,
                // The message may have been sent before the restart.
                sent: true,
                hold: 0,
                appended_ms: 0,
                placeholder: lost_code(note.as_ref(), laid.place).map(|code| placeholder(header.class, &code)),
            };

            self.ages.load_message(
                key,
                header.stay.boot,
                Measurement { uptime_ms: header.uptime_ms, detail: header.detail },
            );
            self.chunks.load_message(chunk, laid.place, message.row_bytes);
            self.used_bytes += message.weight();
            self.messages += 1;

            let lane = lane_of(header.class);
            while let Some(covered) = self.twins[index as usize].lanes[lane].pop_covered(header.stay, header.first) {
                self.forget(&covered, RemovalReason::Merged);
            }
            self.twins[index as usize].lanes[lane].push(message);
        }

        self.chunks.loaded(chunk, &mut self.writes);
    }

    fn add_twin(&mut self, mut twin: DeviceState) -> TwinIndex {
        let index = self.vacant.pop_front().unwrap_or(self.twins.len() as TwinIndex);
        self.by_id.insert(twin.id.clone(), index);
        match self.twins.get_mut(index as usize) {
            Some(forgotten) => {
                twin.generation = forgotten.generation.wrapping_add(1);
                *forgotten = twin;
            }
            None => self.twins.push(twin),
        }
        index
    }

    pub(crate) fn twin(&self, id: &TwinId) -> Option<&DeviceState> {
        self.by_id.get(id).map(|index| &self.twins[*index as usize])
    }

    pub(crate) fn twin_mut(&mut self, index: TwinIndex) -> &mut DeviceState {
        &mut self.twins[index as usize]
    }

    /// Returns whether the outbox holds an alarm.
    pub(crate) fn holds_alarm(&self) -> bool {
        self.twins.iter().any(|twin| twin.front_stay(Class::Alarm).is_some())
    }

    /// The number of messages in the outbox.
    pub(crate) fn messages(&self) -> u64 {
        self.messages
    }

    /// Bytes that the messages in the outbox count against its size limit.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// Accounts for a message that has left its lane (send queue): frees its bytes, and deletes its row if the row has
    /// no pending message left.
    fn forget(&mut self, gone: &PendingMessage, left: RemovalReason) {
        if gone.key == 0 {
            return;
        }
        self.used_bytes -= gone.weight();
        self.messages -= 1;
        self.ages.remove(gone.key);
        self.chunks.done(gone.chunk, gone.key, gone.row_bytes, left, &mut self.writes);
        self.wakes.writer = true;
        self.wakes.room = true;
    }

    /// Returns whether any lazy writes (writes without a deadline) are pending.
    pub(crate) fn has_lazy_writes(&self) -> bool {
        self.writes.has_lazy() || self.chunks.is_stale() || self.ages.is_offset_unsaved()
    }

    /// Takes the writes for the writer's next commit. If `notes` is set, also includes the non-urgent chunk notes,
    /// which record which of a chunk's messages are settled.
    pub(crate) fn take_writes(&mut self, extent: CommitExtent, notes: bool) -> OutboxWriteBatch {
        let upto = self.writes.upto(extent);
        // A queued row still accepts messages while it is open, so seal the row only if this commit includes it.
        if self.chunks.open_write().is_some_and(|write| write <= upto) {
            self.chunks.seal(&mut self.writes);
        }
        let mut writes = self.writes.take(upto);
        writes.extend(self.chunks.notes(notes, upto));
        // **Invariant:** the record of a machine boot is written no later than that boot's first message.
        if (!writes.is_empty() || (notes && self.ages.is_offset_unsaved()))
            && let Some(row) = self.ages.take_unsaved()
        {
            writes.push(OutboxWrite::Boots { row });
        }
        if !writes.is_empty()
            && let Some(left_bytes) = self.flash.next_stored_balance()
        {
            writes.push(OutboxWrite::Flash { row: encode_record(&FlashRow { left_bytes }) });
        }
        OutboxWriteBatch { writes, upto, file_bytes: self.chunks.file_bytes() }
    }

    /// Queues the new dictionary paths for writing, so that they are durable no later than the first message that uses
    /// them.
    fn queue_new_paths(&mut self) {
        let dictionary = self.dictionary.read();
        for (index, path) in dictionary.paths().iter().enumerate().skip(self.paths_queued) {
            self.writes.push_lazy(OutboxWrite::Path { index: index as u32, row: encode_record(path) });
        }
        self.paths_queued = dictionary.paths().len();
    }

    /// Handles the commit of all writes up to `upto`: evicts written rows beyond the cache limit, and re-evaluates the
    /// devices that waited for the disk.
    pub(crate) fn written(&mut self, upto: u64, now: Duration) {
        self.writes.finished(upto);
        self.flash.advance(now, self.space.written_bytes());
        self.chunks.evict(self.writes.durable());
        for index in std::mem::take(&mut self.held) {
            self.twin_mut(index).held = false;
            self.refresh(index, now);
        }
        self.wakes.room = true;
    }

    /// Closes the outbox for writes. Queued writes are still committed, but no longer wait for space on a full disk.
    pub(crate) fn close(&mut self) {
        self.writes.close();
        self.wakes.writer = true;
        self.space.give_up();
    }

    /// Gives the outbox a new identity after the node has seen a higher boot number for it, which means that the disk
    /// was rolled back or copied. Messages of the gateway's current run are new, and are sent under the new identity.
    /// Messages of earlier runs may already have been applied and then overwritten, so they become dead letters.
    pub(crate) fn renew_outbox(&mut self, outbox: OutboxId, now: Duration) {
        self.outbox = outbox;
        let refusal = Refusal::Invalid { message: ROLLED_BACK.into() };
        for index in 0..self.twins.len() as TwinIndex {
            for class in CLASSES {
                self.dead_letter_where(index, class, &refusal, |boot, pending| pending.stay.boot < boot);
            }
            self.refresh(index, now);
        }
        let meta = OutboxMeta {
            format: crate::outbox::format::FORMAT_VERSION,
            outbox,
            boot: self.boot.get(),
            dead_letters_dropped: self.dead.dropped(),
        };
        self.writes.push(OutboxWrite::Meta { row: encode_record(&meta) });
        self.wakes.writer = true;
    }

    /// Returns 64 pseudo-random bits for jitter. Not cryptographically secure.
    pub(crate) fn draw(&mut self) -> u64 {
        // SplitMix64.
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
