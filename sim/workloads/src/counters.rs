//! Reads and observes the twins of [`Device`]s that report an increasing counter. **Each report takes effect once, and
//! no report is lost.**
//!
//! The driver runs the devices, either with a [`reporter`](crate::reporter) or over [`mqtt`](crate::mqtt).

use std::collections::BTreeMap;

use anyhow::{anyhow, ensure};
use serde_json::{Value, json};

use crate::device::{Device, Reading};
use crate::json::{items, text};
use crate::ledger::{check_count, poll, settle, tally};
use crate::observer;
use crate::office::Office;
use crate::testbed::{Testbed, pick};

/// The law that no report takes effect more than once.
pub const ONCE: &str = "each report takes effect once";
/// The law that no acknowledged report is lost.
pub const NOT_LOST: &str = "no acknowledged report is lost";
/// The law that every report in a gateway's outbox reaches the cluster.
pub const ARRIVES: &str = "each report in an outbox arrives";
/// The law that a twin's version never decreases.
pub const MONOTONIC: &str = "no version goes back";
/// The law that no report is permanently refused, which would make it a dead letter.
pub const NOT_REFUSED: &str = "no report is refused";
/// The law that an observer receives every event.
pub const EVENTS_ARRIVE: &str = "each event reaches an observer";

/// Name of the rare event that is recorded when an operator removes a cell. The cell's retained events are then lost.
pub const CELL_REMOVED: &str = "cell removed";

/// Name of the total that counts promised reports: reports that are durable in an outbox or in the cluster.
pub const PROMISED: &str = "reports promised";
/// Name of the total that counts acknowledged reports.
pub const ACKNOWLEDGED: &str = "reports acknowledged";
/// Name of the total that counts promised events: events that are durable in an outbox or in the cluster.
pub const EVENTS: &str = "events promised";
/// Name of the total that counts checked reads of twins.
pub const READ: &str = "twins read";
/// Name of the total that counts the `reported` events that an observer has checked.
pub const OBSERVED: &str = "reports observed";

/// Number of threads that register devices concurrently, so that thousands of registrations share commits.
const REGISTRARS: usize = 8;
const READ_PAUSE_MS: u64 = 300;

/// Creates the twins `PREFIX0`, `PREFIX1` and so on in a store.
pub fn create(testbed: &Testbed, store: &str, prefix: &str, count: usize) -> &'static [Device] {
    let devices = named(prefix, count);
    register(devices, |device| testbed.office.put(&device.path(), json!({ "site": store })));
    devices
}

/// Returns the devices `PREFIX0`, `PREFIX1` and so on.
pub fn named(prefix: &str, count: usize) -> &'static [Device] {
    (0..count).map(|number| Device::new(format!("{prefix}{number}"))).collect::<Vec<_>>().leak()
}

/// Sends a request for each device, several at a time, and returns the responses in order.
pub fn register(devices: &[Device], request: impl Fn(&Device) -> Value + Sync) -> Vec<Value> {
    std::thread::scope(|scope| {
        let shares = devices.chunks(devices.len().div_ceil(REGISTRARS));
        let registrars: Vec<_> =
            shares.map(|share| scope.spawn(|| share.iter().map(&request).collect::<Vec<_>>())).collect();
        registrars.into_iter().flat_map(|registrar| registrar.join().expect("cannot register a device")).collect()
    })
}

/// Adds checks of the twins during the run, in restored backups, and at the end of the run. Must be called before the
/// devices report.
///
/// `devices` must include every device whose id starts with `prefix`.
pub fn start(testbed: &'static Testbed, prefix: &str, devices: &'static [&Device]) {
    let office = &testbed.office;
    observer::start(testbed, prefix, devices);

    testbed.repeat(READ_PAUSE_MS, move || {
        let device = pick(devices);
        let known = device.known();
        if let Some(twin) = office.try_once("GET", &device.path(), Value::Null) {
            device.check(Reading::of(&twin), known);
            tally(READ, 1);
        }
    });

    // Listing bypasses the twins' actors. Longer lists are read less often, so that they barely affect the load.
    testbed.repeat(2 * READ_PAUSE_MS + 10 * devices.len() as u64, move || {
        _ = check_list(office, &pick(&testbed.stores), devices);
    });

    testbed.in_backups(move || {
        let known: Vec<_> = devices.iter().map(|device| device.known()).collect();
        move |restored| {
            for (device, known) in devices.iter().zip(known) {
                device.check(Reading::of(&restored.get(&device.path())), known);
            }
        }
    });

    testbed.after_faults(move || {
        let before: Vec<u64> = devices.iter().map(|device| device.promised()).collect();
        settle("devices report after the faults", || {
            let silent = devices.iter().zip(&before).find(|(device, before)| device.promised() == **before);
            silent.map_or(Ok(()), |(device, _)| Err(anyhow!("{device:?}")))
        });
    });

    testbed.at_end(move || {
        for device in devices {
            let last = await_reports(office, device);
            check_count(ARRIVES, last.missing(device.promised()), || format!("{device:?}: {last:?}"));
        }
    });

    testbed.after_restore(move |restored| {
        for device in devices {
            let before = device.promised();
            settle("devices continue after a restore", || {
                let reading = Reading::of(&restored.get(&device.path()));
                ensure!(reading.counter > before, "{device:?}: {reading:?}");
                Ok(())
            });
        }
    });
}

/// Checks a store's twins, page by page. Stops after the last page or at the first failed request.
fn check_list(office: &Office, store: &str, devices: &[&Device]) -> Option<()> {
    let known: BTreeMap<&str, _> =
        devices.iter().map(|device| (device.id.as_str(), (device, device.known()))).collect();
    let mut cursor = String::new();
    loop {
        let page = office.try_once("GET", &format!("twins?site={store}&limit=1000{cursor}"), Value::Null)?;
        for twin in items(&page["twins"]) {
            if let Some((device, known)) = known.get(text(&twin["deviceId"])) {
                device.check(Reading::of(twin), *known);
                tally(READ, 1);
            }
        }
        cursor = format!("&cursor={}", page["next"].as_str()?);
    }
}

/// Waits until a device's promised reports are all acknowledged or visible in its twin, and returns the twin's last
/// reading.
pub(crate) fn await_reports(office: &Office, device: &Device) -> Reading {
    let (Ok(last) | Err(last)) = poll(|| {
        let is_acknowledged = device.acknowledged() >= device.promised();
        let known = device.known();
        let reading = Reading::of(&office.get(&device.path()));
        device.check(reading, known);
        if is_acknowledged || reading.counter >= device.promised() { Ok(reading) } else { Err(reading) }
    });
    last
}
