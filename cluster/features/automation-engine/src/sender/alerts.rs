//! Resends the open alarms to Alertmanager, which would otherwise resolve them.

use bytes::Bytes;
use tokio::sync::RwLock;
use tokio::time::Instant;
use twin_automation::{Alarm, AlarmChange, Item, ItemContent, Sink, TwinFields};
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_sinks::{Delivery, SinkClient};
use twin_storage::families::{Family, RowType};

use super::outlet::Outlet;
use super::schedule::{Failure, FailureKind};
use crate::jobs::{Leader, pause};
use crate::keys::{self, broken};
use crate::limits::{ALERT_REPEAT, ALERT_REPEAT_ATTEMPTS, BACKOFF_MIN, OTHER_SITES_WAIT_MAX, RETRY_PAUSE};
use crate::settings::count;

/// Resends the open alarms periodically. Never returns. Holds the `repeating` lock from reading a page until the
/// response arrives, so that the message that clears an alarm cannot overtake the resent alarm. The lock is released
/// early if the response takes longer than `OTHER_SITES_WAIT_MAX`.
pub(super) async fn repeat_open_alarms(
    leader: &Leader,
    outlet: &Outlet<'_>,
    sink: &Sink,
    client: &SinkClient,
    repeating: &RwLock<()>,
) {
    loop {
        let begun = Instant::now();
        match repeat_all(leader, outlet, sink, client, repeating).await {
            Ok(error) => {
                outlet.set_failure(sink, |failures| &mut failures.of_repeats, error);
                tokio::select! {
                    () = pause(ALERT_REPEAT.saturating_sub(begun.elapsed())) => {}
                    () = outlet.retry.notified() => {}
                }
            }
            Err(_) => pause(RETRY_PAUSE).await,
        }
    }
}

/// Resends all open alarms once. Returns the receiver's last error, if any.
async fn repeat_all(
    leader: &Leader,
    outlet: &Outlet<'_>,
    sink: &Sink,
    client: &SinkClient,
    repeating: &RwLock<()>,
) -> Result<Option<String>, Refusal> {
    let mut after = None;
    let mut error = None;
    let mut failures_in_a_row = 0;
    while failures_in_a_row < 2 * ALERT_REPEAT_ATTEMPTS {
        let lock = repeating.write().await;
        leader.runtime.lead.confirmed().await?;
        let own = sink.clone();
        let from = after.clone();
        let limit = client.batch_max();
        let (alerts, next) = leader.blocking(move |leader| read_open_alarms(leader, &own, from, limit)).await?;

        // Send a separate request for each site with queued items, since one of its alarms may be the reason that those
        // items are stuck.
        let requests: Vec<&[Delivery]> = outlet.with_queues(|queues| {
            let waits = |alert: &Delivery| queues.sites.contains_key(&alert.site);
            alerts.chunk_by(|a, b| a.site == b.site || !waits(a) && !waits(b)).collect()
        });
        let failure = tokio::select! {
            failure = send_all(client, requests) => failure,
            never = async { pause(OTHER_SITES_WAIT_MAX).await; drop(lock); std::future::pending().await } => never,
        };

        // Do not retry a rejected request: Alertmanager still stores the valid alerts in that request.
        if let Some(failure) = failure.as_ref().filter(|failure| failure.kind != FailureKind::Rejected) {
            count(&leader.runtime.settings.counters.delivery_failures, 1);
            failures_in_a_row += 1;
            if failures_in_a_row % ALERT_REPEAT_ATTEMPTS != 0 {
                pause(failure.retry_after.unwrap_or(BACKOFF_MIN)).await;
                continue;
            }
        } else {
            failures_in_a_row = 0;
        }

        error = failure.map(|failure| failure.message).or(error);
        after = next;
        if after.is_none() {
            break;
        }
    }

    Ok(error)
}

/// Sends requests until two in a row have failed. Returns the last failure.
async fn send_all(client: &SinkClient, requests: Vec<&[Delivery]>) -> Option<Failure> {
    let mut failure = None;
    let mut has_just_failed = false;
    for request in requests {
        let error = client.send(request).await.err();
        let had_just_failed = std::mem::replace(&mut has_just_failed, error.is_some());
        failure = error.map(Failure::from).or(failure);
        if had_just_failed && has_just_failed {
            break;
        }
    }
    failure
}

/// Reads a page of the open alarms that the sink selects or that were already sent to it. Also returns the key after
/// which the next page begins. Does blocking I/O.
fn read_open_alarms(
    leader: &Leader,
    sink: &Sink,
    after: Option<Bytes>,
    limit: usize,
) -> Result<(Vec<Delivery>, Option<Bytes>), Refusal> {
    let reader = leader.cell.reader();
    let page = keys::scan(reader, RowType::OPEN_ALARM.prefix, after.as_deref(), limit)?;

    let mut alerts = Vec::new();
    for (key, value) in &page.rows {
        let site = keys::site_of(key)?;
        let twin = keys::twin_of_alarm(key);
        let head = twin
            .as_ref()
            .map(|twin| reader.get(Family::TwinHead, twin.as_str().as_bytes()))
            .transpose()
            .map_err(broken)?
            .flatten();
        let rows = StoredTwin { head: head.as_deref(), ..StoredTwin::default() };
        let fields =
            twin.as_ref().map_or(TwinFields::Site(site.as_str()), |twin| TwinFields::Stored(twin.as_str(), rows));
        let alarm: Alarm = keys::parse(value)?;
        if (alarm.sinks.contains(&sink.number) || sink.selects(fields)) && leader.is_open(&site) {
            let item = Item::new(twin, alarm.opened_at, ItemContent::Alarm(AlarmChange::Repeated, Box::new(alarm)));
            alerts.push(Delivery { site, stream: 0, sequence: 0, item });
        }
    }

    Ok((alerts, page.rows.into_iter().last().map(|(key, _)| key).filter(|_| page.more)))
}
