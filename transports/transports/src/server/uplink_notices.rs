//! Notices to a gateway about its site's uplink.
//!
//! The latest uplink state and the latest `HolderAsked` request each have a dedicated slot, so they never wait behind
//! method calls or get dropped because a queue is full. An uplink holder that missed the request would wrongly be
//! considered unresponsive.

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::codec::Frame;
use crate::frames::uplink::{HolderAsked, Uplink};

/// The uplink notices not yet sent to the gateway.
#[derive(Default)]
pub(super) struct UplinkNotices {
    waiting: Mutex<PendingUplinkNotices>,
    wake: Notify,
}

#[derive(Default)]
struct PendingUplinkNotices {
    state: Option<Uplink>,
    question: Option<HolderAsked>,
}

impl UplinkNotices {
    /// Queues the uplink's new state, replacing any unsent one.
    pub(super) fn state(&self, uplink: Uplink) {
        self.waiting.lock().state = Some(uplink);
        self.wake.notify_one();
    }

    /// Queues a request for the gateway to confirm that it still holds the uplink.
    pub(super) fn ask(&self, asked: HolderAsked) {
        self.waiting.lock().question = Some(asked);
        self.wake.notify_one();
    }

    /// Waits until there may be notices to send. Cancel-safe.
    pub(super) async fn wait(&self) {
        self.wake.notified().await;
    }

    /// Takes the pending notices as frames.
    pub(super) fn take(&self) -> impl Iterator<Item = Frame> + use<> {
        let PendingUplinkNotices { state, question } = std::mem::take(&mut *self.waiting.lock());
        state.map(Frame::from).into_iter().chain(question.map(Frame::from))
    }
}
