//! Scenarios in which every spoilt chiller must be detected.

use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use twin_sim_cluster::{Plan, back_up, scenario, start_chillers};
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
