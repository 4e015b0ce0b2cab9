//! The shutdown signal of a session. A session ends only once; if several reasons are given, the first is kept.

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::codec::FrameError;
use crate::refuse::SessionRefusal;

/// A session's shutdown signal, shared by all its tasks.
pub(super) struct SessionShutdown {
    token: CancellationToken,
    refusal: Mutex<Option<SessionRefusal>>,
}

impl SessionShutdown {
    pub(super) fn new() -> Self {
        Self { token: CancellationToken::new(), refusal: Mutex::new(None) }
    }

    /// Ends the session with a refusal for the gateway.
    pub(super) fn refuse(&self, refusal: SessionRefusal) {
        let mut first = self.refusal.lock();
        if !self.token.is_cancelled() {
            *first = Some(refusal);
            self.token.cancel();
        }
    }

    /// Ends the session without a refusal, because the gateway disconnected or ended the session itself.
    pub(super) fn gone(&self) {
        let _first = self.refusal.lock();
        self.token.cancel();
    }

    /// Ends the session because reading or writing a frame failed.
    pub(super) fn frame_error(&self, error: &FrameError) {
        match SessionRefusal::from_frame_error(error) {
            Some(refusal) => self.refuse(refusal),
            None => self.gone(),
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.token.is_cancelled()
    }

    pub(super) async fn over(&self) {
        self.token.cancelled().await;
    }

    /// Never returns if the session is over, so that the calling task keeps its stream open until the link is closed.
    ///
    /// Otherwise the end of that stream could reach the gateway before the refusal. The gateway would then see a failed
    /// link, and never learn that its key was revoked, for example.
    pub(super) async fn keep_stream_if_over(&self) {
        if self.is_over() {
            std::future::pending::<()>().await;
        }
    }

    pub(super) fn refusal(&self) -> Option<SessionRefusal> {
        self.refusal.lock().clone()
    }
}
