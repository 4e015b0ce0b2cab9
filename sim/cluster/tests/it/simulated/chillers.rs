//! Scenarios in which every spoilt chiller must be detected.

use std::thread::sleep;
use std::time::{Duration, SystemTime};

use serde_json::json;
use twin_sim_cluster::{Plan, Workload, back_up, scenario, start_chillers};
use twin_workloads::coverage::Probe;

/// The probes work, so only the typo in the restored template keeps the temperature from reaching the twins. The
/// chillers are checked after the restore.
#[twin_sim_kernel::test]
fn a_fault_that_returns_with_a_restore_is_noticed() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        let chain = start_chillers(world);
        let messages = json!({"twin": "{/id}", "reported": {"celsius": "/celcius", "battery": "/battery"}});
        chain.edit("templates/chiller-posted", &json!({ "messages": messages }));
        chain.edit("rules/thaw", &json!({"when": "properties.reported.celsius > 80"}));

        world.node(0).cut_power();
        world.node(0).restart();
        sleep(Duration::from_secs(5));
        back_up(world);
    });
}

/// Each cause of a lapse has its own alarm in the store, and clearing one alarm must not be mistaken for clearing
/// another.
#[twin_sim_kernel::test]
fn a_garbled_probe_stays_known_through_a_mistyped_policy_and_a_new_leader() {
    scenario(Plan::default(), |world| {
        let chain = start_chillers(world);
        for probe in [Probe::Garbling, Probe::Omitting] {
            chain.set_probe("chiller-r-box", probe);
            sleep(Duration::from_secs(5));
        }
        chain.edit("policies/thaw", &json!({"alarms": ["thwa"]}));

        let leader = world.node(world.leader());
        leader.kill();
        sleep(Duration::from_secs(3));
        leader.restart();
        chain.spoil_all(false);

        chain.edit("policies/thaw", &json!({}));
        chain.spoil_all(false);
    });
}

#[twin_sim_kernel::test]
fn faults_that_leave_each_rule_looking_healthy_are_noticed() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        let chain = start_chillers(world);
        let while_defrosting = "properties.reported.celsius > tags.limit AND properties.reported.defrost = false";
        chain.edit("rules/thaw", &json!({ "when": while_defrosting }));
        chain.retag("chiller-r-bus", &json!({"limit": 80}));
        chain.set_probe("chiller-w-box", Probe::Shorted);
        chain.set_probe("chiller-w-mqtt", Probe::Dead);
        chain.set_probe("chiller-w-store-1", Probe::Dead);
        chain.replace("chiller-w-store-1");

        chain.spoil_all(false);
    });
}

/// The replacement is dated an hour in the future, so all of the new probe's readings seem to precede it. The
/// workload's final check repairs the probe, and requires that it is watched.
#[twin_sim_kernel::test]
fn a_probe_that_is_replaced_while_the_nodes_clock_is_ahead_is_recorded_once_the_clock_is_corrected() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        let chain = start_chillers(world);
        let node = &world.node(0).host;
        chain.set_probe("chiller-r-store-1", Probe::Dead);

        node.set_wall_clock(SystemTime::now() + Duration::from_secs(3600));
        chain.replace("chiller-r-store-1");
        // The clock stays slightly ahead, so that readings do not arrive with an age of zero.
        node.set_wall_clock(SystemTime::now() + Duration::from_millis(100));
    });
}

#[twin_sim_kernel::test]
fn the_marks_alone_catch_a_careless_operator() {
    let plan = Plan { nodes: 1, workloads: vec![Workload::Coverage], has_loss_checks: false, ..Plan::default() };
    scenario(plan, |_| sleep(Duration::from_secs(15)));
}
