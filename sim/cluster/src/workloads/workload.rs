//! The kinds of workload, and their sizes.

use std::time::Duration;

use clap::ValueEnum;
use rand::random_range;
use twin_workloads::alarms::{self, Rules};
use twin_workloads::calls::CalledCounter;
use twin_workloads::mqtt::{self, Fleet};
use twin_workloads::register::Register;
use twin_workloads::store::{Store, StoreBox};
use twin_workloads::{
    Device, changes, counters, coverage, escalations, messages, pick, reporter, sensor, swaps, transfers, turns,
};

use super::{backups, boxes, contents, setbacks};
use crate::faults::Fault;
use crate::world::{Machine, Node, World};

/// A kind of client load, with the checks that verify its results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// Devices report increasing counters through the gateway SDK. The reports feed an observer, rules with a webhook,
    /// policies and behaviours.
    Counters,
    /// A device reports an increasing counter over MQTT.
    Mqtt,
    /// Clients write and read one twin through every node. The operations must be linearizable.
    Register,
    /// Transactions move money between twins.
    Transfers,
    /// Behaviours send numbered messages within and between sites.
    Messages,
    /// Clients call a behaviour that implements a counter, through every node and through a gateway, with retries.
    Calls,
    /// An agent accepts local edits, runs a store rule, and serves two devices: one reports a counter, and the other
    /// stops responding.
    Offline,
    /// Devices are replaced and moved between sites, and two sites create the same twin id concurrently.
    Swaps,
    /// Changes run in waves, halt, and are reverted.
    Changes,
    /// Content is uploaded, and then downloaded by an agent.
    Contents,
    /// Chillers get too warm, which must be detected despite faulty probes, mistakes in definitions and a failing mail
    /// server.
    Coverage,
    /// Backups are taken under load, restored, and checked by the other workloads.
    Backups,
    /// Labels show rising prices. At the end, a restore, a recovery or a rolled-back disk loses the latest prices.
    Prices,
}

impl Workload {
    pub(crate) fn start(self, world: &'static World) {
        let testbed = world.testbed;
        match self {
            Self::Counters => start_counters(world),
            Self::Mqtt => start_mqtt(world),
            Self::Register => _ = Register::start(testbed, &pick(&testbed.stores), 1000),
            Self::Transfers => {
                // A jump of the clock expires idempotency keys.
                let has_keys = !world.plan.faults.contains(&Fault::ClockJump);
                let wants_key = if has_keys { || rand::random_bool(0.3) } else { || false };
                transfers::start(testbed, transfers::Options { clients: 2, pause_ms: 500, wants_key });
            }
            Self::Messages => messages::start(testbed),
            Self::Calls => {
                let store = pick(&testbed.stores);
                // A clock jump expires idempotency keys, which makes retries unsafe. The SDK always retries, so the
                // till, which calls through the SDK, runs only in plans without clock jumps.
                let may_retry = !world.plan.faults.contains(&Fault::ClockJump);
                let counter = CalledCounter::start(testbed, &store, may_retry);
                if may_retry {
                    boxes::start_till(world, &store, counter);
                }
            }
            Self::Offline => start_store(world),
            Self::Swaps => swaps::start(testbed),
            Self::Changes => changes::start(testbed),
            Self::Contents => contents::start(world),
            Self::Coverage => coverage::start(testbed, coverage_options(world)),
            Self::Backups => backups::start(world),
            Self::Prices => setbacks::start(world),
        }
    }
}

/// Installs the chillers of [`Workload::Coverage`] without its faults, for a scenario.
pub fn start_chillers(world: &'static World) -> &'static coverage::Chain {
    let chain = coverage::Chain::install(world.testbed, coverage_options(world));
    chain.heal_at_end(world.testbed);
    chain
}

fn coverage_options(world: &'static World) -> coverage::Options {
    coverage::Options {
        routes: &world.routes,
        webhook: &world.webhook,
        agent: boxes::start_agent(world, &world.testbed.stores[0], "cold-room"),
        brokers: brokers(world),
        has_clock_jumps: world.plan.faults.contains(&Fault::ClockJump),
        has_loss_checks: world.plan.has_loss_checks,
        is_alone: world.plan.workloads.iter().all(|other| matches!(other, Workload::Coverage | Workload::Backups)),
    }
}

pub(super) fn brokers(world: &World) -> mqtt::Brokers {
    let ca = std::fs::read_to_string(world.node(0).folder().join("ca.pem")).expect("a node has its CA");
    mqtt::Brokers::new(world.nodes.iter().map(Node::mqtt_address).collect(), &ca)
}

fn start_counters(world: &'static World) {
    let testbed = world.testbed;
    let mut gateways = Vec::new();
    for (index, store) in testbed.stores.iter().enumerate() {
        for letter in ["a", "b"].iter().take(if world.plan.shared_uplink { 2 } else { 1 }) {
            let name = format!("gateway-{}{letter}", index + 1);
            let prefix = format!("counter-{name}-");
            let devices = counters::create(testbed, store, &prefix, 2);
            if gateways.is_empty() {
                turns::start(testbed, store, &prefix, devices);
            }
            gateways.push((store, name, devices));
        }
    }

    let all: &'static [&Device] = gateways.iter().flat_map(|(_, _, devices)| *devices).collect::<Vec<_>>().leak();
    let may_overflow = world.plan.knobs.sink_queue_kib.is_some();
    alarms::start(testbed, "counter-", all, Rules { count: 6, scale: 4, may_overflow }, &world.webhook);
    escalations::start(testbed, "counter-", all, &world.webhook);
    if !world.plan.workloads.contains(&Workload::Coverage) {
        escalations::delivery::start(testbed, &world.routes);
    }
    counters::start(testbed, "counter-", all);

    for (store, name, devices) in gateways {
        boxes::start_gateway(world, store, &name, devices);
    }

    if world.plan.labels > 0 {
        let labels = counters::create(testbed, &testbed.stores[0], "shelf-label-", world.plan.labels);
        counters::start(testbed, "shelf-label-", Vec::from_iter(labels).leak());
        boxes::start_gateway(world, &testbed.stores[0], "labels", labels);
    }
}

fn start_mqtt(world: &'static World) {
    let options = mqtt::Options { devices: 1, brokers: brokers(world), pause: Duration::from_millis(300) };
    let fleet = Fleet::register(world.testbed, options);
    world.boxes.lock().push(Machine::start("lamp", 1, async move |_, stop| {
        stop.run_until_cancelled(fleet.run()).await;
        Ok(())
    }));
}

fn start_store(world: &'static World) {
    let testbed = world.testbed;
    let site: &'static str = pick(&testbed.stores).leak();
    let store_box = StoreBox::new(boxes::start_agent(world, site, "agent"));
    let store = Store::open(testbed, site, vec![store_box]);
    testbed.repeat(100, move || {
        let work = || {
            std::thread::sleep(Duration::from_millis(random_range(2_000..10_000)));
            Ok(())
        };
        store.lock().round(work).expect("sleeping cannot fail");
    });
    let meter = &counters::create(testbed, site, "meter-", 1)[0];
    counters::start(testbed, "meter-", vec![meter].leak());
    reporter::report_through(testbed, &store_box.agent, meter, 500);
    sensor::start(testbed, site, &store_box.agent, Duration::from_secs(random_range(0..=world.plan.seconds)));
}
