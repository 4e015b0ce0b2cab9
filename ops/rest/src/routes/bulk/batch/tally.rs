//! The totals of a batch, for the audit log.

use tokio::sync::oneshot;

/// Items of one batch that were answered, by whether they were carried out. Sends the numbers when it is dropped, which is when the batch
/// ends, however that comes about.
pub(super) struct BatchTally {
    pub(super) done: u64,
    pub(super) refused: u64,
    /// Devices that are let in with what their items brought.
    pub(super) registered: u64,
    tell: Option<oneshot::Sender<String>>,
}

impl BatchTally {
    /// Creates a tally, and the receiver that hears of its end.
    pub(super) fn new() -> (Self, oneshot::Receiver<String>) {
        let (tell, ended) = oneshot::channel();
        (Self { done: 0, refused: 0, registered: 0, tell: Some(tell) }, ended)
    }
}

impl Drop for BatchTally {
    fn drop(&mut self) {
        if let Some(tell) = self.tell.take() {
            // A batch that only reads is not in the log, and nobody listens.
            let _ = tell.send(format!("{} items applied, {} refused", self.done, self.refused));
        }
    }
}
