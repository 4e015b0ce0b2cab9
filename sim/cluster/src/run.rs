//! The phases of a run: build the world, start the workloads, inject faults, let the world settle, and check it.

use std::sync::mpsc;

use twin_workloads::ledger::{self, Deadline, Settings, note, now, report, timestamped};

use crate::limits::{RETRY_PAUSE, SETTLE_TIMEOUT};
use crate::plan::Plan;
use crate::world::World;
use crate::{faults, logging, workloads};

/// The file in a simulation's folder that holds its report.
pub(crate) const REPORT_FILE: &str = "report.json";

/// Resets the progress deadline: the world must settle within the next 60 simulated seconds.
pub(crate) fn expect_progress() {
    ledger::set_deadline(Deadline::At(now() + SETTLE_TIMEOUT));
}

/// Runs a plan with random faults. Call it once, in a simulation. Panics if a check fails.
pub fn run(plan: Plan) {
    if plan.is_impatient() {
        // Runs no workloads, because recovering a cell may lose writes, which their checks would report as failures.
        let plan = Plan { nodes: 3, cells: 1, stores: 4, workloads: Vec::new(), ..plan };
        return scenario(plan, faults::run_impatiently);
    }
    scenario(plan, faults::inject_randomly);
}

/// Like [`run`], but `script` injects the faults, and must end them. The script's waits must complete within 60
/// simulated seconds.
pub fn scenario(plan: Plan, script: impl FnOnce(&'static World) + Send + 'static) {
    let on_event = faults::note_event;
    ledger::open(Settings {
        clock: twin_sim_kernel::now,
        retry_pause: RETRY_PAUSE,
        stops_at_violation: true,
        on_event,
    });
    logging::start();
    plan.knobs.set();
    // Tokio's first runtime creates a global socket for signals, which must not belong to a process that can be killed.
    drop(tokio::runtime::Runtime::new());
    report().plan = plan.to_string();
    let (finish, finished) = mpsc::channel();
    let abort = finish.clone();
    std::panic::set_hook(Box::new(move |panic| {
        let host = twin_sim_kernel::Host::current().name();
        let failure = timestamped(format_args!("on {host}, {}", panic.to_string().replace('\n', " ")));
        // Printed at once, since some panics abort the process.
        println!("{failure}");
        report().failure.get_or_insert(failure);
        // Sending may fail, because only the first message is received.
        let _ = abort.send(());
    }));
    std::thread::spawn(move || {
        expect_progress();
        let world = World::build(plan);
        for workload in &world.plan.workloads {
            workload.start(world);
        }
        note("workloads started");
        expect_progress();
        script(world);
        note("faults ended");
        world.finish();
        workloads::set_back(world);
        workloads::restore_in_place(world);
        finish.send(())
    });
    finished.recv().expect("the panic hook keeps a sender");

    let report = report().clone();
    let json = serde_json::to_vec(&report).expect("a report is plain data");
    std::fs::write(std::env::temp_dir().join(REPORT_FILE), json).expect("cannot write the report");
    if report.failure.is_some() {
        print!("{report}");
        // The panic hook has already recorded the cause.
        std::panic::resume_unwind(Box::new(()));
    }
}
