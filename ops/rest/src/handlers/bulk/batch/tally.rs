//! The totals of a batch, for the audit log.

use tokio::sync::oneshot;

/// Counts a batch's successful and refused items. Sends the totals when it is dropped, so they are reported regardless
/// of how the batch ends.
pub(super) struct BatchTally {
    pub(super) done: u64,
    pub(super) refused: u64,
    /// The number of devices whose credentials were imported.
    pub(super) registered: u64,
    tell: Option<oneshot::Sender<String>>,
}

impl BatchTally {
    /// Creates a tally, and the receiver that gets its totals when the batch ends.
    pub(super) fn new() -> (Self, oneshot::Receiver<String>) {
        let (tell, ended) = oneshot::channel();
        (Self { done: 0, refused: 0, registered: 0, tell: Some(tell) }, ended)
    }
}

impl Drop for BatchTally {
    fn drop(&mut self) {
        if let Some(tell) = self.tell.take() {
            // Sending fails for a read-only batch, which is not audited and whose receiver is already dropped.
            let _ = tell.send(format!("{} items applied, {} refused", self.done, self.refused));
        }
    }
}
