//! Removes items from one sink's queues: delivered items, the oldest items when a size limit is exceeded, and all items
//! when the sink is removed.

use std::sync::Arc;

use tokio::sync::{Mutex, Notify};
use twin_automation::Sink;
use twin_consensus::boxed_future;
use twin_core::ids::SiteId;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use crate::batch::Batch;
use crate::jobs::{Leader, pause};
use crate::keys::{FAMILY, broken};
use crate::limits::{QUEUE_BYTES_MAX, RETRY_PAUSE, TURN_ITEMS_MAX};
use crate::queues::{QueueRow, Removal, SinkFailures, SinkQueues, pick_oldest, read_items};
use crate::settings::count;

pub(super) struct Outlet<'a> {
    leader: &'a Leader,
    pub(super) sink: u64,
    pub(super) filled: Arc<Notify>,
    pub(super) retry: Arc<Notify>,
    overfull: Arc<Notify>,
    /// Held until a removal is applied, so that no item is subtracted from its queue twice.
    removing: Mutex<()>,
}

impl<'a> Outlet<'a> {
    pub(super) fn new(leader: &'a Leader, sink: u64) -> Self {
        let mut ledger = leader.runtime.ledger.lock();
        let queues = ledger.sinks.entry(sink).or_default();
        Self {
            leader,
            sink,
            filled: queues.filled.clone(),
            retry: queues.retry.clone(),
            overfull: queues.overfull.clone(),
            removing: Mutex::new(()),
        }
    }

    pub(super) fn with_queues<T>(&self, work: impl FnOnce(&mut SinkQueues) -> T) -> T {
        work(self.leader.runtime.ledger.lock().sinks.entry(self.sink).or_default())
    }

    /// Sets one of the errors that the sink's status shows, and logs when the failure begins or ends.
    pub(super) fn set_failure(
        &self,
        sink: &Sink,
        slot: impl FnOnce(&mut SinkFailures) -> &mut Option<(String, WallTime)>,
        error: Option<String>,
    ) {
        let had_failed = self.with_queues(|queues| {
            let failure = slot(&mut queues.failures);
            let since = failure.take().map(|(_, since)| since);
            *failure = error.clone().map(|error| (error, since.unwrap_or_else(|| self.leader.cell.clock().wall())));
            since.is_some()
        });
        match error {
            Some(error) if !had_failed => {
                tracing::warn!(sink = %sink.name, %error, "failed to deliver to the sink (external system); retrying");
            }
            None if had_failed => {
                tracing::info!(sink = %sink.name, "delivery to the sink (external system) works again");
            }
            _ => {}
        }
    }

    /// Sets the reason that the sink's status shows for dropped items, and logs it if it is new.
    pub(super) fn set_drop_reason(&self, site: &SiteId, why: &str) {
        let reason = format!("site {site}: {why}");
        if self.with_queues(|queues| queues.drop_reason.replace(reason.clone())).as_ref() != Some(&reason)
            && let Some(sink) = self.leader.runtime.definitions().sink(self.sink)
        {
            tracing::warn!(sink = %sink.name, %reason, "dropping items of the sink");
        }
    }

    /// Returns whether a site's queue can be served. A queue that has left the cell is removed from the ledger.
    pub(super) fn is_available(&self, site: &SiteId) -> bool {
        if self.leader.is_open(site) {
            return true;
        }
        let mut batch = Batch::new(&self.leader.runtime);
        if !batch.has_queue(site, self.sink) {
            batch.reload_queue(site, self.sink);
        }
        false
    }

    /// Removes those of the given items that are still queued. Returns how many of them were dropped rather than
    /// delivered.
    pub(super) async fn remove(&self, removals: Vec<Removal>) -> Result<u64, Refusal> {
        let _removing = self.removing.lock().await;
        // Wait for earlier writes, since a removal whose caller was cancelled may still be in flight.
        self.leader.runtime.lead.confirmed().await?;
        let removals =
            self.leader.blocking(move |leader| removals.into_iter().map(|removal| existing(leader, removal)).collect());
        let removals: Vec<(Removal, Option<u64>)> = removals.await?;
        let dequeue = |batch: &mut Batch<'_>| {
            let has_stayed = |site, epoch| self.leader.is_open(site) && self.leader.cell.site_epoch(site) == Ok(epoch);
            let stayed: Vec<bool> = removals.iter().map(|(removal, epoch)| has_stayed(&removal.site, *epoch)).collect();
            let removals = removals.into_iter().zip(stayed).filter(|(_, has_stayed)| *has_stayed);
            removals.map(|((removal, _), _)| batch.dequeue(self.sink, removal)).sum()
        };
        self.leader.runtime.write(dequeue).await
    }

    /// Drops the oldest items whenever a queue or the sink exceeds its size limit. Never returns.
    pub(super) async fn keep_bounded(&self) {
        loop {
            let Some((site, row, target_bytes)) =
                self.with_queues(|queues| queues.next_to_trim(|site| self.leader.is_open(site)))
            else {
                self.overfull.notified().await;
                continue;
            };
            self.set_drop_reason(&site, "the queue was full");
            match self.drop_oldest(site, row, target_bytes).await {
                Ok(dropped @ 1..) => count(&self.leader.runtime.settings.counters.items_dropped, dropped),
                _ => pause(RETRY_PAUSE).await,
            }
        }
    }

    /// Deletes the queues of a removed sink. Returns true if no queue is left.
    pub(super) async fn delete_all(&self) -> Result<bool, Refusal> {
        for (site, row) in self.with_queues(|queues| queues.sites.clone()) {
            while self.is_available(&site) && self.drop_oldest(site.clone(), row, 0).await? > 0 {}
        }
        Ok(self.with_queues(|queues| queues.sites.is_empty()))
    }

    #[boxed_future]
    async fn drop_oldest(&self, site: SiteId, row: QueueRow, target_bytes: u64) -> Result<u64, Refusal> {
        self.leader.runtime.lead.confirmed().await?;
        let sink = self.sink;
        let pick = move |leader: &Leader| {
            let oldest = read_items(
                leader.cell.reader(),
                (&site, sink),
                row.first,
                TURN_ITEMS_MAX,
                QUEUE_BYTES_MAX.get() as usize,
            )?;
            Ok(pick_oldest(site, row, target_bytes, oldest))
        };
        self.remove(vec![self.leader.blocking(pick).await?]).await
    }
}

/// Filters out the items that were removed since they were read, and also returns the site's epoch. Does blocking I/O.
fn existing(Leader { cell, .. }: &Leader, mut removal: Removal) -> Result<(Removal, Option<u64>), Refusal> {
    let epoch = cell.site_epoch(&removal.site).unwrap_or(None);
    let keys: Vec<_> = removal.items.iter().map(|(item, _)| (FAMILY, item.key.clone())).collect();
    let mut found = cell.reader().get_many(&keys).map_err(broken)?.into_iter();
    removal.items.retain(|_| found.next().flatten().is_some());
    Ok((removal, epoch))
}
