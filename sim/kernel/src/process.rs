//! Simulated processes: groups of threads, sockets and files that end together.
//!
//! A kill takes effect only once all threads are blocked. Simulated processes share the static variables of libraries,
//! so a thread that was killed while holding a lock on one would never release that lock.

use std::collections::BTreeSet;
use std::os::fd::RawFd;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::host::Host;
use crate::kernel::{Kernel, with};
use crate::limits::{MAIN_STACK_BYTES, NEVER};
use crate::random::Random;
use crate::scheduler::{ProcessId, ThreadId, Wait};
use crate::turn::{await_idle, block};

pub(crate) struct ProcessState {
    pub(crate) host: Host,
    pub(crate) is_running: bool,
    /// The process's runnable threads while it is paused, or `None` if it is not paused.
    pub(crate) paused: Option<Vec<ThreadId>>,
    pub(crate) entropy: Random,
    /// The real descriptors that the process has opened.
    pub(crate) files: BTreeSet<RawFd>,
}

/// One run of a program on a [`Host`]. A thread belongs to its creator's process.
///
/// Share only plain data and channels between processes: a killed process may never release the locks that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process(ProcessId);

impl Process {
    /// Starts `main` on a new thread. The process ends when `main` returns or panics.
    pub(crate) fn spawn(host: Host, main: impl FnOnce() + Send + 'static) -> Self {
        let process = with(|kernel| {
            let entropy = kernel.random.fork();
            kernel.processes.push(ProcessState {
                host,
                is_running: true,
                paused: None,
                entropy,
                files: BTreeSet::new(),
            });
            kernel.network.set_power(host, true);
            kernel.spawning = Some(kernel.processes.len() - 1);
            Self(kernel.processes.len() - 1)
        });
        let thread = std::thread::Builder::new().name("main".into()).stack_size(MAIN_STACK_BYTES);
        let spawned = thread.spawn(move || {
            // The panic hook has already reported any panic.
            drop(catch_unwind(AssertUnwindSafe(main)));
            process.kill();
            block(Wait::Nothing, NEVER);
        });
        spawned.expect("cannot start a thread");
        process
    }

    /// Returns whether the process has neither ended nor been killed. A paused process is running.
    pub fn is_running(self) -> bool {
        with(|kernel| kernel.processes[self.0].is_running)
    }

    /// Kills the process like `kill -9`: its threads never run again, so no destructors run. Sockets and files are
    /// closed; memory is leaked.
    pub fn kill(self) {
        await_idle();
        with(|kernel| kernel.kill(self.0));
    }

    /// Suspends the process's threads, like `SIGSTOP`.
    pub fn pause(self) {
        await_idle();
        with(|kernel| {
            kernel.processes[self.0].paused.get_or_insert_default();
        });
    }

    /// Resumes a paused process, like `SIGCONT`.
    pub fn resume(self) {
        with(|kernel| {
            for thread in kernel.processes[self.0].paused.take().unwrap_or_default() {
                kernel.scheduler.make_runnable(thread);
            }
        });
    }
}

impl Kernel {
    pub(crate) fn kill(&mut self, id: ProcessId) {
        let process = &mut self.processes[id];
        process.is_running = false;
        process.paused = None;
        for file in std::mem::take(&mut process.files) {
            // SAFETY: the descriptor's owner never runs again.
            unsafe { libc::close(file) };
        }
        self.scheduler.remove(id);
        self.network.close_all(id);
    }
}
