//! The mailbox through which the cluster reaches a device's session: desired changes, method calls, and the order to
//! disconnect.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use twin_core::limits::OPEN_CALLS_MAX;
use twin_core::numbers::{AttachmentNo, Version};
use twin_core::op::Op;
use twin_transports::frames::device::Call;

use crate::admission::LoginEvidence;
use crate::limits::CONFLICT_WINDOW;
use crate::updates::DesiredUpdateQueue;

/// A connection's mailbox, shared by the device's session and its [site](crate::site).
#[derive(Debug)]
pub(crate) struct DeviceMailbox {
    /// The number of the connection's `Stay`, taken from a site-wide counter that increases with each device
    /// connection.
    pub(crate) number: u64,
    pub(crate) peer: SocketAddr,
    waiting: Mutex<MailboxContent>,
    wake: Notify,
    ended: CancellationToken,
    /// The time at which this connection replaced an earlier connection of the device.
    took_over: OnceLock<Instant>,
    admission: OnceLock<LoginEvidence>,
    attachment: OnceLock<AttachmentNo>,
}

#[derive(Debug, Default)]
struct MailboxContent {
    desired: bool,
    /// Whether updates of `desired` are queued individually.
    takes_updates: bool,
    updates: DesiredUpdateQueue,
    takes_calls: bool,
    calls: VecDeque<Call>,
    why_ended: String,
}

impl DeviceMailbox {
    pub(crate) fn new(number: u64, peer: SocketAddr) -> Self {
        Self {
            number,
            peer,
            waiting: Mutex::default(),
            wake: Notify::new(),
            ended: CancellationToken::new(),
            took_over: OnceLock::new(),
            admission: OnceLock::new(),
            attachment: OnceLock::new(),
        }
    }

    /// Stores the credentials with which the device logged in.
    pub(crate) fn admit(&self, admission: LoginEvidence) {
        let _ = self.admission.set(admission);
    }

    /// The credentials with which the device logged in; `None` for an AWS client, or if they are not stored yet.
    pub(crate) fn admission(&self) -> Option<&LoginEvidence> {
        self.admission.get()
    }

    /// Records the attachment that the twin has granted to this connection.
    pub(crate) fn attached_as(&self, attachment: AttachmentNo) {
        let _ = self.attachment.set(attachment);
    }

    /// The number of this connection's attachment, if it has one.
    pub(crate) fn attachment(&self) -> Option<AttachmentNo> {
        self.attachment.get().copied()
    }

    /// Records that this connection replaces an older one.
    ///
    /// Returns `true` if two devices seem to share one id: the older connection came from a different IP address, or
    /// itself replaced a connection within `CONFLICT_WINDOW`.
    pub(crate) fn take_over(&self, before: &Self) -> bool {
        let _ = self.took_over.set(Instant::now());
        let is_lately = |at: &Instant| at.elapsed() < CONFLICT_WINDOW;
        before.peer.ip() != self.peer.ip() || before.took_over.get().is_some_and(is_lately)
    }

    /// Notifies the session that `desired` may have changed.
    pub(crate) fn desired_changed(&self) {
        self.waiting.lock().desired = true;
        self.wake.notify_one();
    }

    /// Notifies the session like [`Self::desired_changed`], and also passes the operations that led to `version`.
    pub(crate) fn desired_became(&self, version: Version, ops: &[Op], budget: &Arc<Semaphore>) {
        let mut waiting = self.waiting.lock();
        if waiting.takes_updates {
            waiting.updates.add(version, ops, budget);
        }
        waiting.desired = true;
        self.wake.notify_one();
    }

    /// Sets whether updates of `desired` are queued individually for the device.
    pub(crate) fn takes_updates(&self, takes: bool) {
        let mut waiting = self.waiting.lock();
        waiting.takes_updates = takes;
        if !takes {
            waiting.updates.clear();
        }
    }

    /// Dequeues the update that follows version `known`, if there is one. If more updates are queued, sets the flag
    /// that `take_desired` returns, so that the session sends them too.
    pub(crate) fn next_update(&self, known: Version) -> Option<Vec<Op>> {
        let mut waiting = self.waiting.lock();
        let next = waiting.updates.after(known);
        waiting.desired |= !waiting.updates.is_empty();
        next
    }

    /// Returns and clears the flag that [`Self::desired_changed`] sets.
    pub(crate) fn take_desired(&self) -> bool {
        std::mem::take(&mut self.waiting.lock().desired)
    }

    /// Sets whether the device subscribes to method calls.
    pub(crate) fn takes_calls(&self, takes: bool) {
        self.waiting.lock().takes_calls = takes;
    }

    /// Whether the device subscribes to method calls.
    pub(crate) fn is_taking_calls(&self) -> bool {
        self.waiting.lock().takes_calls
    }

    /// Queues a method call. Returns `false` if the device does not subscribe to calls, the queue is full, or the
    /// connection is closing.
    pub(crate) fn call(&self, call: Call) -> bool {
        let mut waiting = self.waiting.lock();
        if !waiting.takes_calls || waiting.calls.len() >= OPEN_CALLS_MAX || self.ended.is_cancelled() {
            return false;
        }
        waiting.calls.push_back(call);
        self.wake.notify_one();
        true
    }

    /// The next call to send.
    pub(crate) fn next_call(&self) -> Option<Call> {
        self.waiting.lock().calls.pop_front()
    }

    /// Waits for a desired change or a call. No wake-up is lost, because `notify_one` stores a permit if nobody is
    /// waiting.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Asks the session to close the connection. Only the first reason is kept.
    pub(crate) fn end(&self, why: &str) {
        let mut waiting = self.waiting.lock();
        if !self.ended.is_cancelled() {
            why.clone_into(&mut waiting.why_ended);
            self.ended.cancel();
            self.wake.notify_one();
        }
    }

    /// Returns the reason for closing the connection, or `None` if closing has not been requested.
    pub(crate) fn why_ended(&self) -> Option<String> {
        self.ended.is_cancelled().then(|| self.waiting.lock().why_ended.clone())
    }

    /// Waits until closing the connection is requested, and returns the reason.
    pub(crate) async fn ended(&self) -> String {
        self.ended.cancelled().await;
        self.waiting.lock().why_ended.clone()
    }
}
