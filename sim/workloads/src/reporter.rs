//! The device-side code of counting devices, which report through the SDK or through an agent.
//!
//! A device makes one report at a time, so a kill leaves at most one counter value whose report may or may not be
//! durable. The next run reports that value again.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use twin_gateway::{Gateway, NotAcked, Options, Receipt, TwinId};

use crate::agent::Agent;
use crate::device::{Device, Step};
use crate::testbed::{PAUSE_STEP, Testbed};

/// Maximum number of unacknowledged reports per device. Large enough for whole batches to be in flight at a kill.
const WINDOW: usize = 64;
const REPORTS_PER_EVENT: u64 = 4;

/// How a device reports.
#[derive(Clone, Debug)]
pub struct Pace {
    /// The range of the random interval between two reports. A device that falls behind schedule catches up.
    pub interval: RangeInclusive<Duration>,
    /// Whether some reports are followed by an event. Events can reveal a message that is applied twice in a row;
    /// reports cannot, because repeating a report does not change the twin.
    pub has_events: bool,
}

/// Sets the gateway options that counting devices need.
pub fn configure(options: &mut Options) {
    // Disable coalescing, because the checks would count merged reports as missing.
    options.coalesce = false;
    options.wait_at_cap = true;
}

/// Reports through the SDK while `has_load` returns true, and then waits for the acknowledgements. Returns errors from
/// the outbox and from `record`.
pub async fn report(
    gateway: Gateway,
    device: &Device,
    pace: Pace,
    has_load: impl Fn() -> bool,
    record: impl Fn(Step) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let twin = TwinId::new(&device.id)?;
    let (sender, mut receipts) = mpsc::channel::<(u64, Receipt)>(WINDOW);

    let reports = async {
        let sender = sender;
        // Stagger the first reports of devices that start together.
        let mut due = Instant::now() + rand::random_range(Duration::ZERO..=*pace.interval.end());
        for counter in device.promised() + 1.. {
            while Instant::now() < due && has_load() {
                sleep_until(due.min(Instant::now() + PAUSE_STEP)).await;
            }
            if !has_load() {
                break;
            }

            device.attempts.fetch_add(1, Relaxed);
            let receipt = gateway.report(&twin, &json!({ "counter": counter })).await?;
            record(Step::Promised(counter))?;
            sender.send((counter, receipt)).await?;
            if pace.has_events && counter.is_multiple_of(REPORTS_PER_EVENT) {
                gateway.event(&twin, "tick", &json!(counter)).await?;
                record(Step::EventPromised(counter))?;
            }

            due += rand::random_range(pace.interval.clone());
        }
        anyhow::Ok(())
    };

    let acknowledgements = async {
        while let Some((counter, receipt)) = receipts.recv().await {
            match receipt.acked().await {
                Ok(()) => record(Step::Acknowledged(counter))?,
                Err(error @ NotAcked::ShutDown) => return Err(error.into()),
                Err(error) => {
                    tracing::error!(device = device.id, counter, %error, "report refused");
                    record(Step::Refused(counter))?;
                }
            }
        }
        Ok(())
    };

    tokio::try_join!(reports, acknowledgements).map(drop)
}

/// Starts a client that reports through an agent, with a mean pause of `pause_ms`. An agent does not expose
/// acknowledgements.
pub fn report_through(testbed: &'static Testbed, agent: &'static Agent, device: &'static Device, pause_ms: u64) {
    let report = move || {
        let counter = device.promised() + 1;
        agent.report(&device.id, &json!({ "counter": counter })).map(|()| device.record(Step::Promised(counter)))
    };
    // Use a plain thread instead of a testbed client, because clients end with the load and this device must report
    // again after a restore.
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(Duration::from_millis(rand::random_range(1..=2 * pause_ms)));
            if testbed.has_load() {
                drop(report());
            }
        }
    });
}
