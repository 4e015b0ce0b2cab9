//! Controls whether writes wait for disk space.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Controls whether writes may wait for disk space. Waiting is disabled initially and while the file is being opened or
/// closed; a write to a full disk then fails immediately.
#[derive(Debug, Default)]
pub struct WriteWaitSwitch {
    patient: Mutex<bool>,
    impatience: Condvar,
}

impl WriteWaitSwitch {
    /// Makes writes wait, until [`Self::give_up`].
    pub fn be_patient(&self) {
        *self.patient.lock() = true;
    }

    /// Fails all waiting writes and disables further waiting. Called when the file is being closed.
    pub fn give_up(&self) {
        *self.patient.lock() = false;
        self.impatience.notify_all();
    }

    /// Waits for `so_long` or until [`Self::give_up`], and returns whether to retry. Calls `begins` before waiting. If
    /// waiting is disabled, returns `false` immediately.
    pub fn wait(&self, so_long: Duration, begins: impl FnOnce()) -> bool {
        let mut patient = self.patient.lock();
        if !*patient {
            return false;
        }
        begins();
        self.impatience.wait_for(&mut patient, so_long);
        *patient
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_patience_nobody_waits_and_whoever_waits_is_woken_when_it_ends() {
        let patience = WriteWaitSwitch::default();
        assert!(!patience.wait(Duration::from_secs(60), || panic!("nobody waits")));
        patience.be_patient();
        assert!(patience.wait(Duration::from_millis(1), || {}));
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| patience.wait(Duration::from_secs(600), || {}));
            // The thread's `wait` returns `false` regardless of whether `give_up` is called before or after the wait
            // starts.
            patience.give_up();
            assert!(!waiting.join().unwrap());
        });
    }
}
