//! The life of a sender: rounds, pauses after failures, and the end of its sink.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use twin_automation::{Sink, SinkFormat};
use twin_cluster::FIRST_CELL;
use twin_sinks::{SendError, SinkClient};

use super::alerts::repeat_open_alarms;
use super::outlet::Outlet;
use super::round::{Progress, RoundError, send_round};
use crate::feature::{Automation, Request};
use crate::jobs::{Leader, pause};
use crate::limits::{ALERT_REPEAT, BACKOFF_MAX, BACKOFF_MIN, RETRY_PAUSE, WEBHOOK_CONNECTIONS};
use crate::settings::count;

/// Runs until the sink is removed and its queues are deleted.
pub(crate) async fn run(leader: &Leader, sink: u64) {
    let outlet = Outlet::new(leader, sink);
    tokio::select! {
        () = follow_definition(leader, &outlet) => {}
        () = outlet.keep_bounded() => {}
    }
    while outlet.delete_all().await != Ok(true) {
        pause(RETRY_PAUSE).await;
    }
}

/// Delivers by the sink's current definition, and starts over when that is edited. Returns when the sink is removed.
async fn follow_definition(leader: &Leader, outlet: &Outlet<'_>) {
    let mut definitions = leader.runtime.definitions.subscribe();
    loop {
        let Some(sink) = definitions.borrow_and_update().sink(outlet.sink).cloned() else { return };
        let is_same = |other: &Sink| (other.revision, &other.paused) == (sink.revision, &sink.paused);
        let edited = async { drop(definitions.wait_for(|all| !all.sink(sink.number).is_some_and(is_same)).await) };
        outlet.set_failure(None);
        tokio::select! {
            () = edited => {}
            () = deliver(leader, outlet, &sink), if sink.paused.is_none() => {}
        }
    }
}

/// Never returns.
async fn deliver(leader: &Leader, outlet: &Outlet<'_>, sink: &Sink) {
    let (runtime, name) = (&leader.runtime, &sink.name);
    let connections = if sink.format == SinkFormat::Webhook { WEBHOOK_CONNECTIONS } else { 1 };
    let client =
        |_| SinkClient::new(sink, &runtime.settings.sink_hosts, runtime.nonce(), runtime.context.clock.clone());
    let mut clients = match (0..connections).map(client).collect::<Result<Vec<_>, _>>() {
        Ok(clients) => clients,
        Err(error) => {
            tracing::error!(sink = %name, %error, "cannot deliver to the sink: its URL or settings are not usable on this node");
            outlet.set_failure(Some(error.to_string()));
            return std::future::pending().await;
        }
    };
    let (mut last_site, mut backoff) = (None, BACKOFF_MIN);
    let mut repeat_at = (sink.format == SinkFormat::Alertmanager).then(Instant::now);
    loop {
        let result = if repeat_at.is_some_and(|at| at <= Instant::now()) {
            let repeated = repeat_open_alarms(leader, sink, &mut clients[0]).await;
            repeated.inspect(|_| repeat_at = Some(Instant::now() + ALERT_REPEAT))
        } else {
            send_round(leader, outlet, &mut clients, &mut last_site).await
        };
        match result {
            Ok(Progress::Delivered) => {
                if outlet.set_failure(None) {
                    tracing::info!(sink = %name, "delivery to the sink (external system) works again");
                }
                backoff = BACKOFF_MIN;
            }
            Ok(Progress::Rejected(error)) => {
                if !outlet.set_failure(Some(format!("{error}; the item was dropped"))) {
                    tracing::warn!(sink = %name, %error, "dropping sink items that the receiving server rejects");
                }
            }
            Ok(Progress::Idle) => {
                tokio::select! {
                    () = outlet.filled.notified() => {}
                    () = sleep_until(repeat_at.unwrap_or_else(|| Instant::now() + Duration::from_secs(3600))) => {}
                }
            }
            Ok(Progress::Blocked) => {
                tokio::select! {
                    () = outlet.filled.notified() => {}
                    () = pause(RETRY_PAUSE) => {}
                }
            }
            Err(RoundError::Cell) => pause(RETRY_PAUSE).await,
            Err(RoundError::Receiver(error)) => {
                pause(note_failure(leader, outlet, sink, error).await.max(backoff).min(BACKOFF_MAX)).await;
                backoff = (2 * backoff).min(BACKOFF_MAX);
            }
        }
    }
}

/// Records a failed delivery, and returns the pause that the receiver has asked for.
async fn note_failure(leader: &Leader, outlet: &Outlet<'_>, sink: &Sink, error: SendError) -> Duration {
    count(&leader.runtime.settings.counters.delivery_failures, 1);
    if !outlet.set_failure(Some(error.to_string())) {
        tracing::warn!(sink = %sink.name, %error, "failed to deliver to the sink (external system); retrying");
    }
    if matches!(error, SendError::Gone(_)) {
        let request =
            Request::PauseSink { name: sink.name.clone(), revision: sink.revision, reason: error.to_string() };
        // If the registry is unavailable, the next attempt asks again.
        drop(leader.cell.ask::<Automation>(FIRST_CELL, request).await);
    }
    if let SendError::Status { retry_after: Some(asked), .. } = error { asked } else { Duration::ZERO }
}
