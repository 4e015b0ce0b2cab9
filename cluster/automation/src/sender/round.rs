//! A round of a sender: reads the oldest items of some sites, sends them, and removes those that were handled.

use std::ops::Bound;

use futures_util::future::join_all;
use twin_automation::{Item, ItemContent};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_sinks::{Delivery, SendError, SinkClient};

use super::outlet::Outlet;
use crate::jobs::Leader;
use crate::keys;
use crate::limits::{PAGE, ROUND_BYTES_MAX, ROUND_ITEMS_MAX, ROUND_REQUESTS_MAX};
use crate::queues::{QueueRow, QueuedItem, Removal, read_items};
use crate::settings::count;

/// The outcome of a round that has not failed.
pub(super) enum Progress {
    /// The receiver has accepted items.
    Delivered,
    /// The receiver has rejected an item, which was dropped.
    Rejected(SendError),
    /// All queues are empty.
    Idle,
    /// The only items are those of sites that are moving or being deleted.
    Blocked,
}

pub(super) enum RoundError {
    /// The cell cannot confirm or commit at the moment.
    Cell,
    Receiver(SendError),
}

impl From<Refusal> for RoundError {
    fn from(_: Refusal) -> Self {
        Self::Cell
    }
}

/// The oldest items of a site.
struct Page {
    site: SiteId,
    row: QueueRow,
    items: Vec<QueuedItem>,
    /// A gap if there is one to report, and then the items.
    deliveries: Vec<Delivery>,
}

/// Sends one round. Sites take turns, beginning after `last_site`.
pub(super) async fn send_round(
    leader: &Leader,
    outlet: &Outlet<'_>,
    clients: &mut [SinkClient],
    last_site: &mut Option<SiteId>,
) -> Result<Progress, RoundError> {
    let mut queues: Vec<(SiteId, QueueRow)> = outlet.with_queues(|queues| {
        let after = last_site.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let rotated = queues.sites.range::<SiteId, _>((after, Bound::Unbounded)).chain(&queues.sites);
        rotated.take(queues.sites.len().min(PAGE)).map(|(site, row)| (site.clone(), *row)).collect()
    });
    let Some((last, _)) = queues.last().cloned() else { return Ok(Progress::Idle) };
    queues.retain(|(site, _)| outlet.is_available(site));
    if queues.is_empty() {
        *last_site = Some(last);
        return Ok(Progress::Blocked);
    }
    leader.runtime.lead.confirmed().await?;
    let per_client = ROUND_ITEMS_MAX.min(clients[0].batch_max() * ROUND_REQUESTS_MAX);
    let (sink, limits) = (outlet.sink, (per_client, ROUND_ITEMS_MAX.min(per_client * clients.len())));
    let pages = leader.blocking(move |leader| read_pages(leader, sink, queues, limits)).await?;
    *last_site = pages.last().map(|page| page.site.clone());

    let mut lanes: Vec<Vec<Page>> = clients.iter().map(|_| Vec::new()).collect();
    for (at, page) in pages.into_iter().enumerate() {
        lanes[at % clients.len()].push(page);
    }
    let mut outcomes = join_all(clients.iter_mut().zip(lanes).map(|(client, pages)| send_lane(client, pages))).await;
    let removals: Vec<Removal> =
        outcomes.iter_mut().flat_map(|outcome| std::mem::take(&mut outcome.removals)).collect();
    let is_stuck = removals.is_empty();
    if !is_stuck {
        let counters = &leader.runtime.settings.counters;
        let delivered =
            removals.iter().flat_map(|removal| &removal.items).filter(|(_, is_dropped)| !is_dropped).count();
        count(&counters.items_delivered, delivered as u64);
        count(&counters.items_dropped, outlet.remove(removals).await?);
    }
    if let Some(error) = outcomes.iter_mut().find_map(|outcome| outcome.failure.take()) {
        return Err(RoundError::Receiver(error));
    }
    let rejection = outcomes.into_iter().find_map(|outcome| outcome.rejection);
    Ok(rejection.map_or(if is_stuck { Progress::Blocked } else { Progress::Delivered }, Progress::Rejected))
}

/// Reads up to `site_max` items of each site, and `all_max` in all. Blocks.
fn read_pages(
    leader: &Leader,
    sink: u64,
    queues: Vec<(SiteId, QueueRow)>,
    (site_max, all_max): (usize, usize),
) -> Result<Vec<Page>, Refusal> {
    let (mut pages, mut items_left, mut bytes_left) = (Vec::new(), all_max, ROUND_BYTES_MAX);
    for (site, row) in queues {
        let items = read_items(leader.cell.reader(), (&site, sink), row.first, (site_max.min(items_left), bytes_left))?;
        items_left = items_left.saturating_sub(items.len().max(1));
        bytes_left = bytes_left.saturating_sub(items.iter().map(|item| item.value.len()).sum());

        let delivery = |sequence, item| Delivery { site: site.clone(), stream: row.stream, sequence, item };
        let mut deliveries = Vec::with_capacity(1 + items.len());
        if row.dropped > row.reported {
            let content = ItemContent::Gap { dropped: row.dropped - row.reported, total: row.dropped };
            deliveries.push(delivery(row.dropped, Item::new(None, leader.cell.clock().wall(), content)));
        }
        for item in &items {
            deliveries.push(delivery(item.sequence, keys::parse(&item.value)?));
        }
        pages.push(Page { site, row, items, deliveries });
        if items_left == 0 || bytes_left == 0 {
            break;
        }
    }
    Ok(pages)
}

#[derive(Default)]
struct LaneOutcome {
    removals: Vec<Removal>,
    /// The error that ended the lane.
    failure: Option<SendError>,
    /// The latest rejection of a single delivery.
    rejection: Option<SendError>,
}

/// Sends pages in order over one connection, until a request fails.
async fn send_lane(client: &mut SinkClient, mut pages: Vec<Page>) -> LaneOutcome {
    let counts: Vec<usize> = pages.iter().map(|page| page.deliveries.len()).collect();
    let deliveries: Vec<Delivery> = pages.iter_mut().flat_map(|page| std::mem::take(&mut page.deliveries)).collect();
    let mut outcome = LaneOutcome::default();
    // For each delivery that is handled, whether it was rejected.
    let mut handled = Vec::with_capacity(deliveries.len());
    let mut size = client.batch_max();
    while handled.len() < deliveries.len() {
        let batch = &deliveries[handled.len()..deliveries.len().min(handled.len() + size)];
        match client.send(batch).await {
            Ok(_) => {
                handled.resize(handled.len() + batch.len(), false);
                size = client.batch_max().min(2 * size);
            }
            // Halved until the offending item is alone.
            Err(SendError::Rejected(_)) if batch.len() > 1 => size = batch.len() / 2,
            Err(error @ SendError::Rejected(_)) => {
                handled.push(true);
                outcome.rejection = Some(error);
            }
            Err(error) => {
                outcome.failure = Some(error);
                break;
            }
        }
    }
    let mut handled = handled.into_iter();
    for (Page { site, row, items, .. }, count) in pages.into_iter().zip(counts) {
        // A rejected gap counts as reported: it would be rejected again.
        let is_reported = count > items.len() && handled.next().is_some();
        let items: Vec<(QueuedItem, bool)> = items.into_iter().zip(handled.by_ref()).collect();
        if is_reported || !items.is_empty() {
            let first = items.last().map_or(row.first, |(item, _)| item.sequence + 1);
            outcome.removals.push(Removal {
                site,
                stream: row.stream,
                items,
                first,
                reported: if is_reported { row.dropped } else { 0 },
            });
        }
    }
    outcome
}
