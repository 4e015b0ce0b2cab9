//! Requests the URL of each heartbeat sink once a minute, since an alarm cannot report that alarm delivery is broken.
//!
//! **Invariant:** a heartbeat is sent only if every cell confirms that it has a leader, its audit is on time, every
//! unacknowledged lapse alarm is routed to a person, and no escalation step has stayed undelivered for too long.

use std::time::Duration;

use futures_util::future::join_all;
use twin_automation::{Item, ItemContent, Sink, SinkFormat};
use twin_automation_engine::{Automation, AutomationSettings, CellStatus};
use twin_cluster::feature::FeatureContext;
use twin_core::ids::SiteId;
use twin_sinks::{Delivery, SendError, SinkClient};

use crate::limits::{HEARTBEAT_INTERVAL, HEARTBEAT_POLL, HEARTBEAT_RETRY, HEARTBEAT_START, UNDELIVERED_MS_MAX};

/// Sends the heartbeats. Runs on the first cell's leader, until the leadership ends.
pub(crate) async fn run(cell: &FeatureContext) {
    let automation = cell.feature::<Automation>();
    let settings = cell.settings::<AutomationSettings>();

    let mut next_at = Duration::ZERO;
    let mut revisions = Vec::new();
    let mut was_withheld = false;
    let mut pause = HEARTBEAT_START;

    while cell.pause(std::mem::replace(&mut pause, HEARTBEAT_POLL)).await {
        let Ok((definitions, _)) = automation.definitions_in_use() else { continue };
        let sinks =
            || definitions.sinks.iter().filter(|sink| sink.format == SinkFormat::Heartbeat && sink.paused.is_none());
        let before = std::mem::replace(&mut revisions, sinks().map(|sink| sink.revision).collect());
        let now = settings.delivery_time(cell.clock());
        if revisions.is_empty() || now < next_at && before == revisions {
            continue;
        }

        let withheld =
            automation.status().await.map_or_else(|refusal| Some(refusal.to_string()), |cells| obstacle(&cells));
        next_at = now + if withheld.is_some() { HEARTBEAT_RETRY } else { HEARTBEAT_INTERVAL };
        if let (false, Some(reason)) = (std::mem::replace(&mut was_withheld, withheld.is_some()), &withheld) {
            tracing::warn!(reason, "withholding the heartbeat");
        }

        let beat = async |sink: &Sink| match &withheld {
            Some(reason) => Some(format!("the heartbeat is withheld: {reason}")),
            None => request(cell, sink).await.err().map(|error| error.to_string()),
        };
        let mut beats = Vec::new();
        for sink in sinks() {
            beats.push(beat(sink));
        }

        for (sink, error) in sinks().zip(join_all(beats).await) {
            drop(automation.set_sink_status(sink.number, 0, error));
        }
    }
}

async fn request(cell: &FeatureContext, sink: &Sink) -> Result<(), SendError> {
    let client = SinkClient::new(sink, &cell.settings::<AutomationSettings>().sink_hosts, 0, cell.shared_clock())?;
    let item = Item::new(None, cell.clock().wall(), ItemContent::Test);
    client.send(&[Delivery { site: SiteId::default_site(), stream: 0, sequence: 0, item }]).await.map(drop)
}

/// Returns the reason to withhold the heartbeat, or `None` if it may be sent.
fn obstacle(cells: &[(String, Option<CellStatus>)]) -> Option<String> {
    cells.iter().find_map(|(name, status)| {
        let Some(status) = status else { return Some(format!("cell {name} has no leader that responds")) };
        let Some(undelivered) = &status.undelivered else {
            return Some(format!("cell {name} has not checked its notifications recently"));
        };
        let Some(audit) = &status.audit else {
            return Some(format!("cell {name} has not audited its coverage recently"));
        };
        if let Some(alarm) = &audit.unheard {
            return Some(format!("{alarm} has no policy or sink that could tell anybody"));
        }
        let overdue = undelivered.iter().find(|steps| steps.oldest_ms >= UNDELIVERED_MS_MAX)?;
        Some(format!("{} has reached nobody for {} minutes", overdue.oldest, overdue.oldest_ms / 60_000))
    })
}

#[cfg(test)]
mod tests {
    use twin_automation_engine::{AuditStatus, UndeliveredSteps};

    use super::*;

    #[test]
    fn a_beat_needs_a_recent_finding_of_every_cell_without_an_overdue_step() {
        let cell = |ages_ms: Option<&[u64]>| {
            let steps = |oldest_ms: &u64| UndeliveredSteps {
                policy: 1,
                steps: 1,
                oldest_ms: *oldest_ms,
                oldest: "step 1".to_owned(),
            };
            let mut status = CellStatus::default();
            status.undelivered = ages_ms.map(|ages_ms| ages_ms.iter().map(steps).collect());
            status.audit = Some(AuditStatus::default());
            Some(status)
        };
        let beside_a_healthy_cell =
            |status| obstacle(&[("first".to_owned(), cell(Some(&[]))), ("north".to_owned(), status)]);
        assert_eq!(beside_a_healthy_cell(cell(Some(&[UNDELIVERED_MS_MAX - 1]))), None);
        assert_eq!(
            beside_a_healthy_cell(cell(Some(&[0, UNDELIVERED_MS_MAX]))).unwrap(),
            "step 1 has reached nobody for 15 minutes"
        );
        assert_eq!(beside_a_healthy_cell(cell(None)).unwrap(), "cell north has not checked its notifications recently");
        let audited = |audit| {
            let mut status = cell(Some(&[])).unwrap();
            status.audit = audit;
            beside_a_healthy_cell(Some(status)).unwrap()
        };
        assert_eq!(audited(None), "cell north has not audited its coverage recently");
        assert!(
            audited(Some(AuditStatus { unheard: Some("alarm".to_owned()), ..AuditStatus::default() }))
                .starts_with("alarm has no policy")
        );
        assert_eq!(beside_a_healthy_cell(None).unwrap(), "cell north has no leader that responds");
    }
}
