//! The checks find deliberate bugs. Each test stops at the first seed that fails.

use twin_sim_cluster::{Bug, Fault, Plan, Workload, run};
use twin_sim_kernel::first_failure;

fn plan(bug: Bug, fault: Fault) -> Plan {
    Plan { workloads: vec![Workload::Register], faults: vec![fault], bug: Some(bug), ..Plan::default() }
}

fn failure(name: &str, main: fn()) -> String {
    let output =
        first_failure(&format!("{}::{name}", module_path!()), 1..=100, main).expect("no seed has found the bug");
    output.lines().find(|line| line.contains("panicked")).unwrap_or(&output).to_owned()
}

#[test]
#[cfg(debug_assertions)]
fn an_early_acknowledgement_is_found() {
    let failure = failure("an_early_acknowledgement_is_found", || run(plan(Bug::AckBeforeCommit, Fault::Cut)));
    assert!(failure.contains("violated: no response is stale"), "{failure}");
}

#[test]
#[cfg(debug_assertions)]
fn a_read_without_proof_is_found() {
    let failure = failure("a_read_without_proof_is_found", || run(plan(Bug::ReadWithoutProof, Fault::Pause)));
    assert!(failure.contains("violated: no response is stale"), "{failure}");
}

#[test]
fn a_disk_that_ignores_syncs_is_found() {
    let failure = failure("a_disk_that_ignores_syncs_is_found", || {
        run(Plan { nodes: 1, ..plan(Bug::LyingDisk, Fault::PowerCut) });
    });
    assert!(failure.contains("violated: "), "{failure}");
}
