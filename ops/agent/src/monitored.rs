//! Asks the cell, a page of twins at a time, which values of each device are monitored: read by a rule or a series.
//!
//! Monitored values are treated specially: they expire, are reported again for polled devices, and are the last to be
//! merged in a full outbox. The box asks when a device gains a property and when definitions change. The box is not
//! notified of changed tags, so it also polls.

use std::sync::Arc;

use tokio::time::{Instant, sleep_until};
use twin_automation::limits::SYNC_TWINS_MAX;
use twin_automation::store::{MonitoredValues, box_request};
use twin_backoff::Backoff;
use twin_gateway::{TwinId, TwinLink};

use crate::agent::Agent;
use crate::cell_link::ask;
use crate::limits::{MONITORED_PAGE_EVERY, MONITORED_PASS_EVERY_MAX};
use crate::twins::{LocalTwin, lookup};

/// Marks all twins for another query to the cell.
pub(crate) fn ask_again(agent: &Agent) {
    agent.twins.lock().by_id.values_mut().for_each(|twin| twin.is_monitoring_known = false);
}

/// Periodically queries the cell for the monitored values. Never returns.
pub(crate) async fn run(agent: Arc<Agent>) {
    let mut between_passes = MONITORED_PAGE_EVERY;
    let mut pass_at = Instant::now();
    loop {
        sleep_until(Instant::now() + MONITORED_PAGE_EVERY).await;
        let page = take_page(&agent);
        if page.is_empty() {
            if Instant::now() >= pass_at {
                ask_again(&agent);
                between_passes = Backoff::new(MONITORED_PAGE_EVERY, MONITORED_PASS_EVERY_MAX).after(between_passes);
                pass_at = Instant::now() + between_passes;
            }
        } else if let Err(error) = follow(&agent, &page).await {
            tracing::debug!(%error, "failed to ask the node which values are monitored");
            let mut twins = agent.twins.lock();
            for id in &page {
                if let Some(twin) = twins.by_id.get_mut(id) {
                    twin.is_monitoring_known = false;
                }
            }
        }
    }
}

/// Returns the next page of attached twins to query, monitored twins first, and marks them as queried. A twin that
/// changes during the query is queried again.
fn take_page(agent: &Agent) -> Vec<TwinId> {
    let mut twins = agent.twins.lock();
    let mut due: Vec<_> =
        twins.by_id.iter_mut().filter(|(id, twin)| !twin.is_monitoring_known && **id != agent.own_id).collect();
    due.sort_unstable_by_key(|(id, twin)| (!twin.is_monitored, (*id).clone()));
    let attached = due.into_iter().filter(|(id, _)| matches!(agent.gateway.link(id), TwinLink::Attached(_)));
    let mut page = Vec::new();
    for (id, twin) in attached.take(SYNC_TWINS_MAX) {
        twin.is_monitoring_known = true;
        page.push(id.clone());
    }
    page
}

async fn follow(agent: &Agent, page: &[TwinId]) -> anyhow::Result<()> {
    let (distinct, indexes) = ask(agent, box_request::MonitoredValues(page.to_vec())).await?;

    let mut twins = agent.twins.lock();
    for (at, id) in page.iter().enumerate() {
        let Some(twin) = twins.by_id.get_mut(id) else { continue };
        let Some(values) = indexes.get(at).and_then(|index| distinct.get((*index)?)) else { continue };
        let values = own_values(twin, values);
        let is_monitored = !values.paths.is_empty();

        let before = twin.tracking.as_ref().map_or_default(|tracking| tracking.monitored.clone());
        if twin.is_monitored == is_monitored && before == values {
            continue;
        }

        agent.gateway.set_monitored(id, is_monitored)?;
        twin.is_monitored = is_monitored;
        if let Some(faults) = &mut twin.faults {
            faults.retain_expired(&values.paths);
        }
        twin.track().monitored = values;
        twins.unsaved.insert(id.clone());
    }
    Ok(())
}

/// Returns the monitored values that the device actually has, in the box's cache or only in the cluster's twin. The
/// filter is needed because a definition without `where` also selects devices that lack its values, such as shelf
/// labels.
fn own_values(twin: &LocalTwin, values: &MonitoredValues) -> MonitoredValues {
    let is_own = |path: &&_| {
        lookup(&twin.reported, path).is_some() || twin.faults.as_ref().is_some_and(|faults| faults.has(path))
    };
    let numbers: Vec<_> = values.numbers.iter().filter(|path| !is_own(path)).cloned().collect();
    let paths: Vec<_> = values.paths.iter().filter(is_own).chain(&numbers).cloned().collect();
    if paths.is_empty() {
        MonitoredValues::default()
    } else {
        MonitoredValues { paths, step_ms: values.step_ms, expire: values.expire, numbers }
    }
}
