//! Calls a method on a batch of a site's devices.
//!
//! **Invariant:** a device is called at most once. Its row is committed as `Calling` before the call is made, and only
//! a waiting twin is called. If the node fails or the site moves before the outcome is committed, the row stays
//! `Calling`, and counts as unknown.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio_util::sync::CancellationToken;
use twin_cluster::MethodCall;
use twin_cluster::feature::Devices;
use twin_cluster::limits::RETRY_BUSY_MS;
use twin_cluster::rows::{encode, unreadable};
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_consensus::limits::ENTRY_ROWS_MAX;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::limits::CALL_ANSWER_KEPT_BYTES_MAX;
use twin_core::payload::Payload;
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family, twin_head};

use crate::apply::SiteChangeOrder;
use crate::call_slots::CallSlot;
use crate::feature::Changes;
use crate::model::{ChangeMethod, ChangeTwinRow};
use crate::stored::{commit_in_parts, twin_row};

/// The route to a device that is to be called.
enum DeviceCallRoute {
    /// The twin was deleted, or is at another site.
    Gone,
    /// No gateway serves the device.
    Unattached,
    /// The device is expected to connect: its session has just ended, this node has just become leader, or the job
    /// still waits for offline devices.
    Expected,
    /// The call goes through this gateway, if the gateway is connected.
    Through(GatewayId),
}

impl Changes {
    /// Starts the method calls to the devices of waiting twins, without waiting for the outcomes. Refused if some twins
    /// are still waiting afterwards.
    #[boxed_future]
    pub(crate) async fn call_devices(
        &self,
        lead: &LeaderHandle,
        step: &SiteChangeOrder,
        method: &ChangeMethod,
        twins: Vec<TwinId>,
    ) -> Result<(), Refusal> {
        let number = step.change.number;
        let site = step.site.clone();
        let count = twins.len();
        let awaits_offline = step.change.plan.job.as_ref().is_some_and(|job| job.connect_timeout_ms > 0);
        let reachable = self.read_blocking(move |this| this.reachability(&site, twins, awaits_offline)).await?;

        let mut rows = Vec::new();
        let mut slots = Vec::new();
        for (twin, reachability) in reachable {
            let row = match reachability {
                DeviceCallRoute::Gone => ChangeTwinRow::Gone,
                DeviceCallRoute::Unattached => ChangeTwinRow::Failed("no gateway serves the device".to_owned()),
                DeviceCallRoute::Expected => continue,
                DeviceCallRoute::Through(gateway) => {
                    let Some(slot) = self.state.calls.take(number, &twin, gateway, step.calls_max) else {
                        continue;
                    };
                    slots.push(slot);
                    ChangeTwinRow::Calling
                }
            };
            let key = cluster_family::change_twin(number, &step.site, &twin);
            rows.push(RowChange::put(Family::Cluster, key, encode(&row)));
        }

        let some_wait = rows.len() < count;
        commit_in_parts(lead, rows).await?;

        let this = self.clone();
        let site = step.site.clone();
        let method = method.clone();
        let payload = step.change.plan.call_payload();
        self.cell.spawn(async move { this.make_calls(number, &site, &method, &payload, slots).await });

        if some_wait {
            let what = "too many of the change's method calls are in progress".to_owned();
            return Err(Refusal::Busy { what, retry_after_ms: RETRY_BUSY_MS });
        }
        Ok(())
    }

    /// Finds the route to each device. Does blocking I/O.
    fn reachability(
        &self,
        site: &SiteId,
        twins: Vec<TwinId>,
        awaits_offline: bool,
    ) -> Result<Vec<(TwinId, DeviceCallRoute)>, Refusal> {
        let keys: Vec<_> = twins.iter().map(twin_head::key).collect();
        let rows = self.cell.reader().join_keys(&[Family::TwinHead, Family::TwinHot], &keys);
        let rows = rows.map_err(|error| unreadable("twins", error))?;

        let mut found = Vec::with_capacity(twins.len());
        for (twin, rows) in twins.into_iter().zip(&rows) {
            let stored = StoredTwin { head: rows.value(0), hot: rows.value(1), desired: None };
            if stored.head.is_none() || stored.site().map_err(|error| unreadable(&twin, error))? != site.as_str() {
                found.push((twin, DeviceCallRoute::Gone));
                continue;
            }

            let gateway = stored.gateway().map_err(|error| unreadable(&twin, error))?.and_then(|(site, name)| {
                Some(GatewayId { site: SiteId::new(site).ok()?, name: GatewayName::new(name).ok()? })
            });
            let reachability = match gateway {
                None if awaits_offline => DeviceCallRoute::Expected,
                None => DeviceCallRoute::Unattached,
                Some(gateway)
                    if !self.cell.is_connected_through(&gateway, &twin)
                        && (awaits_offline || Devices(&self.cell).may_reconnect(&gateway, &twin)?) =>
                {
                    DeviceCallRoute::Expected
                }
                Some(gateway) => DeviceCallRoute::Through(gateway),
            };
            found.push((twin, reachability));
        }

        Ok(found)
    }

    /// Makes the calls concurrently, and commits their outcomes as they arrive.
    async fn make_calls(
        &self,
        number: u64,
        site: &SiteId,
        method: &ChangeMethod,
        payload: &Payload,
        slots: Vec<CallSlot>,
    ) {
        let calls: FuturesUnordered<_> = slots.into_iter().map(|slot| self.make_call(method, payload, slot)).collect();
        let mut ended = calls.ready_chunks(ENTRY_ROWS_MAX);
        while let Some(outcomes) = ended.next().await {
            while let Err(refusal) = self.commit_outcomes(number, site, &outcomes).await {
                if !matches!(refusal, Refusal::Busy { .. })
                    || !self.cell.pause(Duration::from_millis(RETRY_BUSY_MS)).await
                {
                    tracing::warn!(%site, %refusal, "failed to store the results of a bulk method call; counting its outcomes as unknown");
                    break;
                }
            }
        }
    }

    /// Calls one device. If the call could not be sent, for example because a queue is full, it is retried within the
    /// method's timeout.
    async fn make_call(&self, method: &ChangeMethod, payload: &Payload, slot: CallSlot) -> (CallSlot, ChangeTwinRow) {
        let clock = self.cell.clock();
        let timeout = Duration::from_millis(method.timeout_ms);
        let begun = clock.monotonic();
        let row = loop {
            let sent = CancellationToken::new();
            let payload = payload.clone();
            let call =
                MethodCall { method: method.name.clone(), payload, timeout, sent: sent.clone(), site_limit: None };

            let refusal = match Devices(&self.cell).call_method(&slot.twin, call).await {
                Ok(answer) => {
                    let is_kept = answer.payload.len() <= CALL_ANSWER_KEPT_BYTES_MAX;
                    let payload = is_kept.then(|| answer.payload.to_value().ok()).flatten().unwrap_or_default();
                    break ChangeTwinRow::Answered { status: answer.status, payload };
                }
                Err(Refusal::NotFound { .. }) => break ChangeTwinRow::Gone,
                Err(refusal @ (Refusal::TimedOut { .. } | Refusal::OutcomeUnknown)) => {
                    break ChangeTwinRow::Unknown(refusal.to_string());
                }
                Err(refusal) => refusal,
            };

            let is_queue_full = matches!(refusal, Refusal::NotConnected { .. })
                && self.cell.is_connected_through(&slot.gateway, &slot.twin);
            let may_repeat = !sent.is_cancelled() && (is_queue_full || refusal.retry_after().is_some());
            let is_late = clock.monotonic().saturating_sub(begun) >= timeout;
            if !may_repeat || is_late || !self.cell.pause(Duration::from_millis(RETRY_BUSY_MS)).await {
                break ChangeTwinRow::Failed(refusal.to_string());
            }
        };

        (slot, row)
    }

    /// Commits outcomes under this node's current leadership, if the site is still in this cell.
    async fn commit_outcomes(
        &self,
        number: u64,
        site: &SiteId,
        outcomes: &[(CallSlot, ChangeTwinRow)],
    ) -> Result<(), Refusal> {
        let writing = self.write_twin_rows(&self.cell.lead()?).await?;
        if self.cell.site_epoch(site)?.is_none() {
            // The site was deleted with its rows. A new site with the same id must not inherit these outcomes.
            return Ok(());
        }
        let mut rows = Vec::with_capacity(outcomes.len());
        for (slot, row) in outcomes {
            let key = cluster_family::change_twin(number, site, &slot.twin);
            rows.push(RowChange::put(Family::Cluster, key, encode(row)));
        }
        commit_in_parts(writing.lead(), rows).await
    }

    /// Decodes a twin's row. `Calling` is reported as `Unknown` unless this node is still waiting for the outcome. Does
    /// blocking I/O.
    pub(crate) fn present_twin_row(
        &self,
        number: u64,
        twin: &TwinId,
        key: &[u8],
        value: &[u8],
    ) -> Result<ChangeTwinRow, Refusal> {
        let row = twin_row(twin, value)?;
        if row != ChangeTwinRow::Calling || self.state.calls.holds(number, twin) {
            return Ok(row);
        }
        // The outcome may have been committed since the row was read.
        let again = self.cell.reader().get(Family::Cluster, key).map_err(|error| unreadable(twin, error))?;
        let again = again.map(|value| twin_row(twin, &value)).transpose()?.filter(|again| *again != row);
        let why =
            "the cell's leader changed or the site moved during the call; the device may or may not have executed it";
        Ok(again.unwrap_or_else(|| ChangeTwinRow::Unknown(why.to_owned())))
    }
}
