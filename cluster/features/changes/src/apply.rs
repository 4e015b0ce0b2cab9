//! Applies a change to a batch of twins in a cell's sites.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use twin_cluster::feature::Tokens;
use twin_cluster::rows::{encode, unreadable};
use twin_consensus::LeaderHandle;
use twin_consensus::boxed_future;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::fleet_change::{FleetChangeAction, FleetChangeStep};
use twin_core::grain::{AnswerReceiver, ReplyHandle};
use twin_core::history::{Author, Writer};
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::loss::LossKind;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family, site_twin};
use twin_transports::server::SubmittedMessage;

use crate::feature::Changes;
use crate::limits::{CHANGE_PAGES_PASSED_MAX, CHANGE_TWINS_AT_ONCE_MAX};
use crate::model::{ChangeRow, ChangeTwinRow};
use crate::site_cursors::SiteCursor;
use crate::stored::{about, commit_in_parts, twin_row};

/// A request to apply a change to a site's next batch of waiting twins.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SiteChangeOrder {
    pub(crate) id: ChangeId,
    pub(crate) change: ChangeRow,
    pub(crate) site: SiteId,
    /// A cursor: no twin of the site up to this key is waiting. With `None`, any twin may be waiting.
    pub(crate) after: Option<Bytes>,
    /// This cell's share of the method calls that the change may have in flight.
    pub(crate) calls_max: usize,
}

/// A request to patch the next batch of waiting twins in each of several sites.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PatchOrder {
    pub(crate) id: ChangeId,
    pub(crate) change: ChangeRow,
    pub(crate) cursors: Vec<SiteCursor>,
}

/// Waiting twins, each with its own action, or with `None` if the plan's patches apply.
type WaitingTwins = Vec<(SiteId, TwinId, Option<FleetChangeAction>)>;

impl Changes {
    /// Changes a batch of a site's twins. Returns the key after which more twins may be waiting, or `None` if the site
    /// is done.
    pub(crate) async fn step_site(&self, lead: &LeaderHandle, step: SiteChangeOrder) -> Result<Option<Bytes>, Refusal> {
        let cursors = vec![SiteCursor { site: step.site.clone(), after: step.after.clone() }];
        let mut unfinished = if let Some(method) = &step.change.plan.method {
            let _writing = self.write_twin_rows(lead).await?;
            let (waiting, unfinished) = self.next_twins(step.change.number, cursors).await?;
            if !waiting.is_empty() {
                self.call_devices(lead, &step, method, waiting.into_iter().map(|(_, twin, _)| twin).collect()).await?;
            }
            unfinished
        } else {
            self.patch_sites(lead, PatchOrder { id: step.id, change: step.change, cursors }).await?
        };
        Ok(unfinished.pop().and_then(|cursor| cursor.after))
    }

    /// Patches a batch of twins of each site. Returns the cursors of the sites in which more twins may be waiting.
    #[boxed_future]
    pub(crate) async fn patch_sites(&self, lead: &LeaderHandle, order: PatchOrder) -> Result<Vec<SiteCursor>, Refusal> {
        let _writing = self.write_twin_rows(lead).await?;
        let (waiting, unfinished) = self.next_twins(order.change.number, order.cursors).await?;
        if !waiting.is_empty() {
            self.change_twins(lead, &order.id, &order.change, waiting).await?;
        }
        Ok(unfinished)
    }

    /// Reads the waiting twins for the next step, an equal share from each site. Also returns the cursors of the
    /// unfinished sites. Refused if a site is moving or is in another cell.
    async fn next_twins(
        &self,
        number: u64,
        cursors: Vec<SiteCursor>,
    ) -> Result<(WaitingTwins, Vec<SiteCursor>), Refusal> {
        let limit = (CHANGE_TWINS_AT_ONCE_MAX / cursors.len().max(1)).max(1);
        let read = move |this: &Self| {
            let mut waiting = Vec::new();
            let mut unfinished = Vec::new();
            for SiteCursor { site, after } in cursors {
                this.cell.site_epoch(&site)?;
                let (of_site, after) =
                    this.waiting_twins(&cluster_family::change_twins_of(number, &site), after, limit)?;
                waiting.extend(of_site);
                if after.is_some() {
                    unfinished.push(SiteCursor { site, after });
                }
            }
            Ok((waiting, unfinished))
        };
        self.read_blocking(read).await
    }

    /// Reads at most `limit` waiting twins of a site, and the key after which the next page begins. Does blocking I/O.
    fn waiting_twins(
        &self,
        prefix: &[u8],
        mut after: Option<Bytes>,
        limit: usize,
    ) -> Result<(WaitingTwins, Option<Bytes>), Refusal> {
        let mut waiting = Vec::new();
        for _ in 0..CHANGE_PAGES_PASSED_MAX {
            let scan = self.scan_change_rows(prefix, after.as_deref(), limit)?;
            for (key, value) in &scan.rows {
                let cluster_family::ClusterRowKind::ChangeTwin(_, site, twin) = about(key)? else { continue };
                if let ChangeTwinRow::Waiting(own) = twin_row(&twin, value)? {
                    waiting.push((site, twin, own));
                }
            }
            after = scan.rows.into_iter().last().map(|(key, _)| key).filter(|_| scan.more);
            if after.is_none() || !waiting.is_empty() {
                break;
            }
        }
        Ok((waiting, after))
    }

    /// Changes the twins concurrently, and waits for all of them. Only this batch is in flight, so that other traffic
    /// keeps its latency. Refused if some twins are still waiting afterwards.
    async fn change_twins(
        &self,
        lead: &LeaderHandle,
        id: &ChangeId,
        change: &ChangeRow,
        waiting: WaitingTwins,
    ) -> Result<(), Refusal> {
        let author = Arc::new(Author { change: Some(id.as_str().into()), ..Tokens(&self.cell).author(&change.by) });
        let mut writer = Writer::from(author);
        if change.plan.options.discards_coverage {
            writer.consent = writer.consent.with(LossKind::Coverage);
        }

        let (sender, mut answers) = mpsc::unbounded_channel();
        let sender: Arc<dyn AnswerReceiver> = Arc::new(IndexedAnswerSender(sender));
        let of_plan =
            || FleetChangeAction::Merge { tags: change.plan.tags.clone(), desired: change.plan.desired.clone() };
        let batch = waiting.iter().zip(0..).map(|((site, twin, own), index)| {
            let work = own.clone().unwrap_or_else(of_plan);
            let bytes = work.size_bytes();
            let step = FleetChangeStep { change: change.number, order: change.order, site: site.clone(), work };
            SubmittedMessage {
                twin: twin.clone(),
                bytes,
                command: TwinCommand::FleetStep(Box::new(step)).by(writer.clone()),
                reply: ReplyHandle::shared(Arc::clone(&sender), index),
            }
        });
        self.cell.submit_all(lead, batch.collect());
        drop(sender);

        let mut marked = Vec::new();
        let mut refused = None;
        while let Some((index, answer)) = answers.recv().await {
            let Some((site, twin, _)) = waiting.get(index as usize) else { continue };
            let row = match answer {
                Ok(_) => continue,
                Err(Refusal::NotFound { .. } | Refusal::OtherSite { .. }) => ChangeTwinRow::Gone,
                // If a site in another cell has taken over the twin's id, this cell answers `Unavailable` instead of
                // `NotFound`.
                Err(Refusal::Unavailable { .. }) if self.has_left(site, twin) == Ok(true) => ChangeTwinRow::Gone,
                Err(refusal) if refusal.retry_after().is_some() => {
                    refused = Some(refusal);
                    continue;
                }
                Err(refusal) => ChangeTwinRow::Refused(refusal.to_string()),
            };
            let key = cluster_family::change_twin(change.number, site, twin);
            marked.push(RowChange::put(Family::Cluster, key, encode(&row)));
        }

        commit_in_parts(lead, marked).await?;
        refused.map_or(Ok(()), Err)
    }

    /// Whether the site no longer lists the twin.
    fn has_left(&self, site: &SiteId, twin: &TwinId) -> Result<bool, Refusal> {
        let listed = self.cell.reader().get(Family::SiteTwin, &site_twin::key(site, twin));
        Ok(listed.map_err(|error| unreadable(twin, error))?.is_none())
    }
}

struct IndexedAnswerSender(mpsc::UnboundedSender<(u32, Result<CommandAnswer, Refusal>)>);

impl AnswerReceiver for IndexedAnswerSender {
    fn answer(&self, index: u32, answer: Result<CommandAnswer, Refusal>) {
        // Sending fails only if the node is stopping; otherwise the receiver waits for all answers.
        let _ = self.0.send((index, answer));
    }
}
