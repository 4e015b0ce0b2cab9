//! A host with one program, which a supervisor keeps running.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use twin_sim_kernel::{Host, Process};
use twin_workloads::ledger::{check, note};

use crate::limits::RESTART_INTERVAL;

/// A program's main function. The token is its stop signal.
type Program = Arc<dyn Fn(&'static Machine, CancellationToken) -> anyhow::Result<()> + Send + Sync>;

/// A simulated machine: the server that runs a node, or a box in a store.
pub struct Machine {
    /// The machine's host.
    pub host: Host,
    program: Program,
    state: Mutex<State>,
    /// Whether a current fault (a failing, full or damaged disk, or the node's removal) permits the program to exit
    /// with an error.
    has_bad_disk: AtomicBool,
    /// Whether the running program may exit with an error, because it has run on a bad disk or is being removed.
    may_fail: AtomicBool,
    /// Whether the node may be removed or refused at any time, and then end with an error.
    is_disposable: AtomicBool,
}

#[derive(Default)]
struct State {
    process: Option<(Process, CancellationToken)>,
    /// The number of faults that currently keep the program from restarting.
    holds: usize,
    has_failed: bool,
}

impl Machine {
    /// Adds a host, and starts `program` on it in a Tokio runtime.
    pub(crate) fn start(
        name: &str,
        cpus: usize,
        program: impl AsyncFn(&'static Self, CancellationToken) -> anyhow::Result<()> + Send + Sync + 'static,
    ) -> &'static Self {
        let host = Host::new(name);
        host.set_cpus(cpus);

        let program: Program = Arc::new(move |machine, stop| {
            let runtime = tokio::runtime::Runtime::new()?;
            let result = runtime.block_on(program(machine, stop));
            runtime.shutdown_background();
            result
        });

        let machine = Self {
            host,
            program,
            state: Mutex::default(),
            has_bad_disk: false.into(),
            may_fail: false.into(),
            is_disposable: false.into(),
        };
        let machine: &'static Self = Box::leak(Box::new(machine));

        std::thread::spawn(move || {
            loop {
                machine.start_if_due();
                std::thread::sleep(RESTART_INTERVAL);
            }
        });

        machine
    }

    /// Returns the host's name.
    pub fn name(&self) -> &'static str {
        self.host.name()
    }

    /// Returns the folder of the program's files.
    pub fn folder(&self) -> PathBuf {
        std::env::temp_dir().join(self.name())
    }

    /// Returns the program's process, if it runs.
    pub fn process(&self) -> Option<Process> {
        self.state.lock().process.as_ref().map(|(process, _)| *process).filter(|process| process.is_running())
    }

    /// Returns whether the program has ended with an error since the last call.
    pub(crate) fn take_failure(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_failed)
    }

    fn start_if_due(&'static self) {
        if self.state.lock().holds > 0 || self.process().is_some() {
            return;
        }
        self.may_fail.store(self.has_bad_disk.load(Relaxed), Relaxed);
        let stop = CancellationToken::new();
        let signal = stop.clone();
        let process = self.host.spawn(move || {
            let Err(error) = (self.program)(self, signal) else { return };
            let has_cause = self.may_fail.load(Relaxed) || self.is_disposable.load(Relaxed);
            check("a program ends only for a cause", has_cause, || format!("{error:#}"));
            self.state.lock().has_failed = true;
            note(format_args!("{} has exited: {error:#}", self.name()));
        });
        self.state.lock().process = Some((process, stop));
    }

    /// Kills the program, and keeps it down until [`Self::restart`].
    pub fn kill(&self) {
        self.state.lock().holds += 1;
        self.process().inspect(|process| process.kill());
    }

    /// Cuts the power, and keeps the program down until [`Self::restart`].
    pub fn cut_power(&self) {
        self.state.lock().holds += 1;
        self.host.cut_power();
    }

    /// Asks the program to stop, and keeps it down until [`Self::restart`].
    pub fn stop(&self) {
        self.state.lock().holds += 1;
        let signal = self.state.lock().process.as_ref().map(|(_, signal)| signal.clone());
        signal.inspect(CancellationToken::cancel);
    }

    /// Releases the hold of one kill, power cut or stop. When no hold remains, the program restarts as soon as its old
    /// process has exited.
    pub fn restart(&'static self) {
        self.state.lock().holds -= 1;
        self.start_if_due();
    }

    pub(crate) fn make_disposable(&self) {
        self.is_disposable.store(true, Relaxed);
    }

    /// Sets whether the machine has a fault that permits its program to exit with an error.
    pub fn excuse_failures(&self, has_fault: bool) {
        self.has_bad_disk.store(has_fault, Relaxed);
        self.may_fail.fetch_or(has_fault, Relaxed);
    }
}
