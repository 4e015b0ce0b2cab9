//! Runs one turn: reads the items, and sends them.

use tokio::sync::RwLock;
use tokio::time::{Instant, timeout};
use twin_automation::{Item, ItemContent, ItemOrigin, Sink, SinkFormat};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_sinks::{Delivery, SendError, Sent, SinkClient};

use super::schedule::{FailedRequest, Failure, FailureKind, GAP, Outcome, Turn, Work};
use crate::jobs::Leader;
use crate::keys;
use crate::limits::{OTHER_SITES_WAIT_MAX, TURN_BYTES_MAX, TURN_ITEMS_MAX, TURN_TIME_MAX};
use crate::queues::{QueueRow, QueuedItem, Removal, read_items};

/// The deliveries of a turn, with their positions in the queues.
#[derive(Default)]
pub(super) struct Entries {
    /// For each delivery, the index of its queue in the turn, and its item (`None` for a gap message).
    all: Vec<(usize, Option<QueuedItem>)>,
    /// Number of deliveries that the receiver has accepted, or has refused within a partly accepted batch.
    delivered: usize,
    /// The indexes of the refused deliveries, each with its reason.
    refused: Vec<(usize, String)>,
}

impl Entries {
    /// The site and the reason of the latest item that was refused within a partly accepted batch.
    pub(super) fn refusal<'t>(&self, turn: &'t Turn) -> Option<(&'t SiteId, &str)> {
        let (at, reason) = self.refused.iter().rfind(|(at, _)| self.all[*at].1.is_some())?;
        Some((&turn.queues[self.all[*at].0].0, reason))
    }

    /// Converts the turn's result into removals of the delivered items. If `drops_next` is set, the first undelivered
    /// entry is dropped too; if that entry is a gap message, the gap counts as reported.
    pub(super) fn into_removals(self, turn: &Turn, drops_next: bool) -> Vec<Removal> {
        let mut removals: Vec<Removal> = Vec::new();
        let handled = if let Work::Witness(_) = turn.work { 0 } else { self.delivered + usize::from(drops_next) };
        for (at, (queue, item)) in self.all.into_iter().take(handled).enumerate() {
            let (site, row) = &turn.queues[queue];
            let mut removal =
                removals.pop_if(|last| last.site == *site).unwrap_or_else(|| Removal::new(site.clone(), row));
            match item {
                Some(item) => {
                    removal.first = item.sequence + 1;
                    let is_refused = self.refused.iter().any(|(refused, _)| *refused == at);
                    removal.items.push((item, is_refused || at == self.delivered));
                }
                None => removal.reported = row.dropped,
            }
            removals.push(removal);
        }
        removals
    }

    fn sequence(&self, at: usize) -> u64 {
        self.all[at].1.as_ref().map_or(GAP, |item| item.sequence)
    }
}

/// A turn whose requests have completed.
pub(super) struct FinishedTurn {
    pub(super) turn: Turn,
    pub(super) outcome: Outcome,
    pub(super) entries: Entries,
}

/// Reads and sends the items of one turn. `repeating` is locked while a request resends open alarms.
pub(super) async fn take_turn(
    leader: &Leader,
    sink: &Sink,
    client: &SinkClient,
    repeating: &RwLock<()>,
    turn: Turn,
) -> FinishedTurn {
    let queues = turn.queues.clone();
    let work = turn.work;
    let number = sink.number;
    let read = async {
        leader.runtime.lead.confirmed().await?;
        leader.blocking(move |leader| read_deliveries(leader, number, &queues, work)).await
    };
    let (mut entries, deliveries, unreadable) = read.await.unwrap_or_default();
    drop(repeating.read().await);

    let mut outcome = Outcome::default();
    let (batch, accepted) = if let Work::Oldest { batch, accepted, .. } = work { (batch, accepted) } else { (1, None) };
    let end = Instant::now() + TURN_TIME_MAX;
    for request in deliveries.chunks(batch) {
        let first = entries.sequence(entries.delivered);
        if accepted != Some(first) {
            match send(client, request, turn.queues.len() > 1).await {
                // The sink's format produced no request, as happens with a notice for Alertmanager. That proves nothing
                // about the receiver.
                Ok(Sent { status: None, .. }) if sink.format != SinkFormat::Mqtt => {}
                Ok(Sent { refused, .. }) => {
                    outcome.accepted += 1;
                    entries.refused.extend(refused.into_iter().map(|(at, reason)| (entries.delivered + at, reason)));
                }
                Err(error) => {
                    let is_adopted = request[0].site != turn.queues[0].0;
                    let failure = error.into();
                    outcome.failed = Some(FailedRequest { first, deliveries: request.len(), is_adopted, failure });
                    break;
                }
            }
        }
        entries.delivered += request.len();
        outcome.last = Some(entries.sequence(entries.delivered - 1));
        if Instant::now() >= end {
            break;
        }
    }
    if let Some(refusal) = unreadable.filter(|_| entries.delivered == deliveries.len()) {
        let message = format!("cannot read a queued item: {refusal}");
        let failure = Failure { kind: FailureKind::Other, retry_after: None, message };
        let first = entries.sequence(entries.delivered);
        outcome.failed = Some(FailedRequest { first, deliveries: 1, is_adopted: false, failure });
    }
    FinishedTurn { turn, outcome, entries }
}

/// Sends one request. A request that several sites share has a short timeout, since one site's item may make it hang.
async fn send(client: &SinkClient, request: &[Delivery], is_shared: bool) -> Result<Sent, SendError> {
    let sent = client.send(request);
    if !is_shared {
        return sent.await;
    }
    let timed_out = |_| Err(SendError::Connection("a request of several sites timed out".to_owned()));
    timeout(OTHER_SITES_WAIT_MAX, sent).await.unwrap_or_else(timed_out)
}

/// Reads a turn's deliveries. Stops at an unreadable item, which is then the last entry, and also returns its error.
/// Does blocking I/O.
fn read_deliveries(
    Leader { cell, .. }: &Leader,
    sink: u64,
    queues: &[(SiteId, QueueRow)],
    work: Work,
) -> Result<(Entries, Vec<Delivery>, Option<Refusal>), Refusal> {
    let mut entries = Entries::default();
    let mut deliveries = Vec::new();

    for (queue, (site, row)) in queues.iter().enumerate() {
        let (from, mut limit, with_gap) = match work {
            Work::Oldest { batch, requests, with_gap, .. } => {
                (row.first, TURN_ITEMS_MAX.min(batch * requests), with_gap)
            }
            Work::Witness(from) => (from, 1, false),
        };

        if with_gap && row.dropped > row.reported {
            let content = ItemContent::Gap { dropped: row.dropped - row.reported, total: row.dropped };
            let item = Item::new(None, cell.clock().wall(), content);
            deliveries.push(Delivery { site: site.clone(), stream: row.stream, sequence: row.dropped, item });
            entries.all.push((queue, None));
            limit -= 1;
        }

        limit = limit.min(row.items as usize);
        if limit == 0 {
            continue;
        }
        for stored in read_items(cell.reader(), (site, sink), from, limit, TURN_BYTES_MAX)? {
            let mut item: Item = match keys::parse(&stored.value) {
                Ok(item) => item,
                Err(refusal) => {
                    entries.all.push((queue, Some(stored)));
                    return Ok((entries, deliveries, Some(refusal)));
                }
            };
            let own = || ItemOrigin { site: site.clone(), stream: row.stream, sequence: stored.sequence };
            let ItemOrigin { site, stream, sequence } = item.origin.take().map_or_else(own, |origin| *origin);
            // If the witness is an alarm item, send it under a different delivery id, so that the receiver does not
            // discard the later in-order delivery as a duplicate. That delivery restores the order of the alarm's
            // changes.
            let is_early_alarm = stored.is_alarm && matches!(work, Work::Witness(_));
            deliveries.push(Delivery { site, stream: if is_early_alarm { !stream } else { stream }, sequence, item });
            entries.all.push((queue, Some(stored)));
        }
    }

    Ok((entries, deliveries, None))
}
