//! Simulates three days of a healthy chain, with the example folder's configuration and production delays. No e-mail
//! may be sent.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};
use twin_sim_cluster::{Plan, World, scenario, start_agent};
use twin_workloads::Agent;
use twin_workloads::ledger::{Deadline, note, now, retry, set_deadline};

const HOUR: u64 = 60;
const DEVICES: &str = include_str!("../../../../../examples/chain/devices.toml");
const PEOPLE: &str = include_str!("../../../../../examples/chain/people.toml");
const PROBES: &str =
    "[template.probe]\nid = '{site}-fridge-probe*'\nmessages = { twin = '{/id}', reported.temperature = '/t' }\n";

/// The simulation begins on 15 January at 09:00 in Berlin, so the holiday lasts from hour 39 to hour 63.
const SITES: &str =
    "site,timeZone,tags.region,closed,off\nstore-1,Europe/Berlin,north,2027-01-17..2027-01-17,tags.kind = 'freezer'\n";
const ROWS: &str = "site,device,was\nstore-1,fridge-polled,\nstore-1,fridge-defrosting,\nstore-1,freezer-1,\n";

fn apply(world: &World, sites: &str, rows: &str) {
    let folder = std::env::temp_dir().join("chain");
    let [mail, _, monitor] = world.routes.hosts().map(|host| host.to_string());
    let people = PEOPLE.replace("127.0.0.1:2525", &mail).replace("127.0.0.1:9099", &monitor);

    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("chain.toml"), [DEVICES, PROBES, &people].join("\n")).unwrap();
    fs::write(folder.join("sites.csv"), format!("{SITES}{sites}")).unwrap();
    fs::write(folder.join("devices.csv"), format!("{ROWS}{rows}")).unwrap();
    assert!(world.twinctl(&["config", "apply", &folder.to_string_lossy(), "--yes"]));
}

fn report(agent: &Agent, id: &str, values: &Value) {
    retry("reporting", || agent.serve(id).and_then(|()| agent.report(id, values)));
}

/// Renews the lease of a probe whose value never changes.
fn poll(agent: &Agent, id: &str) {
    let lease = json!({"state": "polled", "leaseSeconds": 200});
    retry("polling", || agent.call(&format!("PUT /v1/twins/{id}/availability"), Some(&lease)));
}

/// Sends the reports of the first store's box for the given minute.
fn run_first_store(agent: &Agent, minute: u64) {
    if minute == 0 {
        report(agent, "store-1-fridge-polled", &json!({"temperature": 4}));
        report(agent, "store-1-door-1", &json!({"contact": true}));
        report(agent, "store-1-label-1", &json!({"price": 1.19, "battery": 15}));
    }
    poll(agent, "store-1-fridge-polled");

    if minute.is_multiple_of(5) {
        let is_defrosting = minute % (8 * HOUR) < 10;
        report(agent, "store-1-fridge-defrosting", &json!({"temperature": if is_defrosting { 11 } else { 5 }}));
    }
    if minute.is_multiple_of(5) && !(42 * HOUR..58 * HOUR).contains(&minute) {
        report(agent, "store-1-freezer-1", &json!({"temperature": if minute / HOUR == 58 { 15 } else { -20 }}));
    }
    if minute.is_multiple_of(12 * HOUR) {
        report(agent, "store-1-door-1", &json!({"battery": 90}));
    }
}

#[twin_sim_kernel::test]
#[ignore = "takes five minutes in an optimised build"]
fn three_days_of_a_healthy_chain_send_no_e_mail() {
    twin_sim_kernel::set_time_limit(Duration::from_hours(73));
    scenario(Plan { nodes: 1, delivery_speedup: 1, ..Plan::default() }, |world| {
        set_deadline(Deadline::After(Duration::from_secs(60)));
        apply(world, "", "store-1,fridge-probe1,\n");
        let first_box = start_agent(world, "store-1", "bs-1");
        let first_machine = *world.machines().last().unwrap();
        let mut second_box = None;
        let mut probe = Some("store-1-fridge-probe1");

        let begun = now();
        for minute in 0..72 * HOUR {
            match (minute / HOUR, minute % HOUR) {
                (2, 0) => {
                    apply(world, "store-2,Europe/Berlin,north,,\n", "store-1,fridge-probe1,\nstore-2,fridge-1,\n");
                }
                (30, 0) => {
                    let agent = start_agent(world, "store-2", "bs-2");
                    report(&agent, "store-2-fridge-1", &json!({"temperature": 3}));
                    second_box = Some(agent);
                }
                (8, 10) => {
                    probe = None;
                    let rows = "store-1,fridge-probe2,store-1-fridge-probe1\nstore-2,fridge-1,\n";
                    apply(world, "store-2,Europe/Berlin,north,,\n", rows);
                }
                (9, 0) => probe = Some("store-1-fridge-probe2"),
                (12 | 50, 20) => {
                    first_machine.cut_power();
                    sleep(Duration::from_secs(50));
                    first_machine.restart();
                }
                (20 | 44, 30) => {
                    world.node(0).cut_power();
                    sleep(Duration::from_secs(180));
                    world.node(0).restart();
                }
                // Adds the other nodes late, because their idle heartbeats would dominate the run time.
                (71, 10) => _ = ["n2", "n3"].map(|name| world.add_node(name)),
                // A box learns the new nodes' addresses when it connects.
                (71, 20) => {
                    for machine in world.machines().into_iter().filter(|machine| machine.name().starts_with("bs-")) {
                        machine.cut_power();
                        machine.restart();
                    }
                }
                (71, 30) => world.node(0).cut_power(),
                (71, 32) => world.node(0).restart(),
                _ => {}
            }

            run_first_store(&first_box, minute);
            if let Some(agent) = &second_box {
                poll(agent, "store-2-fridge-1");
            }
            if let Some(id) = probe.filter(|_| minute % HOUR == 5) {
                world.office.must("POST", "templates/probe/messages", json!({"id": id, "t": 4}));
            }

            let mails = world.routes.mailbox.received();
            assert!(mails.is_empty(), "in minute {minute}: {mails:?}");
            sleep((begun + Duration::from_secs(60 * (minute + 1))).saturating_sub(now()));
        }

        note("a fridge gets warm");
        assert!(world.routes.monitor.received().len() > 70 * 60, "the heartbeat has stopped");
        report(&first_box, "store-1-fridge-polled", &json!({"temperature": 20}));
        retry("the e-mail", || world.routes.mailbox.received().pop().ok_or("none has come"));
    });
}
