//! Asks the cell which devices a rule or a series reads, a page at a time, so that a full outbox merges their reports last.

use std::sync::Arc;

use anyhow::bail;
use tokio::time::{Instant, sleep_until};
use twin_automation::limits::SYNC_TWINS_MAX;
use twin_automation::store::{BoxRequest, BoxResponse};
use twin_backoff::Backoff;
use twin_gateway::TwinId;

use crate::agent::Agent;
use crate::cell_link::ask;
use crate::limits::{MONITORED_PAGE_EVERY, MONITORED_PASS_EVERY_MAX};

/// Never returns.
pub(crate) async fn run(agent: Arc<Agent>) {
    let mut between_passes = MONITORED_PAGE_EVERY;
    let mut cursor = None;
    loop {
        let pause = if cursor.is_some() { MONITORED_PAGE_EVERY } else { between_passes };
        sleep_until(Instant::now() + pause).await;
        let page = page_after(&agent, cursor.as_ref());
        if !agent.gateway.status().connected || (page.is_empty() && cursor.is_none()) {
            continue;
        }
        // An earlier node does not know the request. The next pass asks again.
        let followed = follow(&agent, &page).await;
        let followed =
            followed.inspect_err(|error| tracing::debug!(%error, "failed to ask the node which twins are monitored"));
        cursor = followed.ok().and(page.get(SYNC_TWINS_MAX - 1).cloned());
        if cursor.is_none() {
            between_passes = Backoff::new(MONITORED_PAGE_EVERY, MONITORED_PASS_EVERY_MAX).after(between_passes);
        }
    }
}

fn page_after(agent: &Agent, cursor: Option<&TwinId>) -> Vec<TwinId> {
    let twins = agent.twins.lock();
    let mut ids: Vec<&TwinId> = twins.by_id.keys().filter(|id| Some(*id) > cursor && **id != agent.own_id).collect();
    ids.sort_unstable();
    ids.into_iter().take(SYNC_TWINS_MAX).cloned().collect()
}

async fn follow(agent: &Agent, page: &[TwinId]) -> anyhow::Result<()> {
    let BoxResponse::Monitored(answers) = ask(agent, BoxRequest::Monitored(page.to_vec())).await? else {
        bail!("unexpected response from the node to a request for monitored twins");
    };
    let mut twins = agent.twins.lock();
    for (id, answer) in page.iter().zip(answers) {
        if let Some((twin, is_monitored)) = twins.by_id.get_mut(id).zip(answer)
            && twin.is_monitored != is_monitored
        {
            agent.gateway.set_monitored(id, is_monitored)?;
            twin.is_monitored = is_monitored;
            twins.unsaved.insert(id.clone());
        }
    }
    Ok(())
}
