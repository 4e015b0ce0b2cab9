//! Preserves the alarm messages of a site that is being deleted, so that receivers learn that its alarms are cleared.
//! The courier hands over the site's mail.
//!
//! A site's queues are erased with the site, and the deletion must not wait for a receiver. So the messages move to the
//! queues of the default site, which is never deleted or moved. The messages keep their original site and ids, so
//! receivers can recognise the duplicates from a repeated handover.
//!
//! Storing the messages without a site would need separate handling for moves, backups and removed cells.

use twin_automation::{Alarm, Ending, Item, ItemOrigin, Stamp};
use twin_cluster::FIRST_CELL;
use twin_cluster::rows::encode;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::grain::TurnHook as _;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;

use crate::batch::Batch;
use crate::behaviours::courier::hand_over_mail;
use crate::feature::{Automation, request};
use crate::jobs::{Leader, pause};
use crate::keys;
use crate::limits::{HANDOVER_BYTES_MAX, PAGE, RETRY_PAUSE};
use crate::queues::{ItemClass, QueueRow, read_items};

impl Automation {
    /// If the site is being deleted, clears its site-level alarms and hands over its alarm messages and mail. By this
    /// point the site is closed, and its twins are deleted.
    #[boxed_future]
    pub(crate) async fn hand_over_messages(&self, site: &SiteId) {
        let Ok(leader) = self.leader() else { return };
        // These retry loops stop when the leadership ends, which also interrupts the site's deletion.
        let is_due = || leader.runtime.is_active() && self.is_deleting(site);
        while is_due() && hand_over_alarms(&leader, site).await.is_err() {
            pause(RETRY_PAUSE).await;
        }
        let mut has_warned = false;
        while is_due()
            && let Err(refusal) = hand_over_mail(&leader, site).await
        {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(%site, %refusal, "the site's deletion waits until its messages to other sites are delivered; retrying");
            }
            pause(RETRY_PAUSE).await;
        }
    }

    pub(crate) fn is_deleting(&self, site: &SiteId) -> bool {
        matches!(self.cell.check_site_is_open(site), Err(Refusal::SiteDeleting { .. }))
    }

    /// Appends a deleted site's alarm messages to the default site's queue.
    pub(crate) async fn adopt(&self, sink: u64, items: Vec<Item>) -> Result<(), Refusal> {
        self.refresh().await?;
        let leader = self.leader()?;
        let site = SiteId::default_site();
        let append = |batch: &mut Batch<'_>| {
            self.cell.check_site_is_open(&site).map_err(|_| owner_changed())?;
            for item in &items {
                batch.enqueue(&site, sink, encode(item), ItemClass::Alarm);
            }
            Ok(())
        };
        leader.runtime.write(append).await?
    }
}

async fn hand_over_alarms(leader: &Leader, site: &SiteId) -> Result<(), Refusal> {
    leader.runtime.write(|batch| batch.clear_all_site_alarms(site)).await?;
    leader.runtime.lead.confirmed().await?;
    for sink in leader.runtime.definitions().sinks.iter().map(|sink| sink.number) {
        let mut next = Some(0);
        while let Some(from) = next {
            let own = site.clone();
            let items;
            (items, next) = leader.blocking(move |leader| Ok(read_alarms(leader, &own, sink, from))).await?;
            if items.is_empty() {
                continue;
            }
            leader.cell.ask::<Automation, _>(FIRST_CELL, request::Adopt { sink, items }).await?;
        }
    }
    Ok(())
}

/// Reads the alarm messages in a page of a queue, and the start of the next page. Does blocking I/O.
///
/// An unreadable row is logged and skipped, so that it cannot prevent the site's deletion.
fn read_alarms(Leader { cell, .. }: &Leader, site: &SiteId, sink: u64, from: u64) -> (Vec<Item>, Option<u64>) {
    let Ok(Some(row)) = keys::read::<QueueRow>(cell.reader(), &keys::queue(site, sink)) else {
        return (Vec::new(), None);
    };
    let page =
        read_items(cell.reader(), (site, sink), from.max(row.first), PAGE, HANDOVER_BYTES_MAX).unwrap_or_default();
    let alarms = page.iter().filter(|stored| stored.is_alarm).filter_map(|stored| {
        let origin = ItemOrigin { site: site.clone(), stream: row.stream, sequence: stored.sequence };
        Some(Item { origin: Some(Box::new(origin)), ..keys::parse(&stored.value).ok()? })
    });
    (alarms.collect(), page.last().map(|stored| stored.sequence + 1))
}

impl Batch<'_> {
    fn clear_all_site_alarms(&mut self, site: &SiteId) {
        let mut row = self.site_alarms(site);
        if !row.alarms.iter().any(Alarm::is_open) {
            return;
        }
        while let Some(at) = row.alarms.iter().position(Alarm::is_open) {
            self.clear_site_alarm(
                site,
                &mut row,
                at,
                Stamp { at: self.runtime.context.clock.wall(), by: None },
                Ending::DeviceGone,
            );
        }
        self.store_site_alarms(site, row);
    }
}
