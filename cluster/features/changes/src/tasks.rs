//! Tasks that the leader of the first cell sends to each cell's leader for a change.
//!
//! **Invariant:** a task may arrive twice, or late from an earlier leader. Each task reads the twins' rows first, and
//! none resets a twin to waiting.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twin_cluster::FIRST_CELL;
use twin_cluster::run_blocking;
use twin_consensus::boxed_future;
use twin_content_delivery::ContentDelivery;
use twin_core::fleet_change::FleetChangeAction;
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_price_list::{HeldValues, ListField};

use crate::apply::{PatchOrder, SiteChangeOrder};
use crate::feature::Changes;
use crate::list::{FoundPrices, ListedTwin, ListedTwinOutcome};
use crate::list::{TaggedTwin, TwinLocation};
use crate::model::ChangePlan;
use crate::model::{ChangeTwinCounts, RolloutOptions};
use crate::outcomes::{DeviceOutcome, OutcomesRequest};
use crate::prefetch::{PrefetchOrder, SitePrefetch};
use crate::preview::ChangePreview;
use crate::prices::PriceJumps;
use crate::site_cursors::SiteCursor;
use crate::view::LateTwin;

twin_core::requests! {
    /// A task for a cell's leader. `number` is the change's number.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    pub enum ChangeTask -> ChangeTaskDone, mod change_task {
        /// Store rows for a page of the twins that match a condition.
        Find { number: u64, condition: String, after: Option<String> }
            -> (u64, Option<String>) { Found { added, next } => (added, next) },
        /// Store rows for a page of the twins that the change `reverted` has changed.
        FindChanged { number: u64, reverted: u64, after: Option<String> }
            -> (u64, Option<String>) { Found { added, next } => (added, next) },
        /// Store rows for these twins of a list.
        List { number: u64, twins: Vec<ListedTwin> } -> Vec<ListedTwinOutcome> { Listed(outcomes) => outcomes },
        /// Count the twin rows of each site.
        Sites { number: u64 } -> BTreeMap<SiteId, u64> { Sites(counts) => counts },
        /// Change a batch of a site's twins.
        Step(Box<SiteChangeOrder>) -> Option<Bytes> { Stepped(after) => after },
        /// Count the twins of these sites.
        Count { number: u64, sites: Vec<SiteId> }
            -> (Vec<ChangeTwinCounts>, Vec<LateTwin>) { Counted { tallies, late } => (tallies, late) },
        /// Read the outcomes of a page of a site's twins.
        Outcomes(OutcomesRequest)
            -> (Vec<(TwinId, DeviceOutcome)>, Option<TwinId>) { Outcomes { outcomes, next } => (outcomes, next) },
        /// Find the sites of these twins.
        SitesOf(Vec<TwinId>) -> BTreeMap<SiteId, u64> { Sites(counts) => counts },
        /// Delete the twin rows of all changes up to a number, except the `kept` changes.
        Sweep { up_to: u64, kept: BTreeSet<u64> } -> () { Swept => () },
        /// Dry-run a plan on a page of twins.
        Preview { plan: Box<ChangePlan>, after: Option<String> }
            -> (ChangePreview, Option<String>) { Previewed { preview, next } => (*preview, next) },
        /// Store rows for these twins of a list file. The types of their values are already checked.
        Enlist { number: u64, twins: Vec<(TwinId, FleetChangeAction)> }
            -> Vec<ListedTwinOutcome> { Listed(outcomes) => outcomes },
        /// Dry-run the actions for these twins of a list file.
        PreviewListed(Vec<(TwinId, FleetChangeAction)>)
            -> (Vec<TwinLocation>, ChangePreview) { PreviewedListed { locations, preview } => (locations, *preview) },
        /// Read the values of `tags` for one page of twins, skipping twins that lack any of these tags, or whose values
        /// are too long for a key.
        ReadKeys { tags: Vec<Path>, after: Option<String> }
            -> (Vec<TaggedTwin>, Option<String>) { Keys { twins, next } => (twins, next) },
        /// Locate these twins, and summarise the values that they have in `fields`.
        Inspect { twins: Vec<TwinId>, fields: Vec<ListField> }
            -> (Vec<TwinLocation>, Vec<HeldValues>, Option<FoundPrices>) {
                Inspected { locations, held, prices } => (locations, held, prices)
            },
        /// Count the twins of these sites, applying the `appliedIf` and `failedIf` conditions in `options`.
        CountBy { number: u64, sites: Vec<SiteId>, options: RolloutOptions }
            -> (Vec<ChangeTwinCounts>, Vec<LateTwin>) { Counted { tallies, late } => (tallies, late) },
        /// Have the gateways of these sites fetch contents, and report their progress.
        Prefetch(PrefetchOrder) -> BTreeMap<SiteId, SitePrefetch> { Prefetched(progress) => progress },
        /// End the prefetch of this change in all sites.
        EndPrefetch(ChangeId) -> () { Prefetched(_) => () },
        /// Patch a batch of twins in each of several sites.
        PatchSites(Box<PatchOrder>) -> Vec<SiteCursor> { PatchedSites(unfinished) => unfinished },
        /// Count like [`Self::CountBy`], for a wave that waits at a gate: an offline device does not count as having
        /// confirmed content.
        CountAtGate { number: u64, sites: Vec<SiteId>, options: RolloutOptions }
            -> (Vec<ChangeTwinCounts>, Vec<LateTwin>) { Counted { tallies, late } => (tallies, late) },
        /// Like [`Self::List`], and also count the prices that would move. Needs cluster version 7.
        ListPrices { number: u64, twins: Vec<ListedTwin> }
            -> (Vec<ListedTwinOutcome>, PriceJumps) { ListedPrices { outcomes, jumps } => (outcomes, jumps) },
    }
}

/// Outcome of a [`ChangeTask`].
#[derive(Debug, Serialize, Deserialize)]
pub enum ChangeTaskDone {
    /// `added` is the number of new rows. `next` is the cursor of the next page, or `None` if the cell has no more
    /// twins.
    Found { added: u64, next: Option<String> },
    /// One outcome per listed twin, in list order.
    Listed(Vec<ListedTwinOutcome>),
    /// Number of twins of each site.
    Sites(BTreeMap<SiteId, u64>),
    /// Key after which twins of the site may still be waiting; `None` if the site is done.
    Stepped(Option<Bytes>),
    /// Tally of each site that was asked for, and the first late twins.
    Counted { tallies: Vec<ChangeTwinCounts>, late: Vec<LateTwin> },
    /// A page of outcomes, and the twin after which the next page begins.
    Outcomes { outcomes: Vec<(TwinId, DeviceOutcome)>, next: Option<TwinId> },
    /// The rows are deleted.
    Swept,
    /// The preview of a plan for one page of twins, and the cursor of the next page.
    Previewed { preview: Box<ChangePreview>, next: Option<String> },
    /// Twins with their tags, and the cursor of the next page.
    Keys { twins: Vec<TaggedTwin>, next: Option<String> },
    /// The location of each twin, and for each requested field a summary of the twins' values.
    Inspected {
        locations: Vec<TwinLocation>,
        held: Vec<HeldValues>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        prices: Option<FoundPrices>,
    },
    /// The location of each twin, and the preview for the twins that were found.
    PreviewedListed { locations: Vec<TwinLocation>, preview: Box<ChangePreview> },
    /// The progress of each site that was asked to prefetch.
    Prefetched(BTreeMap<SiteId, SitePrefetch>),
    /// The cursors of the sites in which twins may still wait.
    PatchedSites(Vec<SiteCursor>),
    /// One outcome per listed twin, and the prices that would move.
    ListedPrices { outcomes: Vec<ListedTwinOutcome>, jumps: PriceJumps },
}

impl Changes {
    /// The cell that has a site's rows. For a deleted site, returns the first cell, since sites are deleted there.
    pub(crate) fn cell_with_rows_of(&self, site: &SiteId) -> Result<CellId, Refusal> {
        Ok(self.cell.cell_of_site(site)?.unwrap_or(FIRST_CELL))
    }

    /// Carries out a task as the leader of this cell.
    #[boxed_future]
    pub(crate) async fn run_task(&self, task: ChangeTask) -> Result<ChangeTaskDone, Refusal> {
        let lead = &self.cell.lead()?;
        match task {
            ChangeTask::Find { number, condition, after } => self.find_twins(lead, number, &condition, after).await,
            ChangeTask::FindChanged { number, reverted, after } => {
                self.find_changed(lead, number, reverted, after).await
            }
            ChangeTask::List { number, twins } => {
                let listed = self.commit_listed(lead, number, twins.into_iter().map(ListedTwin::work).collect(), true);
                listed.await.map(|(outcomes, _)| ChangeTaskDone::Listed(outcomes))
            }
            ChangeTask::ListPrices { number, twins } => {
                let listed = self.commit_listed(lead, number, twins.into_iter().map(ListedTwin::work).collect(), true);
                listed.await.map(|(outcomes, jumps)| ChangeTaskDone::ListedPrices { outcomes, jumps })
            }
            ChangeTask::Enlist { number, twins } => self
                .commit_listed(lead, number, twins, false)
                .await
                .map(|(outcomes, _)| ChangeTaskDone::Listed(outcomes)),
            ChangeTask::PreviewListed(twins) => self.preview_listed(twins).await,
            ChangeTask::ReadKeys { tags, after } => self.read_keys(&tags, after).await,
            ChangeTask::Inspect { twins, fields } => self.inspect(twins, fields).await,
            ChangeTask::Preview { plan, after } => self.preview_page(*plan, after).await,
            ChangeTask::Sites { number } => self.twins_by_site(lead, number).await.map(ChangeTaskDone::Sites),
            ChangeTask::Step(step) => self.step_site(lead, *step).await.map(ChangeTaskDone::Stepped),
            ChangeTask::PatchSites(order) => self.patch_sites(lead, *order).await.map(ChangeTaskDone::PatchedSites),
            ChangeTask::Count { number, sites } => {
                self.count_sites(lead, number, sites, &RolloutOptions::default(), false).await
            }
            ChangeTask::CountBy { number, sites, options } => {
                self.count_sites(lead, number, sites, &options, false).await
            }
            ChangeTask::CountAtGate { number, sites, options } => {
                self.count_sites(lead, number, sites, &options, true).await
            }
            ChangeTask::Prefetch(order) => self.read_blocking(move |this| this.prefetch_in_sites(order)).await,
            ChangeTask::EndPrefetch(id) => {
                self.cell.feature::<ContentDelivery>().end_prefetch(&id);
                Ok(ChangeTaskDone::Prefetched(BTreeMap::new()))
            }
            ChangeTask::Outcomes(asked) => self.outcomes(lead, asked).await,
            ChangeTask::SitesOf(twins) => self.sites_of(lead, twins).await.map(ChangeTaskDone::Sites),
            ChangeTask::Sweep { up_to, kept } => self.sweep(lead, up_to, &kept).await.map(|()| ChangeTaskDone::Swept),
        }
    }

    /// Runs a blocking read on the thread pool for blocking work.
    pub(crate) async fn read_blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let this = self.clone();
        run_blocking(move || read(&this)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        twin_core::assert_encoded_as_tuples! {
            ChangeTaskDone::Counted { tallies: vec![ChangeTwinCounts::default()], late: Vec::new() },
            ChangeTaskDone::Outcomes { outcomes: Vec::new(), next: None },
            ChangeTaskDone::Previewed { preview: Box::default(), next: None },
            ChangeTaskDone::Keys { twins: Vec::new(), next: None },
            ChangeTaskDone::PreviewedListed { locations: Vec::new(), preview: Box::default() },
        }

        let locations = vec![TwinLocation::Moving];
        let inspected = ChangeTaskDone::Inspected { locations: locations.clone(), held: Vec::new(), prices: None };
        twin_core::request::assert_encoded_as(&inspected, "Inspected", &(locations, Vec::<HeldValues>::new()));
    }
}
