//! Ctrl-C while a file is sent: the last word is how far it came.

use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use indicatif::ProgressBar;

use super::resume::BulkResumeState;
use crate::signals::TerminationSignals;

/// Listens on a thread of its own, which ends the program at the first signal.
pub(super) struct InterruptListener(Arc<Mutex<BulkResumeState>>);

impl InterruptListener {
    /// Listens from now on. `bar` is cleared before anything is said.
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
            // Held to the end, so that it stays true.
            let standing = told.lock().unwrap_or_else(PoisonError::into_inner);
            bar.finish_and_clear();
            // Nobody may read it any more; the end comes all the same.
            let _ = writeln!(io::stderr(), "twinctl: {}", standing.interrupted());
            std::process::exit(exit_code);
        })?;
        Ok(Self(standing))
    }

    /// So far it came.
    pub(super) fn at(&self, standing: BulkResumeState) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = standing;
    }
}
