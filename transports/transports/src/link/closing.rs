//! The shutdown state of a link over a byte stream. A link ends only once; if several reasons occur, the first is kept.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard, WaitForCancellationFutureOwned};

use super::LinkError;
use super::byte_stream::TrafficMeter;
use crate::frames::session::Refused;

/// State shared by a link and its I/O task.
#[derive(Debug)]
pub(super) struct LinkState {
    pub(super) traffic: Arc<TrafficMeter>,
    error: OnceLock<LinkError>,
    ended: CancellationToken,
    refused: Mutex<Option<Refused>>,
    closing: CancellationToken,
    gone: CancellationToken,
}

impl LinkState {
    pub(super) fn new() -> Self {
        Self {
            traffic: Arc::new(TrafficMeter::new()),
            error: OnceLock::new(),
            ended: CancellationToken::new(),
            refused: Mutex::new(None),
            closing: CancellationToken::new(),
            gone: CancellationToken::new(),
        }
    }

    /// Closes the link from this side, and sends `refused`, if any, to the peer.
    pub(super) fn close(&self, refused: Option<Refused>) {
        *self.refused.lock() = refused;
        drop(self.error.set(LinkError::Lost("connection closed locally".into())));
        // Signal `closing` first, so that the management stream sends its last frames before all streams end.
        self.closing.cancel();
        self.ended.cancel();
    }

    /// Ends the link with this error, unless it has already ended.
    pub(super) fn end(&self, error: LinkError) {
        // Only the first error is kept.
        drop(self.error.set(error));
        self.ended.cancel();
    }

    pub(super) fn error(&self) -> Option<LinkError> {
        self.error.get().cloned()
    }

    /// Waits until the link has ended, and returns the reason.
    pub(super) async fn ended(&self) -> LinkError {
        self.ended.cancelled().await;
        self.error().unwrap_or_else(|| LinkError::Lost("connection lost".into()))
    }

    /// Returns an owned future that resolves when the link has ended.
    pub(super) fn over(&self) -> WaitForCancellationFutureOwned {
        self.ended.clone().cancelled_owned()
    }

    /// Waits until this side closes the link, and returns the refusal to send, if any.
    pub(super) async fn closing(&self) -> Option<Refused> {
        self.closing.cancelled().await;
        self.refused.lock().take()
    }

    /// Waits until the link's I/O task has finished.
    pub(super) async fn gone(&self) {
        self.gone.cancelled().await;
    }

    /// Returns a guard for the link's I/O task. Dropping the guard ends the link, regardless of how the task exits.
    pub(super) fn gone_when_dropped(self: &Arc<Self>) -> LinkGoneGuard {
        LinkGoneGuard { state: Arc::clone(self), _gone: self.gone.clone().drop_guard() }
    }
}

/// See [`LinkState::gone_when_dropped`].
pub(super) struct LinkGoneGuard {
    state: Arc<LinkState>,
    _gone: DropGuard,
}

impl Drop for LinkGoneGuard {
    fn drop(&mut self) {
        self.state.end(LinkError::Lost("the connection's task ended".into()));
    }
}
