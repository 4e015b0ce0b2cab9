//! Short scenarios with scripted faults.

use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use twin_client::{EventFilter, Notice};
use twin_sim_cluster::{Fault, Knobs, Plan, Workload, run, scenario, start_agent};
use twin_sim_kernel::{Disk, DiskState, Link};
use twin_workloads::ledger::{Deadline, report, retry, set_deadline};

use super::controller::within;

#[twin_sim_kernel::test]
fn a_write_survives_a_power_cut_of_the_leader() {
    scenario(Plan::default(), |world| {
        world.office.put("twins/label-1", json!({"desired": {"price": 7}}));
        let leader = world.node(world.leader());
        leader.cut_power();
        assert_eq!(world.office.get("twins/label-1/desired/price"), 7);
        leader.restart();
    });
}

#[twin_sim_kernel::test]
fn new_nodes_start_again_after_a_power_cut() {
    scenario(Plan::default(), |world| {
        // Tests all nodes, because the founder writes its CA files differently from a node that joins. Each power cut
        // randomly keeps or loses unsynced bytes.
        let certificate = |node| std::fs::read(world.node(node).folder().join("ca.pem")).unwrap();
        let before = certificate(0);
        for node in 0..3 {
            world.node(node).cut_power();
            assert!(certificate(node) == before, "n{} has lost its CA", node + 1);
            world.node(node).restart();
        }
    });
}

#[twin_sim_kernel::test]
fn a_cell_with_a_lagging_registry_does_not_deny_a_twin_that_took_over_its_id() {
    scenario(Plan { cells: 2, ..Plan::default() }, |world| {
        assert_eq!(world.leader(), 0);
        world.office.put("twins/label-1", json!({"site": "store-1"}));
        world.office.must("DELETE", "twins/label-1", Value::Null);
        let read = || world.office.at(1).call("GET", "twins/label-1", Value::Null);
        assert!(read().is_err_and(|error| error.is("twin-not-found")));

        // n2 leads the cell of store-1, and learns late that the id has passed to another site.
        let (n1, n2) = (world.node(0).host, world.node(1).host);
        n1.set_link(n2, Link { delay: Duration::from_millis(200), ..Link::default() });
        world.office.at(0).put("twins/label-1", json!({"site": "default"}));
        assert_eq!(read().unwrap()["site"], "default");
        n1.set_link(n2, Link::default());
    });
}

#[twin_sim_kernel::test]
fn an_observer_is_told_of_a_gap_after_the_events_from_a_sites_old_cell() {
    scenario(Plan { cells: 2, ..Plan::default() }, |world| {
        let set_price =
            |price: u64| world.office.put("twins/label-1", json!({"site": "store-1", "desired": {"price": price}}));
        let mut filter = EventFilter::default();
        filter.path = Some("/desired/price".to_owned());
        let observe = |after| world.office.at(2).client().events(&filter, after).unwrap();
        let mut events = observe(None);
        set_price(1);
        events.next().unwrap().unwrap();
        let position = events.last_id().unwrap().to_owned();
        drop(events);

        // The old cell retains the event for price 2. The new cell loses the event for price 3 when its leader changes.
        set_price(2);
        world.office.put("sites/store-1", json!({"place": {"cell": "first"}}));
        world.await_health();
        set_price(3);
        world.office.must("POST", "nodes/n3/prefer", Value::Null);
        while world.leader() != 2 {
            sleep(Duration::from_millis(100));
        }

        // The old cell's leader answers late, so the new cell's reset comes first.
        let old_leader = world.node(1).process().unwrap();
        old_leader.pause();
        std::thread::spawn(move || {
            sleep(Duration::from_millis(100));
            old_leader.resume();
        });
        let events = observe(Some(&position));
        set_price(4);
        let describe = |notice| match notice {
            Ok(Notice::Event(event)) => event.json::<Value>().unwrap()["ops"][0]["value"].to_string(),
            Ok(Notice::Gap(_)) => "gap".to_owned(),
            other => panic!("{other:?}"),
        };
        let heard: Vec<String> = events.map(describe).take_while(|heard| heard != "4").collect();
        assert_eq!(heard, ["gap", "2", "gap"]);
    });
}

#[twin_sim_kernel::test]
fn a_node_whose_disk_fails_at_any_moment_of_its_start_exits_and_starts_again() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        let node = world.node(0);
        node.excuse_failures(true);
        for delay_ms in 0..20 {
            node.kill();
            node.restart();
            sleep(Duration::from_millis(delay_ms));
            node.host.set_disk(Disk { state: DiskState::Failing, ..Disk::default() });
            sleep(Duration::from_millis(100));
            node.host.set_disk(Disk::default());
            world.office.put("twins/label-1", json!({"desired": {"price": delay_ms}}));
        }
        assert_eq!(world.office.get("twins/label-1/desired/price"), 19);
    });
}

#[twin_sim_kernel::test]
fn entries_behind_a_refused_one_take_no_effect() {
    let workloads = vec![Workload::Counters, Workload::Transfers];
    run(Plan { nodes: 1, workloads, faults: vec![Fault::RefusedEntry], seconds: 8, ..Plan::default() });
    assert!(report().events.0.get("entry refused within a term").is_some_and(|count| *count > 0));
}

#[twin_sim_kernel::test]
fn a_device_that_its_box_releases_after_a_value_has_expired_stays_under_its_rule() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        world.office.put("rules/thaw", json!({"where": "STARTSWITH(deviceId, 'chiller')", "when": "properties.reported.celsius > 8", "alarm": {"severity": "critical"}}));
        let agent = start_agent(world, "store-1", "cold-room");
        for (id, is_offline) in [("chiller-1", false), ("chiller-2", true)] {
            world.office.put(&format!("twins/{id}"), json!({"site": "store-1"}));
            retry("serving", || agent.serve(id));
            let report_for = |seconds, values: Value| {
                for _ in 0..seconds {
                    agent
                        .call(
                            &format!("PUT /v1/twins/{id}/availability"),
                            Some(&json!({"state": "online", "expect": "4s"})),
                        )
                        .unwrap();
                    agent.report(id, &values).unwrap();
                    sleep(Duration::from_secs(1));
                }
            };
            let release = || agent.call(&format!("DELETE /v1/twins/{id}"), None);
            report_for(8, json!({"battery": 90, "celsius": 4}));
            if is_offline {
                world.node(0).kill();
            }
            report_for(8, json!({"battery": 90}));
            if is_offline {
                assert!(release().unwrap_err().to_string().contains("expiry-pending"));
                world.node(0).restart();
            }
            retry("releasing", release);
            retry("draining", || agent.ensure_drained());
            sleep(Duration::from_secs(2));
            assert_eq!(world.office.get(&format!("twins/{id}/reported"))["celsius"], Value::Null);
            let pairs = world.office.get("sites/store-1/coverage");
            assert!(
                pairs["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .any(|pair| pair["deviceId"] == id && pair["cause"].is_string()),
                "{pairs}"
            );
        }
    });
}

#[twin_sim_kernel::test]
#[ignore = "takes minutes"]
fn a_fleet_ten_times_larger_than_the_memory_loses_no_report() {
    let workloads = vec![Workload::Counters, Workload::Transfers];
    run(Plan {
        cells: 2,
        knobs: Knobs { memory_kib: Some(256), admitted_kib: Some(256), ..Knobs::default() },
        labels: 500,
        workloads,
        faults: Plan::random().faults,
        seconds: 30,
        ..Plan::default()
    });
    assert!(report().faults.sum() > 0);
}

#[twin_sim_kernel::test]
fn a_dead_device_stays_offline_if_its_box_loses_power_just_after_noticing() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        let agent = start_agent(world, "store-1", "cold-room");
        let machine = *world.machines().last().unwrap();
        // The box notifies the cluster and writes to its disk on different timer ticks, so several timing offsets are
        // tried.
        for phase in 0..4 {
            let path = format!("twins/sensor-{phase}");
            world.office.put(&path, json!({"site": "store-1"}));
            retry("serving", || agent.serve(&format!("sensor-{phase}")));
            sleep(Duration::from_millis(250 * phase));
            agent
                .call(&format!("PUT /v1/{path}/availability"), Some(&json!({"state": "polled", "leaseSeconds": 3})))
                .unwrap();
            let is_offline = |pause_ms| {
                sleep(Duration::from_millis(pause_ms));
                world.office.get(&path)["availability"]["state"] == "offline"
            };
            assert!((0..300).any(|_| is_offline(20)), "phase {phase}");
            machine.cut_power();
            machine.restart();
            assert!((0..10).all(|_| is_offline(400)), "phase {phase}");
        }
    });
}

#[twin_sim_kernel::test]
fn a_paused_node_soon_reaches_a_leader_that_has_restarted_meanwhile() {
    scenario(Plan::default(), |world| {
        let lead =
            || retry("choosing the leader", || world.office.at(1).attempt("POST", "nodes/n1/prefer", Value::Null));
        let [leader, standby] = [0, 2].map(|node| world.node(node));

        // Repeated, because a resumed node processes its expired timers and queued packets in random order.
        for _ in 0..4 {
            lead();
            world.await_health();

            // While the standby is paused, the leader's acknowledgements queue in its socket, so the standby measures a
            // very long round-trip time.
            let [first, second] = [leader, standby].map(|node| node.process().unwrap());
            first.pause();
            sleep(Duration::from_millis(600));
            second.pause();
            first.resume();
            sleep(Duration::from_millis(100));
            leader.kill();
            leader.restart();
            sleep(Duration::from_secs(21));
            lead();

            second.resume();
            set_deadline(Deadline::After(Duration::from_secs(15)));
            world.await_health();
        }
    });
}

#[twin_sim_kernel::test]
fn an_edit_whose_verdict_is_lost_with_the_boxs_disk_is_accepted_once() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        world.office.must("PATCH", "sites/store-1/edit-policy", json!({"editable": ["/price"]}));
        world.office.put("twins/label-1", json!({"site": "store-1", "desired": {"price": 1}}));
        let agent = start_agent(world, "store-1", "till");
        let machine = world.machines().into_iter().find(|machine| machine.name() == "till").unwrap();
        let await_edit = |state: &str| {
            retry(state, || {
                let twin = agent.twin("label-1")?;
                anyhow::ensure!(twin["edits"][0]["state"] == state, "{twin}");
                Ok(())
            });
        };
        retry("serving", || agent.serve("label-1"));
        sleep(Duration::from_secs(2));

        // The box saves the edit while the node cannot commit it. The cluster's verdict on the edit arrives after the
        // box's disk has failed.
        world.node(0).host.set_disk(Disk { state: DiskState::Hanging, ..Disk::default() });
        machine.excuse_failures(true);
        std::thread::scope(|scope| {
            scope.spawn(|| agent.call("PATCH /v1/twins/label-1/desired", Some(&json!({"price": 2}))));
            sleep(Duration::from_millis(200));
            machine.host.set_disk(Disk { state: DiskState::Failing, ..Disk::default() });
            world.node(0).host.set_disk(Disk::default());
        });
        sleep(Duration::from_secs(1));
        assert_eq!(world.office.get("twins/label-1/desired/price"), 2);

        world.node(0).kill();
        machine.kill();
        machine.host.set_disk(Disk::default());
        machine.restart();
        await_edit("pending");

        world.node(0).restart();
        await_edit("accepted");
        assert_eq!(world.office.get("sites/store-1/edits")["items"].as_array().unwrap().len(), 1);
    });
}

#[twin_sim_kernel::test]
fn a_backlog_survives_a_reboot_after_the_box_connected_to_a_node_with_an_unset_clock() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        let node = world.node(0);
        world.office.put("twins/fridge", json!({"site": "store-1"}));
        world.office.put(
            "rules/warm",
            json!({"when": "properties.reported.temperature > 8", "alarm": {"severity": "warning"}}),
        );
        let temperature = || world.office.get("twins/fridge/reported")["temperature"].clone();

        node.host.set_wall_clock(UNIX_EPOCH);
        let agent = start_agent(world, "store-1", "box");
        retry("serving", || agent.serve("fridge"));
        let report = |value: u64| retry("the agent's API", || agent.report("fridge", &json!({"temperature": value})));
        report(5);
        within(world, 30, "the box is connected", || temperature() == 5);
        node.host.set_wall_clock(SystemTime::now());
        report(9);
        within(world, 30, "the fridge is warm", || temperature() == 9);

        node.kill();
        report(4);
        let the_box = *world.machines().last().unwrap();
        the_box.cut_power();
        the_box.restart();
        node.restart();
        within(world, 30, "the reading that ends the alarm is applied", || temperature() == 4);
    });
}
