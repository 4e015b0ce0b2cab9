//! The cell of each site and twin, by this node's copy of the registry.

use tokio::time::{Instant, sleep_until};
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::handle::RegistryHandle;
use crate::FIRST_CELL;
use crate::limits::{MOVE_CATCH_UP_PATIENCE, PLACING_COUNT_LIFE, QUESTION_TIMEOUT, REGISTRY_LOOK_INTERVAL};
use crate::node::MemberRequest;
use crate::registry::directory::{CellRow, ClaimRow, FIRST_CELL_NAME};

impl RegistryHandle {
    /// Ids of all cells, as this node knows them.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the registry's copy cannot be read.
    pub fn cell_ids(&self) -> Result<Vec<CellId>, Refusal> {
        Ok(self.node.registry.cells()?.into_iter().map(|row| row.cell).collect())
    }

    /// Resolves once this node's copy of the registry has all that was committed there before the call. At once on the node that leads it, which has to
    /// prove that.
    pub(crate) async fn wait_until_current(&self) -> Result<(), Refusal> {
        let first = self.node.first_cell();
        if first.role().is_active() {
            return Ok(());
        }
        let begun = Instant::now();
        while first.staleness().is_none_or(|age| age > begun.elapsed()) {
            if begun.elapsed() > QUESTION_TIMEOUT {
                return Err(owner_changed());
            }
            sleep_until(Instant::now() + REGISTRY_LOOK_INTERVAL).await;
        }
        Ok(())
    }

    /// Resolves once this node's copy of the registry has no claim of the id that is older than `granted`, or at the deadline.
    pub(crate) async fn wait_for_granted_claim(&self, twin: &TwinId, granted: &ClaimRow, deadline: Instant) {
        let is_older = |claim: ClaimRow| claim.number < granted.number;
        while self.node.registry.claim(twin).is_ok_and(|claim| claim.is_some_and(is_older)) && Instant::now() < deadline
        {
            sleep_until(Instant::now() + REGISTRY_LOOK_INTERVAL).await;
        }
    }

    /// Number of moves by which sites have changed their cell, as this node knows it; `None`: one is doing so. Where it is the same before all cells
    /// were asked and, [proven](Self::proven_placement), after that, no site was missed on its way.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the registry's copy cannot be read.
    pub fn placement(&self) -> Result<Option<u64>, Refusal> {
        self.node.registry.placement()
    }

    /// Returns `placement` so that it reflects all commits made before the call, by asking whichever node leads the
    /// registry.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: none is known to.
    #[boxed_future]
    pub async fn proven_placement(&self) -> Result<Option<u64>, Refusal> {
        if self.node.role_in(FIRST_CELL).is_active() {
            return self.placement_here().await;
        }
        self.node.ask_leader(FIRST_CELL, &MemberRequest::Placement).await
    }

    /// Answers `proven_placement` on the node that leads the registry.
    pub(crate) async fn placement_here(&self) -> Result<Option<u64>, Refusal> {
        self.node.first_cell().committed_before().await?;
        self.placement()
    }

    /// Are there further cells, or were there any, as far as this node knows?
    pub fn has_further_cells(&self) -> bool {
        self.node.registry.has_further_cells()
    }

    /// The cell of this name, as this node knows it.
    pub fn cell_named(&self, name: &str) -> Result<Option<CellId>, Refusal> {
        let is_named = |cell: &CellRow| cell.name == name || cell.cell == FIRST_CELL && name == FIRST_CELL_NAME;
        Ok(self.node.registry.cells()?.into_iter().find(is_named).map(|cell| cell.cell))
    }

    /// The name of a cell.
    pub fn name_of_cell(&self, cell: CellId) -> Result<String, Refusal> {
        let row = self.node.registry.cells()?.into_iter().find(|row| row.cell == cell);
        Ok(row.map(|row| row.name).filter(|name| !name.is_empty()).unwrap_or_else(|| FIRST_CELL_NAME.to_owned()))
    }

    /// The cell that has the site, as this node knows it; `None`: it knows of no such site.
    pub fn cell_of_site(&self, site: &SiteId) -> Result<Option<CellId>, Refusal> {
        Ok(self.node.registry.placed(site)?.map(|row| row.cell))
    }

    /// The cell for a new site where none is asked for: the further one with the fewest sites, so that the first cell has the registry to itself.
    /// Cells that are down are passed over.
    pub fn cell_for_new_site(&self) -> Result<CellId, Refusal> {
        let registry = &self.node.registry;
        if !registry.has_further_cells() {
            return Ok(FIRST_CELL);
        }
        let now = self.node.clock.monotonic();
        let mut counted = self.node.sites_by_cell.lock();
        if counted.as_ref().is_none_or(|(at, _)| now.saturating_sub(*at) > PLACING_COUNT_LIFE) {
            *counted = Some((now, registry.sites_by_cell()?));
        }
        let Some((_, sites)) = &mut *counted else { return Ok(FIRST_CELL) };
        let further = registry.cells()?.into_iter().map(|row| row.cell).filter(|cell| *cell != FIRST_CELL);
        let further = further.filter(|cell| !self.node.is_cell_down(*cell));
        let fewest = further.min_by_key(|cell| sites.get(cell).copied().unwrap_or_default()).unwrap_or(FIRST_CELL);
        *sites.entry(fewest).or_default() += 1;
        Ok(fewest)
    }

    /// The number of a cell's sites, as this node knows it.
    pub fn site_count_of(&self, cell: CellId) -> Result<usize, Refusal> {
        Ok(self.node.registry.sites_by_cell()?.get(&cell).copied().unwrap_or_default())
    }

    /// The cell that has or may have a twin of this id, as this node knows it.
    pub fn cell_of_twin(&self, twin: &TwinId) -> Result<CellId, Refusal> {
        match self.node.registry.claim(twin)? {
            Some(claim) => Ok(self.cell_of_site(&claim.site)?.unwrap_or(FIRST_CELL)),
            None => Ok(FIRST_CELL),
        }
    }

    /// Waits until this node's copy of the registry has all that is committed there, or for a while where it cannot.
    pub(crate) async fn catch_up(&self) {
        let first = self.node.first_cell();
        let Ok(raft) = first.raft() else { return };
        let _ = tokio::time::timeout(MOVE_CATCH_UP_PATIENCE, first.route.catch_up(&raft)).await;
    }

    /// Begins a site in a further cell, through whichever node leads the first one.
    pub async fn place_site(&self, site: &SiteId, cell: CellId) -> Result<(), Refusal> {
        if self.node.role_in(FIRST_CELL).is_active() {
            return self.node.registry.place_site(site, cell).await;
        }
        self.node.ask_leader(FIRST_CELL, &MemberRequest::Place(site.clone(), cell)).await
    }
}
