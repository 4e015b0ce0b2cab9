//! Notices to a gateway about its store's uplink.
//!
//! The latest state and the latest question to the holder have places of their own: they wait behind no method calls, and none is left out. A holder
//! that is not asked would count as silent.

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
    /// The uplink is like this from now on.
    pub(super) fn state(&self, uplink: Uplink) {
        self.waiting.lock().state = Some(uplink);
        self.wake.notify_one();
    }

    /// Queues the question whether the gateway still holds the uplink.
    pub(super) fn ask(&self, asked: HolderAsked) {
        self.waiting.lock().question = Some(asked);
        self.wake.notify_one();
    }

    /// Resolves when there may be something to send. May be dropped.
    pub(super) async fn wait(&self) {
        self.wake.notified().await;
    }

    /// Takes the pending notices as frames.
    pub(super) fn take(&self) -> impl Iterator<Item = Frame> + use<> {
        let PendingUplinkNotices { state, question } = std::mem::take(&mut *self.waiting.lock());
        state.map(Frame::from).into_iter().chain(question.map(Frame::from))
    }
}
