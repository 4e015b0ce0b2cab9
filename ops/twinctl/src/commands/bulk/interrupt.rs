//! Handles Ctrl-C while a file is being sent, and reports the progress before exiting.

use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use indicatif::ProgressBar;

use super::resume::BulkResumeState;
use crate::signals::TerminationSignals;

/// Listens for termination signals on a dedicated thread, which exits the process at the first signal.
pub(super) struct InterruptListener(Arc<Mutex<BulkResumeState>>);

impl InterruptListener {
    /// Starts listening. `bar` is cleared before the message is printed.
    pub(super) fn listen(begun: BulkResumeState, bar: ProgressBar) -> io::Result<Self> {
        let standing = Arc::new(Mutex::new(begun));
        let told = Arc::clone(&standing);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let mut signals = {
            let _on_it = runtime.enter();
            TerminationSignals::new()?
        };
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            let exit_code = runtime.block_on(signals.next());
            // The lock is held until exit, so that the reported state cannot change.
            let standing = told.lock().unwrap_or_else(PoisonError::into_inner);
            bar.finish_and_clear();
            // Exit even if standard error is closed.
            let _ = writeln!(io::stderr(), "twinctl: {}", standing.interrupted());
            std::process::exit(exit_code);
        })?;
        Ok(Self(standing))
    }

    /// Records the progress to report if a signal arrives.
    pub(super) fn at(&self, standing: BulkResumeState) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = standing;
    }
}
