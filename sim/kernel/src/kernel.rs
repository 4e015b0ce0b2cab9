//! The state of this process's single simulation, and the selection of the next thread to run.

use std::cell::Cell;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::boot::fail;
use crate::host::{Host, HostState};
use crate::limits::{BUSY_STEP, BUSY_STEPS, DURATION_MAX, NEVER, SECOND, STEP};
use crate::network::Network;
use crate::process::ProcessState;
use crate::random::Random;
use crate::scheduler::{ProcessId, Scheduler, ThreadId, Wait};
use crate::trace::Trace;

/// The simulation's state. Only the running thread and the watchdog lock it.
pub(crate) static KERNEL: Mutex<Option<Kernel>> = Mutex::new(None);

thread_local! {
    /// Whether this thread is simulated. It has no destructor, so it stays readable while the thread exits.
    pub(crate) static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

pub(crate) struct Kernel {
    pub(crate) seed: u64,
    /// The exact time, in nanoseconds since the start.
    pub(crate) now: u64,
    pub(crate) steps: u64,
    steps_when_idle: u64,
    time_limit: u64,
    /// The number of times that the running thread has read a clock since it was last scheduled.
    pub(crate) clock_reads: u32,
    /// The only thread that is currently allowed to run. Its turn lasts until it blocks or yields.
    pub(crate) running: ThreadId,
    /// A thread that has exited, and that the next running thread must reap.
    pub(crate) ended: Option<libc::pthread_t>,
    /// The process that the next new thread will belong to, if not its creator's process.
    pub(crate) spawning: Option<ProcessId>,
    pub(crate) scheduler: Scheduler,
    pub(crate) network: Network,
    pub(crate) hosts: Vec<HostState>,
    pub(crate) processes: Vec<ProcessState>,
    pub(crate) random: Random,
    pub(crate) trace: Trace,
}

/// Returns whether the calling thread belongs to a simulation.
pub fn is_simulated() -> bool {
    IS_SIMULATED.get()
}

/// Returns the exact time since the simulation started, unaffected by any host's clock faults.
pub fn now() -> Duration {
    Duration::from_nanos(with(|kernel| kernel.now))
}

/// Sets the simulation's time limit. The default is one hour.
pub fn set_time_limit(limit: Duration) {
    with(|kernel| kernel.time_limit = limit.as_secs() * SECOND);
}

/// Returns the simulation's seed.
pub fn seed() -> u64 {
    with(|kernel| kernel.seed)
}

/// Runs `work` with the hooks disabled, so that its calls go to the real C library.
pub(crate) fn outside<T>(work: impl FnOnce() -> T) -> T {
    let was_simulated = IS_SIMULATED.replace(false);
    let result = work();
    IS_SIMULATED.set(was_simulated);
    result
}

/// Runs `work` on the kernel's state, with the hooks disabled so that its calls go to the real C library.
pub(crate) fn with<T>(work: impl FnOnce(&mut Kernel) -> T) -> T {
    assert!(is_simulated(), "this thread does not belong to a simulation");
    outside(|| {
        let mut guard = KERNEL.lock().unwrap_or_else(PoisonError::into_inner);
        let kernel = guard.as_mut().expect("a simulated thread has a kernel");
        let result = work(kernel);
        kernel.wake_sockets();
        result
    })
}

impl Kernel {
    pub(crate) fn new(seed: u64, trace: Trace) -> Self {
        let mut random = Random::new(seed);
        Self {
            seed,
            now: 0,
            steps: 0,
            steps_when_idle: 0,
            time_limit: DURATION_MAX,
            clock_reads: 0,
            running: 0,
            ended: None,
            spawning: None,
            scheduler: Scheduler::default(),
            network: Network::new(random.fork()),
            hosts: Vec::new(),
            processes: Vec::new(),
            random,
            trace,
        }
    }

    pub(crate) fn process_id(&self) -> ProcessId {
        self.scheduler.threads[self.running].process
    }

    /// The running thread's process.
    pub(crate) fn process(&mut self) -> &mut ProcessState {
        let id = self.process_id();
        &mut self.processes[id]
    }

    pub(crate) fn host_id(&self) -> Host {
        self.processes[self.process_id()].host
    }

    /// The running thread's host.
    pub(crate) fn host(&mut self) -> &mut HostState {
        let index = self.host_id().index();
        &mut self.hosts[index]
    }

    /// Converts a timeout on the running thread's clock into a deadline in exact simulation time.
    pub(crate) fn deadline(&self, timeout: Option<u64>) -> u64 {
        timeout.map_or(NEVER, |timeout| self.hosts[self.host_id().index()].clock.deadline(self.now, timeout))
    }

    /// Chooses the next thread to run. If no thread is runnable, time jumps to the next timer deadline or packet
    /// arrival.
    pub(crate) fn step(&mut self) -> ThreadId {
        self.steps += 1;
        self.clock_reads = 0;
        self.now += if self.steps - self.steps_when_idle > BUSY_STEPS { BUSY_STEP } else { STEP };

        loop {
            self.scheduler.expire(self.now);
            self.network.advance(self.now);
            self.wake_sockets();

            while let Some(thread) = self.scheduler.pick(&mut self.random) {
                if let Some(held) = &mut self.processes[self.scheduler.threads[thread].process].paused {
                    held.push(thread);
                    continue;
                }
                self.trace.record(self.now, "run", thread, &[]);
                self.running = thread;
                return thread;
            }

            self.steps_when_idle = self.steps;
            if self.scheduler.wake(Wait::Idle, 1) == 0 {
                self.now = match self.scheduler.next_deadline().min(self.network.next_event()) {
                    NEVER => fail("deadlock: every thread waits without a timeout"),
                    next if next > self.time_limit => {
                        fail(&format!("no end after {} simulated seconds", self.time_limit / SECOND))
                    }
                    next => next,
                };
            }
        }
    }

    fn wake_sockets(&mut self) {
        while let Some(socket) = self.network.changed.pop_front() {
            self.scheduler.wake(Wait::Socket(socket), usize::MAX);
        }
    }
}
