//! The gateway's state for one device.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use twin_core::ids::TwinId;
use twin_core::numbers::{Boot, Seq, Stay};
use twin_core::refusal::Refusal;

use crate::core::calls::SeenCalls;
use crate::core::desired::DesiredCopy;
use crate::core::unregistered::Registration;
use crate::core::waits::DeviceWait;
use crate::core::{LANES, lane_of};
use crate::limits::REFUSALS_REMEMBERED_MAX;
use crate::outbox::format::{Class, TwinRow};
use crate::outbox::lane::SendQueue;
use crate::receipt::NotAcked;
use crate::stay::DeviceStays;

/// A device as this gateway knows it.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct DeviceState {
    pub(crate) id: TwinId,
    /// The number of times that this slot of the device table was reused. Lets a receipt detect that the slot now holds
    /// another device.
    pub(crate) generation: u32,
    pub(crate) registration: Registration,
    pub(crate) stays: DeviceStays,
    /// The send queues, indexed by [`lane_of`] their class.
    pub(crate) lanes: [SendQueue; LANES],
    /// Whether the application serves the device.
    pub(crate) serving: bool,
    /// The sequence number of the device's last event in this boot.
    pub(crate) last_event: Seq,
    /// For each class, the earliest time at which sending may resume after a refusal.
    pub(crate) not_before: [Duration; LANES],
    /// The number of the write that marks a drained `Stay` as settled. Newer messages are not sent until this write is
    /// durable. Otherwise a crash could restore the drained messages after a newer `Stay` was attached, and the node
    /// would refuse them as superseded.
    pub(crate) fence: u64,
    /// The number of the write that stores the device's latest attachment.
    pub(crate) attachment_write: u64,
    /// All state messages and alarms up to this `Stay` are settled. Stored in the device's row.
    done: Stay,
    /// All events up to this boot are settled. Stored in the device's row.
    done_events: Boot,
    pub(crate) desired: DesiredCopy,
    pub(crate) calls: SeenCalls,
    /// For each class, whether the device is in the queue of devices that have a message ready to send.
    pub(crate) queued: [bool; LANES],
    /// Whether the device is in the queue of attaches.
    pub(crate) attach_queued: bool,
    /// Whether the device's attach waits for a quota; see [`deferred`](super::deferred).
    pub(crate) attach_deferred: bool,
    /// Whether the application has declared the device's availability.
    pub(crate) is_declared: bool,
    /// Whether the device is in the list of devices that wait for a commit.
    pub(crate) held: bool,
    /// The device's earliest pending timer.
    pub(crate) timer: Option<Duration>,
    /// Why the device is waiting for the node, if it is.
    pub(crate) wait: Option<Box<DeviceWait>>,
    /// The `Stay` to detach once all of the device's queued messages have left the outbox.
    pub(crate) detaching: Option<Stay>,
    /// The refusal codes already logged for this device.
    logged_refusals: Vec<&'static str>,
    waiters: Vec<AckWaiter>,
    refusals: VecDeque<RefusedRange>,
    forgotten: [(Stay, Seq); LANES],
}

/// Receives the outcome of a message.
pub(crate) type AckReceiver = oneshot::Receiver<Result<(), NotAcked>>;

#[derive(Debug)]
struct AckWaiter {
    class: Class,
    stay: Stay,
    number: Seq,
    reply: oneshot::Sender<Result<(), NotAcked>>,
}

#[derive(Debug)]
struct RefusedRange {
    class: Class,
    stay: Stay,
    first: Seq,
    last: Seq,
    refusal: Arc<Refusal>,
}

impl DeviceState {
    pub(crate) fn new(id: TwinId) -> Self {
        Self::load(id, &TwinRow::default())
    }

    pub(crate) fn load(id: TwinId, row: &TwinRow) -> Self {
        Self {
            id,
            generation: 0,
            registration: Registration::default(),
            stays: DeviceStays::load(row.saw, row.attached),
            lanes: Default::default(),
            serving: false,
            last_event: Seq::new(0),
            not_before: [Duration::ZERO; LANES],
            fence: 0,
            attachment_write: 0,
            done: row.done,
            done_events: row.done_events,
            desired: DesiredCopy::default(),
            calls: SeenCalls::default(),
            queued: [false; LANES],
            attach_queued: false,
            attach_deferred: false,
            is_declared: false,
            held: false,
            timer: None,
            wait: None,
            detaching: None,
            logged_refusals: Vec::new(),
            waiters: Vec::new(),
            refusals: VecDeque::new(),
            forgotten: Default::default(),
        }
    }

    /// Records a refusal code, and returns true if the code is new for this device and should be logged. Logging every
    /// refusal would flood the log, since each further report may open a `Stay` that is refused again. There are few
    /// codes, so the list stays short.
    pub(crate) fn should_log_refusal(&mut self, code: &'static str) -> bool {
        let first = !self.logged_refusals.contains(&code);
        if first {
            self.logged_refusals.push(code);
        }
        first
    }

    pub(crate) fn row(&self) -> TwinRow {
        TwinRow {
            saw: self.stays.saw(),
            attached: self.stays.last_attached(),
            done: self.done,
            done_events: self.done_events,
        }
    }

    /// Returns whether the device's row marks this `Stay` as settled. A chunk may still contain messages of a settled
    /// `Stay`.
    pub(crate) fn is_settled(&self, class: Class, stay: Stay) -> bool {
        match class {
            Class::State | Class::Alarm => stay <= self.done,
            Class::Event => stay.boot <= self.done_events,
        }
    }

    /// Marks all state and alarms up to `stay`, and all events up to the boot `events`, as settled. Returns whether
    /// anything changed.
    pub(crate) fn mark_settled(&mut self, stay: Stay, events: Boot) -> bool {
        let changed = stay > self.done || events > self.done_events;
        self.done = self.done.max(stay);
        self.done_events = self.done_events.max(events);
        changed
    }

    /// Returns the boot of the oldest queued message. All messages of that boot must be settled before any message of a
    /// later boot is sent.
    pub(crate) fn oldest_boot(&self) -> Option<Boot> {
        self.lanes.iter().filter_map(|lane| lane.front().map(|pending| pending.stay.boot)).min()
    }

    /// Returns the `Stay` of the oldest queued message of `class`.
    pub(crate) fn front_stay(&self, class: Class) -> Option<Stay> {
        self.lanes[lane_of(class)].front().map(|pending| pending.stay)
    }

    /// Returns the `Stay` to attach: that of the oldest message that needs an attachment, or else the current `Stay` if
    /// the application serves the device.
    pub(crate) fn wanted_stay(&self) -> Option<Stay> {
        let alarm = self.front_stay(Class::Alarm).filter(|stay| !self.stays.accepts_alarms_of(*stay));
        let front = self.front_stay(Class::State).into_iter().chain(alarm).min();
        front.or_else(|| if self.serving { self.stays.current() } else { None })
    }

    /// Returns true if attaching `stay` must wait for older messages: any message of an earlier boot, or an alarm of an
    /// earlier `Stay`, which the node would refuse after the attach.
    pub(crate) fn must_wait(&self, stay: Stay) -> bool {
        self.oldest_boot().is_some_and(|boot| boot < stay.boot)
            || self.front_stay(Class::Alarm).is_some_and(|alarm| alarm < stay)
    }

    /// Returns true if the next alarm is blocked by an attach or by older messages. That attach or those messages then
    /// take priority over other devices' traffic.
    pub(crate) fn is_urgent(&self) -> bool {
        let next = self.lanes[lane_of(Class::Alarm)].next_unsent();
        next.is_some_and(|next| self.oldest_boot() != Some(next.stay.boot) || !self.stays.accepts_alarms_of(next.stay))
    }

    /// Returns true if all state messages and alarms up to and including `stay` are settled.
    pub(crate) fn has_drained(&self, stay: Stay) -> bool {
        [Class::State, Class::Alarm].into_iter().all(|class| self.front_stay(class).is_none_or(|front| front > stay))
    }

    /// The outcome of a message; `None` while it is pending.
    pub(crate) fn fate(&self, class: Class, stay: Stay, number: Seq) -> Option<Result<(), NotAcked>> {
        let refused = self
            .refusals
            .iter()
            .find(|r| r.class == class && r.stay == stay && r.first <= number && number <= r.last)
            .map(|r| Err(NotAcked::Refused(Arc::clone(&r.refusal))));
        if refused.is_some() {
            return refused;
        }
        if !self.lanes[lane_of(class)].is_resolved(stay, number) {
            return None;
        }
        if (stay, number) <= self.forgotten[lane_of(class)] {
            return Some(Err(NotAcked::Forgotten));
        }
        Some(Ok(()))
    }

    /// Returns a receiver for the message's outcome.
    pub(crate) fn promise(&mut self, class: Class, stay: Stay, number: Seq) -> AckReceiver {
        let (reply, receiver) = oneshot::channel();
        self.waiters.push(AckWaiter { class, stay, number, reply });
        receiver
    }

    /// Notifies the callers whose messages now have an outcome.
    pub(crate) fn notify_settled(&mut self) {
        if self.waiters.is_empty() {
            return;
        }
        for waiter in std::mem::take(&mut self.waiters) {
            match self.fate(waiter.class, waiter.stay, waiter.number) {
                // The caller may have dropped the receiver.
                Some(fate) => drop(waiter.reply.send(fate)),
                None if waiter.reply.is_closed() => {}
                None => self.waiters.push(waiter),
            }
        }
    }

    /// Records a refusal so that receipts can report it. Call [`Self::notify_settled`] only after the refusals of all
    /// messages removed from their send queues have been recorded.
    pub(crate) fn remember_refusal(&mut self, class: Class, stay: Stay, first: Seq, last: Seq, refusal: &Refusal) {
        if let Some(range) = self.refusals.back_mut()
            && (range.class, range.stay, range.last.next(), &*range.refusal) == (class, stay, first, refusal)
        {
            range.last = last;
            return;
        }
        self.refusals.push_back(RefusedRange { class, stay, first, last, refusal: Arc::new(refusal.clone()) });
        if self.refusals.len() > REFUSALS_REMEMBERED_MAX
            && let Some(oldest) = self.refusals.pop_front()
        {
            let forgotten = &mut self.forgotten[lane_of(oldest.class)];
            *forgotten = (*forgotten).max((oldest.stay, oldest.last));
        }
    }
}
