//! A behaviour on counting devices. Each of its turns sends a message to one twin, the adder, which sums the reports.
//! **Each report is counted once, and the messages of a device keep their order.**
//!
//! While a twin's mailbox has a backlog, several reports merge into one turn, so each message carries its turn's report
//! `count`.

use std::sync::atomic::Ordering::Relaxed;

use anyhow::ensure;
use serde_json::{Value, json};
use twin_client::AlarmFilter;

use crate::counters::await_reports;
use crate::device::Device;
use crate::json::number;
use crate::ledger::{check_count, poll, retry, tally};
use crate::office::Office;
use crate::testbed::Testbed;

/// The law that the adder's sum equals the number of reports. Each missing or extra report is one violation.
pub const SUM: &str = "messages add up to the reports";
/// The law that each device's own count equals its number of reports. Each missing or extra report is one violation.
pub const OWN_COUNT: &str = "each report is in one turn";
/// The law that each device's messages arrive in order.
pub const ORDERED: &str = "a device's messages keep their order";
/// The law that no turn fails: there is no `behaviour-failed` alarm and no `lastError`.
pub const NO_FAILURE: &str = "no turn fails";

/// Name of the total that holds the number of reports that the adder has counted.
pub const COUNTED: &str = "reports counted by a behaviour";
/// Name of the total that holds the number of the adder's turns.
pub const TURNS: &str = "turns of the counting behaviour";

/// The name of the adding twin, and of its behaviour.
const ADDER: &str = "adder";
/// The script of the counting behaviour. It relies on a device's id ending with its index.
const DEVICE_SCRIPT: &str = "function turn({ id, change, count, state }) {
    const payload = { device: Number(id.split('-').pop()), before: state ?? 0, count, counter: change?.counter };
    return { state: payload.before + count, send: [{ to: 'adder', name: 'reports', payload }] };
}";
/// The adder's script. It keeps only the last digit of each device's count, which suffices to reveal a lost, repeated
/// or reordered message and fits the state size limit. `firstWrong` records when a device's count first differed from
/// its reported counter.
const ADDER_SCRIPT: &str = "function turn({ message: { payload }, now, state }) {
    const { device, before, count, counter } = payload;
    const { total = 0, misordered = 0, digits = '', firstWrong } = state ?? {};
    const old = digits.padEnd(device + 1, '0');
    return { state: {
        total: total + count,
        firstWrong: firstWrong ?? (counter && counter !== before + count ? { now, ...payload } : null),
        misordered: misordered + (Number(old[device]) === before % 10 ? 0 : 1),
        digits: old.slice(0, device) + (before + count) % 10 + old.slice(device + 1),
    } };
}";

/// Creates the adder in `store`, and defines its behaviour and the counting behaviour for the devices whose id starts
/// with `prefix`. Must be called before the devices report.
pub fn start(testbed: &'static Testbed, store: &'static str, prefix: &str, devices: &'static [Device]) {
    let office = &testbed.office;
    office.put(&format!("twins/{ADDER}"), json!({ "site": store }));
    let selection = format!("STARTSWITH(deviceId, '{prefix}')");
    office.put("behaviours/counting", json!({"where": selection, "on": ["reported"], "code": DEVICE_SCRIPT}));
    let selection = format!("deviceId = '{ADDER}'");
    office.put(&format!("behaviours/{ADDER}"), json!({"where": selection, "on": ["message"], "code": ADDER_SCRIPT}));
    // Waiting for the adder's behaviour suffices: it was defined last, so a cell that has it also has the counting
    // behaviour.
    retry("assigning a behaviour", || {
        ensure!(behaviour(office, ADDER)["behaviour"] == ADDER, "the cell has not loaded it");
        Ok(())
    });
    testbed.at_end(move || check_counts(office, store, devices));
}

/// Returns the number of reports that the adding twin has counted.
pub fn counted(office: &Office) -> u64 {
    state_of(&behaviour(office, ADDER), "total")
}

fn behaviour(office: &Office, twin: &str) -> Value {
    office.get(&format!("twins/{twin}/behaviour"))
}

/// Reads a numeric member of the adder's state. Returns 0 before the adder's first turn, when the state is `null`.
fn state_of(adder: &Value, name: &str) -> u64 {
    if adder["state"].is_null() { 0 } else { number(&adder["state"][name]) }
}

/// The result of comparing the behaviours' states with the devices' counters.
struct Comparison {
    adder: Value,
    /// Difference between the adder's total and the number of reports.
    sum_error: u64,
    /// Sum of the differences between each device's own count and its number of reports.
    own_error: u64,
    /// The `lastError` of each twin's behaviour, for the twins that have an error.
    failures: Vec<String>,
}

fn compare(office: &Office, devices: &[Device]) -> Comparison {
    let adder = behaviour(office, ADDER);
    let mut reports = 0;
    let mut own_error = 0;
    let mut failures = Vec::from_iter(adder["lastError"].as_str().map(str::to_owned));
    for device in devices {
        let counter = await_reports(office, device).counter;
        let own = behaviour(office, &device.id);
        let count = own["state"].as_u64().unwrap_or(0);
        // When a restarted device repeats a number, the twin does not change, but the behaviour still counts a report.
        let possible = count.clamp(counter, device.attempts.load(Relaxed).max(counter));
        reports += possible;
        own_error += count.abs_diff(possible);
        failures.extend(own["lastError"].as_str().map(str::to_owned));
    }
    Comparison { sum_error: state_of(&adder, "total").abs_diff(reports), adder, own_error, failures }
}

fn check_counts(office: &Office, store: &str, devices: &[Device]) {
    let (Ok(last) | Err(last)) = poll(|| {
        let found = compare(office, devices);
        if found.sum_error + found.own_error == 0 { Ok(found) } else { Err(found) }
    });
    let Comparison { adder, sum_error, own_error, mut failures } = last;
    // Include cleared alarms, because a twin's next successful turn clears the alarm.
    for cleared in [false, true] {
        let mut filter = AlarmFilter::default();
        filter.cleared = cleared;
        filter.site = Some(store.to_owned());
        let alarms = retry("listing alarms", || office.client().alarms(&filter).collect::<Result<Vec<_>, _>>());
        let failed = alarms.into_iter().filter(|alarm| alarm.name == "behaviour-failed");
        failures.extend(failed.map(|alarm| alarm.details.to_string()));
    }
    check_count(NO_FAILURE, failures.len() as u64, || failures[0].clone());
    check_count(OWN_COUNT, own_error, || format!("wrong by {own_error}: {adder}"));
    check_count(SUM, sum_error, || format!("wrong by {sum_error}: {adder}"));
    check_count(ORDERED, state_of(&adder, "misordered"), || adder.to_string());
    tally(COUNTED, state_of(&adder, "total"));
    tally(TURNS, number(&adder["turns"]));
}
