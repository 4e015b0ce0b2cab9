//! Starts faults at random times. Each runs on a thread of its own, so they overlap.

use std::fmt::Display;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use parking_lot::Mutex;
use rand::{random_bool, random_range, random_ratio};
use twin_sim_kernel::{Host, now};
use twin_workloads::ledger::{Deadline, note, report, set_deadline};
use twin_workloads::{join_all, pick};

use super::{Fault, Sickness};
use crate::limits::{AIM_TIMEOUT, AIMED_ONE_IN, FAULT_DURATION_MAX, FAULT_PAUSE_MAX, KILLS_MAX, LONG_FAULT_ONE_IN};
use crate::plan::name;
use crate::run::expect_progress;
use crate::world::{Machine, World};

/// The time and the host of the latest rare event, such as an election.
static LAST_EVENT: Mutex<Option<(Duration, Host)>> = Mutex::new(None);

/// Records a rare event on the calling thread's host, so that a fault can target that host.
pub(crate) fn note_event() {
    *LAST_EVENT.lock() = Some((now(), Host::current()));
}

/// State shared by all faults of a run.
#[derive(Default)]
pub(super) struct Shared {
    kills: AtomicU32,
    names: AtomicU32,
    /// Held while the operator changes the cluster's nodes or cells, to serialise those changes.
    pub(super) maintenance: Mutex<()>,
    /// The machines whose disk has a fault.
    pub(super) faulty_disks: Mutex<Vec<Host>>,
}

/// One fault that is about to happen.
pub(super) struct Injection {
    pub(super) world: &'static World,
    pub(super) shared: &'static Shared,
    pub(super) target: &'static Machine,
    fault: Fault,
    pub(super) duration: Duration,
}

impl Injection {
    /// Prepares a fault that is not part of the random schedule.
    pub(super) fn alone(world: &'static World, target: &'static Machine, fault: Fault, duration: Duration) -> Self {
        Self { world, shared: Box::leak(Box::default()), target, fault, duration }
    }

    /// Injects the fault, and returns when it has ended.
    pub(super) fn run(self) {
        self.fault.inject(&self);
    }

    /// Counts and logs the fault. A fault that does not apply to this world returns without calling this method.
    pub(super) fn begin(&self, detail: impl Display) {
        let name = name(&self.fault);
        report().faults.add(&name, 1);
        note(format_args!("{name} {detail}, for {:.1} s", self.duration.as_secs_f64()));
    }

    /// Waits for the fault's duration.
    pub(super) fn hold(&self) {
        sleep(self.duration);
    }

    /// Returns an unused name for an added node or cell.
    pub(super) fn new_name(&self) -> String {
        format!("extra-{}", self.shared.names.fetch_add(1, Relaxed) + 1)
    }

    /// Counts `count` process kills, and returns whether the run is still within `KILLS_MAX`.
    pub(super) fn may_kill(&self, count: usize) -> bool {
        self.shared.kills.fetch_add(count as u32, Relaxed) + count as u32 <= KILLS_MAX
    }
}

/// Injects the plan's faults for the plan's duration, and returns when all of them have ended.
pub(crate) fn inject_randomly(world: &'static World) {
    let shared: &'static Shared = Box::leak(Box::default());
    let end = now() + Duration::from_secs(world.plan.seconds);
    // Varies the maximum fault duration between runs: short faults leave the cluster time to make progress between
    // faults, and long faults overlap.
    let usual_max = FAULT_DURATION_MAX / pick(&[1, 2, 4]);

    let mut running = Vec::new();
    set_deadline(Deadline::Never);

    loop {
        let aimed = if random_ratio(1, AIMED_ONE_IN) { await_event() } else { None };
        sleep(random_range(Duration::ZERO..if aimed.is_some() { FAULT_PAUSE_MAX / 100 } else { FAULT_PAUSE_MAX }));
        if now() >= end {
            break;
        }
        if world.plan.faults.is_empty() {
            continue;
        }

        let fault =
            if world.plan.is_impatient() && random_bool(0.5) { Fault::Impatience } else { pick(&world.plan.faults) };
        // Pauses always get the full maximum duration, because a pause does most harm if it outlasts an election.
        let usual_max = if fault == Fault::Pause { FAULT_DURATION_MAX } else { usual_max };
        let longest = if random_ratio(1, LONG_FAULT_ONE_IN) { 4 * FAULT_DURATION_MAX } else { usual_max };
        let duration = random_range(Duration::ZERO..longest).min(end.saturating_sub(now()));

        let injection = Injection { world, shared, target: choose_target(world, aimed), fault, duration };
        running.push(std::thread::spawn(move || injection.run()));
    }

    // From here on only the operator's unfinished actions remain, and they must complete within the progress deadline.
    expect_progress();
    join_all(running);

    if world.plan.faults.contains(&Fault::Sickness) && world.nodes.len() >= 3 && !world.plan.is_impatient() {
        Sickness::random(world).inject(world);
    }
}

/// Waits for the next rare event, and returns its host. Returns `None` if no event occurs within `AIM_TIMEOUT`.
fn await_event() -> Option<Host> {
    let began = now();
    while now() < began + AIM_TIMEOUT {
        sleep(Duration::from_millis(2));
        if let Some((_, host)) = LAST_EVENT.lock().filter(|(at, _)| *at > began) {
            return Some(host);
        }
    }
    None
}

/// Chooses the machine for a fault. Favours `aimed`, the host of a recent rare event. Otherwise favours nodes over
/// boxes.
fn choose_target(world: &World, aimed: Option<Host>) -> &'static Machine {
    let machines = world.machines();
    match machines.iter().find(|machine| Some(machine.host) == aimed) {
        Some(machine) if random_bool(0.7) => machine,
        _ if random_bool(0.5) => pick(&world.nodes).machine,
        _ => pick(&machines),
    }
}
