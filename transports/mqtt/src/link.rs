//! The messages pending for a connected device, and whether it must disconnect. The way from the cluster to the device's session.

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

/// Shared by the device's session and its [site](crate::site).
#[derive(Debug)]
pub(crate) struct DeviceMailbox {
    /// The connection's stay number, which rises with each connection of any device of the site.
    pub(crate) number: u64,
    pub(crate) peer: SocketAddr,
    waiting: Mutex<MailboxContent>,
    wake: Notify,
    ended: CancellationToken,
    /// The time at which this connection took the place of another of the device.
    took_over: OnceLock<Instant>,
    admission: OnceLock<LoginEvidence>,
    attachment: OnceLock<AttachmentNo>,
}

#[derive(Debug, Default)]
struct MailboxContent {
    desired: bool,
    /// Whether updates of `desired` are kept as they were made.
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

    /// Keeps why the device was let in.
    pub(crate) fn admit(&self, admission: LoginEvidence) {
        let _ = self.admission.set(admission);
    }

    /// Why the device was let in; `None`: it is just coming, or is no device.
    pub(crate) fn admission(&self) -> Option<&LoginEvidence> {
        self.admission.get()
    }

    /// The twin has attached the device through this connection.
    pub(crate) fn attached_as(&self, attachment: AttachmentNo) {
        let _ = self.attachment.set(attachment);
    }

    /// Number of that attachment.
    pub(crate) fn attachment(&self) -> Option<AttachmentNo> {
        self.attachment.get().copied()
    }

    /// Takes the place of an older connection. `true`: two devices seem to have one name, as the older one comes from elsewhere, or has just
    /// taken another's place itself.
    pub(crate) fn take_over(&self, before: &Self) -> bool {
        let _ = self.took_over.set(Instant::now());
        let is_lately = |at: &Instant| at.elapsed() < CONFLICT_WINDOW;
        before.peer.ip() != self.peer.ip() || before.took_over.get().is_some_and(is_lately)
    }

    /// `desired` is newer than before, or may be.
    pub(crate) fn desired_changed(&self) {
        self.waiting.lock().desired = true;
        self.wake.notify_one();
    }

    /// Notes a change like [`Self::desired_changed`], with the operations that led to this version.
    pub(crate) fn desired_became(&self, version: Version, ops: &[Op], room: &Arc<Semaphore>) {
        let mut waiting = self.waiting.lock();
        if waiting.takes_updates {
            waiting.updates.add(version, ops, room);
        }
        waiting.desired = true;
        self.wake.notify_one();
    }

    /// The device hears of `desired` update by update, or no longer.
    pub(crate) fn takes_updates(&self, takes: bool) {
        let mut waiting = self.waiting.lock();
        waiting.takes_updates = takes;
        if !takes {
            waiting.updates.clear();
        }
    }

    /// The update that follows this version of `desired`, if it is here. Others may wait behind it.
    pub(crate) fn next_update(&self, known: Version) -> Option<Vec<Op>> {
        let mut waiting = self.waiting.lock();
        let next = waiting.updates.after(known);
        waiting.desired |= !waiting.updates.is_empty();
        next
    }

    /// Takes the flag that [`Self::desired_changed`] sets.
    pub(crate) fn take_desired(&self) -> bool {
        std::mem::take(&mut self.waiting.lock().desired)
    }

    /// The device listens for method calls, or no longer.
    pub(crate) fn takes_calls(&self, takes: bool) {
        self.waiting.lock().takes_calls = takes;
    }

    /// `false`: the device takes none, or too many wait.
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

    /// Resolves when something waits. The permit of `notify_one` is kept if nobody waits just now.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// The connection has to go; the first reason counts.
    pub(crate) fn end(&self, why: &str) {
        let mut waiting = self.waiting.lock();
        if !self.ended.is_cancelled() {
            why.clone_into(&mut waiting.why_ended);
            self.ended.cancel();
        }
    }

    /// Why the connection has to go, if it has to.
    pub(crate) fn why_ended(&self) -> Option<String> {
        self.ended.is_cancelled().then(|| self.waiting.lock().why_ended.clone())
    }

    /// Resolves when the connection has to go, with the reason.
    pub(crate) async fn ended(&self) -> String {
        self.ended.cancelled().await;
        self.waiting.lock().why_ended.clone()
    }
}
