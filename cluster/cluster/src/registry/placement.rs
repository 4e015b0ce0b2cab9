//! Looks up the cell of a site or twin in the local registry.

use tokio::time::{Instant, sleep_until};
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;

use super::handle::RegistryHandle;
use crate::FIRST_CELL;
use crate::limits::{MOVE_CATCH_UP_TIMEOUT, PEER_REQUEST_TIMEOUT, PLACING_COUNT_LIFE, REGISTRY_POLL_INTERVAL};
use crate::node::member_request;
use crate::registry::directory::moves::PlacedBy;
use crate::registry::directory::{CellRow, ClaimRow, FIRST_CELL_NAME};

impl RegistryHandle {
    /// The ids of all cells in the local registry.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the local registry cannot be read.
    pub fn cell_ids(&self) -> Result<Vec<CellId>, Refusal> {
        Ok(self.node.registry.cells()?.into_iter().map(|row| row.cell).collect())
    }

    /// Resolves once the local registry has everything that was committed before the call, and fails if that takes
    /// longer than `PEER_REQUEST_TIMEOUT`. On the registry's leader it returns immediately, without confirming
    /// leadership.
    pub(crate) async fn wait_until_current(&self) -> Result<(), Refusal> {
        let first = self.node.first_cell();
        if first.role().is_active() {
            return Ok(());
        }
        let begun = Instant::now();
        while first.staleness().is_none_or(|age| age > begun.elapsed()) {
            if begun.elapsed() > PEER_REQUEST_TIMEOUT {
                return Err(owner_changed());
            }
            sleep_until(Instant::now() + REGISTRY_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until the local registry no longer has a claim on `twin` that is older than `granted`, or until
    /// `deadline`.
    pub(crate) async fn wait_for_granted_claim(&self, twin: &TwinId, granted: &ClaimRow, deadline: Instant) {
        let is_older = |claim: ClaimRow| claim.number < granted.number;
        while self.node.registry.claim(twin).is_ok_and(|claim| claim.is_some_and(is_older)) && Instant::now() < deadline
        {
            sleep_until(Instant::now() + REGISTRY_POLL_INTERVAL).await;
        }
    }

    /// The number of completed site moves in the local registry; `None` while a committed move is unfinished. To check
    /// that a read of all cells missed no moving site, compare this value before the read with the [confirmed
    /// value](Self::proven_placement) after it.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the local registry cannot be read.
    pub fn placement(&self) -> Result<Option<u64>, Refusal> {
        self.node.registry.placement()
    }

    /// Like `placement`, but asks the registry's leader, so that the result reflects all commits made before the call.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the leader is unknown, does not respond, or cannot confirm its leadership.
    #[boxed_future]
    pub async fn proven_placement(&self) -> Result<Option<u64>, Refusal> {
        if self.node.role_in(FIRST_CELL).is_active() {
            return self.placement_here().await;
        }
        self.node.ask_leader(FIRST_CELL, member_request::Placement).await
    }

    /// Answers `proven_placement` on the node that leads the registry.
    pub(crate) async fn placement_here(&self) -> Result<Option<u64>, Refusal> {
        self.node.first_cell().committed_before().await?;
        self.placement()
    }

    /// Whether the cluster has or ever had further cells, according to the local registry.
    pub fn has_further_cells(&self) -> bool {
        self.node.registry.has_further_cells()
    }

    /// Looks up a cell by name in the local registry.
    pub fn cell_named(&self, name: &str) -> Result<Option<CellId>, Refusal> {
        let is_named = |cell: &CellRow| cell.name == name || cell.cell == FIRST_CELL && name == FIRST_CELL_NAME;
        Ok(self.node.registry.cells()?.into_iter().find(is_named).map(|cell| cell.cell))
    }

    /// The name of a cell.
    pub fn name_of_cell(&self, cell: CellId) -> Result<String, Refusal> {
        self.node.registry.name_of_cell(cell)
    }

    /// The site's cell according to the local registry; `None` if the site is unknown.
    pub fn cell_of_site(&self, site: &SiteId) -> Result<Option<CellId>, Refusal> {
        Ok(self.node.registry.placed(site)?.map(|row| row.cell))
    }

    /// Chooses the default cell for a new site: the further cell with the fewest sites, so that the first cell stays
    /// reserved for the registry. Skips cells that are down, and returns the first cell if no further cell is up.
    /// Choosing by twin count would send a retail chain's 500 new, empty sites to one cell. The controller moves sites
    /// once their sizes and distances are known.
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

    /// A cell's sites, according to the local registry.
    pub fn sites_of(&self, cell: CellId) -> Result<Vec<SiteId>, Refusal> {
        Ok(self.node.registry.sites_in(cell)?.into_keys().collect())
    }

    /// The sites that operators have pinned, each with the name of its cell. Does blocking I/O.
    pub fn pins(&self) -> Result<Vec<(SiteId, String)>, Refusal> {
        let registry = &self.node.registry;
        let mut pins = Vec::new();
        for site in registry.sites_whose_move(|row| row.by == PlacedBy::Pinned)? {
            if let Some(cell) = self.cell_of_site(&site)? {
                pins.push((site, registry.name_of_cell(cell)?));
            }
        }
        Ok(pins)
    }

    /// The cell that has the twin with this id, or is allowed to create it, according to the local registry.
    pub fn cell_of_twin(&self, twin: &TwinId) -> Result<CellId, Refusal> {
        match self.node.registry.claim(twin)? {
            Some(claim) => Ok(self.cell_of_site(&claim.site)?.unwrap_or(FIRST_CELL)),
            None => Ok(FIRST_CELL),
        }
    }

    /// Waits until the local registry has caught up with its leader. Gives up silently on an error or a timeout.
    pub(crate) async fn catch_up(&self) {
        let first = self.node.first_cell();
        let Ok(raft) = first.raft() else { return };
        let _ = tokio::time::timeout(MOVE_CATCH_UP_TIMEOUT, first.route.catch_up(&raft)).await;
    }

    /// Places a new site in a further cell, through the first cell's leader.
    pub async fn place_site(&self, site: &SiteId, cell: CellId) -> Result<(), Refusal> {
        if self.node.role_in(FIRST_CELL).is_active() {
            return self.node.registry.place_site(site, cell).await;
        }
        self.node.ask_leader(FIRST_CELL, member_request::Place { site: site.clone(), cell }).await
    }
}
