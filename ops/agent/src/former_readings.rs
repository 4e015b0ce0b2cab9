//! Forwards the readings of a device that was moved, replaced or deleted during an outage to the record of its former
//! place.
//!
//! **Invariant:** a report is discarded only once the cell has committed it.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::time::{Instant, sleep_until};
use twin_automation::limits::FORMER_READINGS_MAX;
use twin_automation::store::box_request;
use twin_core::request::TypedRequest as _;
use twin_gateway::{StrandedReport, TwinId, WallTime};

use crate::agent::Agent;
use crate::cell_link::ask;
use crate::limits::{DELETIONS_EVERY, FORMER_READINGS_BYTES_MAX};

/// Periodically forwards the readings of devices that have left. Never returns.
pub(crate) async fn run(agent: Arc<Agent>) {
    let mut session = None;
    // Each device's departure time, as the cell reported it in this session; `None` if the record has no such device.
    let mut departures: HashMap<TwinId, Option<WallTime>> = HashMap::new();
    loop {
        sleep_until(Instant::now() + DELETIONS_EVERY).await;
        let before = std::mem::replace(&mut session, agent.gateway.session());
        let devices = session.map_or_default(|_| agent.gateway.stranded_devices());
        departures.retain(|id, _| session == before && devices.contains(id));
        for id in devices {
            if let Err(error) = forward(&agent, &id, &mut departures).await {
                tracing::debug!(twin = %id, %error, "failed to send the readings of a device that has left the site");
            }
        }
    }
}

async fn forward(agent: &Agent, id: &TwinId, departures: &mut HashMap<TwinId, Option<WallTime>>) -> anyhow::Result<()> {
    if !departures.contains_key(id) {
        departures.insert(id.clone(), ask(agent, request(id, &[])).await?);
    }
    while let Some(left_at) = departures[id] {
        let mut reports = agent.gateway.stranded_reports(id, left_at, FORMER_READINGS_MAX);
        if reports.is_empty() {
            break;
        }
        while reports.len() > 1 && request(id, &reports).into_wire().encode().len() > FORMER_READINGS_BYTES_MAX {
            reports.truncate(reports.len() / 2);
        }
        let taken_until = ask(agent, request(id, &reports)).await?;
        departures.insert(id.clone(), taken_until);
        let taken = reports.iter().filter(|report| Some(report.measured_at) < taken_until);
        agent.gateway.discard_dead_letters(&taken.map(|report| report.id).collect::<Vec<_>>()).await?;
    }
    Ok(())
}

fn request(id: &TwinId, reports: &[StrandedReport]) -> box_request::FormerReadings {
    let reports = reports.iter().map(|report| (report.measured_at, report.is_approximate, report.ops.clone()));
    box_request::FormerReadings { twin: id.clone(), reports: reports.collect() }
}
