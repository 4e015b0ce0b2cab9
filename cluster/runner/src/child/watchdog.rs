//! Kills the child when code exceeds its CPU time, whether or not the engine can be interrupted.
//!
//! A wall-clock deadline would fail correct code on a busy machine, and wasmi's fuel is a poor measure of time.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use rustix::process::{getpid, kill_process};
use rustix::time::{ClockId, clock_gettime};

use crate::limits::TURN_CPU_MAX;
use crate::protocol::DEADLINE_SIGNAL;

/// The CPU time that this process has used.
pub(super) fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// A thread that wakes about once per [`TURN_CPU_MAX`] while turns run, and never while the child is idle.
#[derive(Default)]
pub(super) struct Watchdog {
    state: Mutex<State>,
    armed: Condvar,
}

#[derive(Default)]
struct State {
    /// The [`cpu_time`] at which the work in progress must end.
    deadline: Option<Duration>,
    /// Whether the thread waits for a notification, rather than for a timeout.
    parked: bool,
}

impl Watchdog {
    /// Starts the thread, and returns the result of `prepare`, which the thread runs first.
    pub(super) fn start(prepare: fn() -> io::Result<()>) -> io::Result<(Arc<Self>, io::Result<()>)> {
        let watchdog = Arc::new(Self::default());
        let shared = Arc::clone(&watchdog);
        let (sender, prepared) = std::sync::mpsc::channel();
        std::thread::Builder::new().name("watchdog".into()).spawn(move || {
            drop(sender.send(prepare()));
            shared.watch();
        })?;
        Ok((watchdog, prepared.recv().map_err(io::Error::other)?))
    }

    /// Runs `work`, and ends the process if it takes more than `cpu_max`, which must be at least [`TURN_CPU_MAX`].
    pub(super) fn limit<T>(&self, cpu_max: Duration, work: impl FnOnce() -> T) -> T {
        let mut state = self.lock();
        state.deadline = Some(cpu_time() + cpu_max);
        let parked = std::mem::take(&mut state.parked);
        drop(state);
        if parked {
            self.armed.notify_one();
        }
        let result = work();
        self.lock().deadline = None;
        result
    }

    fn watch(&self) {
        let mut state = self.lock();
        loop {
            let Some(deadline) = state.deadline else {
                state.parked = true;
                state = self.armed.wait(state).expect("no holder of the lock panics");
                continue;
            };
            let left = deadline.saturating_sub(cpu_time());
            if left.is_zero() {
                // The lock is held, so the turn that exceeded its deadline cannot reply, and the signal cannot be
                // attributed to the next turn.
                let _ = kill_process(getpid(), DEADLINE_SIGNAL);
                // Reached only if the signal was inherited as ignored or blocked.
                std::process::abort();
            }
            // A single thread consumes CPU time no faster than wall time passes, so this sleep cannot overrun the
            // current deadline or that of a later turn.
            let pause = left.clamp(Duration::from_millis(1), TURN_CPU_MAX);
            state = self.armed.wait_timeout(state, pause).expect("no holder of the lock panics").0;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder of the lock panics")
    }
}
