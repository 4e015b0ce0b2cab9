//! Devices that report 1, 2, 3 and so on through the SDK.
//!
//! `reported.$version` starts at 1 and rises with each change, so **`version - 1 == counter`** whenever a twin is read: less means that a
//! report is missing, and more that one took effect twice.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::ensure;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use twin_gateway::{Credentials, Gateway, Lan, NotAcked, Options, TwinId};

use super::{alarms, observers};
use crate::ledger::{check, settle};
use crate::office::number;
use crate::plan::pick;
use crate::world::{Machine, World};

const DEVICES_PER_GATEWAY: usize = 2;
const REPORT_PAUSE_MAX_MS: u64 = 500;
const REPORTS_PER_EVENT: u32 = 4;
const LAN_PORT: u16 = 7443;

/// What a device's gateway has said, across its restarts.
#[derive(Default)]
pub(super) struct Device {
    pub(super) id: String,
    /// The last number that is durable in the outbox. A restart continues with the next, and repeating a number changes nothing.
    pub(super) promised: AtomicU64,
    pub(super) acknowledged: AtomicU64,
    /// The number of events that were begun. Unlike a report, an event that takes effect twice in a row shows.
    events: AtomicU64,
    /// The numbers of the events that are durable in the outbox.
    pub(super) promised_events: Mutex<Vec<u64>>,
}

impl Device {
    pub(super) fn new(id: String) -> Self {
        Self { id, ..Self::default() }
    }

    pub(super) fn path(&self) -> String {
        format!("twins/{}", self.id)
    }

    /// Checks a twin that was read after `known` was acknowledged, and returns its counter.
    pub(super) fn check(&self, twin: &Value, known: u64) -> u64 {
        let reported = &twin["properties"]["reported"];
        let counter = number(&reported["counter"]);
        // A restore adds 2^32 to every version.
        let version = number(&reported["$version"]) % (1 << 32);
        check("each report takes effect once", version == counter + 1, || format!("{}: {reported}", self.id));
        check("no acknowledged report is lost", counter >= known, || {
            format!("{}: {known} was acknowledged: {reported}", self.id)
        });
        counter
    }
}

pub(super) fn start(world: &'static World) {
    alarms::define(world);
    let mut all: Vec<&'static Device> = Vec::new();
    for (index, store) in world.stores.iter().enumerate() {
        for letter in ["a", "b"].iter().take(if world.plan.shared_uplink { 2 } else { 1 }) {
            let name = format!("gateway-{}{letter}", index + 1);
            let device = |number| Device::new(format!("counter-{name}-{number}"));
            let devices: &'static [Device] = (0..DEVICES_PER_GATEWAY).map(device).collect::<Vec<_>>().leak();
            for device in devices {
                world.office.put(&device.path(), json!({"site": store, "tags": {"kind": "counter"}}));
            }
            world.add_box(store, &name, async move |machine, nodes, credentials, stop| {
                run_gateway(
                    world,
                    machine,
                    Options::new(nodes, Credentials::from_json(credentials)?, machine.folder()),
                    devices,
                    stop,
                )
                .await
            });
            all.extend(devices);
        }
    }
    let all: &'static [&Device] = all.leak();
    observers::start(world);
    check_all(world, all);
    world.at_end(move || {
        await_reports(world, all);
        alarms::compare(world, all);
    });
}

/// Checks the devices' twins during the run, in its backups, and at its end.
pub(super) fn check_all(world: &'static World, all: &'static [&Device]) {
    world.repeat(300, move || {
        let device = pick(all);
        let known = device.acknowledged.load(Relaxed);
        world.office.try_once("GET", &device.path(), Value::Null).inspect(|twin| _ = device.check(twin, known));
    });
    world.in_backups(move || {
        let known: Vec<u64> = all.iter().map(|device| device.acknowledged.load(Relaxed)).collect();
        move |restored| {
            for (device, known) in all.iter().zip(known) {
                device.check(&restored.get(&device.path()), known);
            }
        }
    });
    world.at_end(move || await_reports(world, all));
}

fn await_reports(world: &World, all: &[&Device]) {
    for device in all {
        settle("each report in an outbox arrives", || {
            let known = device.acknowledged.load(Relaxed);
            let counter = device.check(&world.office.get(&device.path()), known);
            let promised = device.promised.load(Relaxed);
            ensure!(counter >= promised && promised > 0, "{}: {counter} of {promised}", device.id);
            Ok(())
        });
    }
}

async fn run_gateway(
    world: &'static World,
    machine: &Machine,
    mut options: Options,
    devices: &'static [Device],
    stop: CancellationToken,
) -> anyhow::Result<()> {
    // Merged reports would count as missing.
    options.coalesce = false;
    options.wait_at_cap = true;
    options.lan = world.plan.shared_uplink.then(|| Lan::new(format!("{}:{LAN_PORT}", machine.host.ip())));
    let gateway = Gateway::open(options)?;
    let mut reporters: JoinSet<_> = devices.iter().map(|device| report(world, gateway.clone(), device)).collect();
    let result = tokio::select! {
        () = stop.cancelled() => Ok(()),
        Some(failed) = reporters.join_next() => failed?,
    };
    reporters.shutdown().await;
    gateway.shutdown().await;
    result
}

/// Returns only if the outbox fails.
async fn report(world: &World, gateway: Gateway, device: &'static Device) -> anyhow::Result<()> {
    let twin = TwinId::new(&device.id)?;
    loop {
        let counter = device.promised.load(Relaxed) + 1;
        if world.has_load() || counter == 1 {
            let receipt = gateway.report(&twin, &json!({ "counter": counter })).await?;
            device.promised.store(counter, Relaxed);
            tokio::spawn(async move {
                match receipt.acked().await {
                    Ok(()) => _ = device.acknowledged.fetch_max(counter, Relaxed),
                    Err(NotAcked::ShutDown) => {}
                    Err(error) => panic!("report {counter} of {} was refused: {error}", device.id),
                }
            });
            if rand::random_ratio(1, REPORTS_PER_EVENT) {
                let number = device.events.fetch_add(1, Relaxed);
                gateway.event(&twin, "tick", &json!(number)).await?;
                device.promised_events.lock().push(number);
            }
        }
        if let Some(failure) = gateway.status().disk_failure {
            anyhow::bail!("the outbox cannot be written: {failure}");
        }
        tokio::time::sleep(Duration::from_millis(rand::random_range(1..REPORT_PAUSE_MAX_MS))).await;
    }
}
