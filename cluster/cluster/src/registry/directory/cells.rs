//! Further cells in the registry: their rows, the sites placed in them, and the twin ids that those sites have claimed.
//!
//! **Invariant:** an id that was claimed stays claimed, by one site at a time. A stale replica of the registry may
//! route a request by an outdated claim, but the receiving cell knows that the claim is void.

use std::sync::atomic::Ordering;

use twin_consensus::LeaderHandle;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{CellId, Floor};
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::consensus::ReplicaId;
use twin_storage::families::{Family, cell as cell_family, cluster as cluster_family, site as site_family};

use super::directory::{CellDirectory, unreadable};
use super::rows::{CellRow, ClusterRow, SiteRow};
use super::sites::EnrolmentPolicy;
use crate::FIRST_CELL;
use crate::limits::{CELLS_MAX, RETRY_CELL_MS};
use crate::refusals::newest;
use crate::rows::{decode, encode};

record! {
    /// A claim, which allows a site of a further cell to have a twin with a given id.
    #[derive(Clone, Debug, PartialEq)]
    pub struct ClaimRow {
        /// Site that claims the id.
        pub site: SiteId,
        /// A version floor, at or above every version that a twin with this id ever had in other cells.
        pub floor: Floor,
        /// The claim's number, which is higher than that of every earlier claim, for any id.
        pub number: u64 = 0,
    }
}

/// The retryable refusal for a request that belongs to another cell, and was misrouted because of a stale replica of
/// the registry.
pub(crate) fn in_another_cell(what: impl std::fmt::Display) -> Refusal {
    let message = format!(
        "{what} belongs to another cell (Raft group), and this node's routing information is not up to date yet"
    );
    Refusal::Unavailable { message, retry_after_ms: RETRY_CELL_MS }
}

impl CellDirectory {
    /// All cells, ordered by number.
    pub(crate) fn cells(&self) -> Result<Vec<CellRow>, Refusal> {
        let scan = self.reader().scan(Family::Cell, &[], None, CELLS_MAX).map_err(unreadable)?;
        scan.rows.iter().map(|(_, value)| decode("cell", value).map_err(unreadable)).collect()
    }

    /// The name of a cell. Returns `FIRST_CELL_NAME` if the local registry has no row for the cell.
    pub(crate) fn name_of_cell(&self, cell: CellId) -> Result<String, Refusal> {
        let row = self.cells()?.into_iter().find(|row| row.cell == cell);
        Ok(row.map(|row| row.name).filter(|name| !name.is_empty()).unwrap_or_else(|| FIRST_CELL_NAME.to_owned()))
    }

    /// Highest number that any cell ever had.
    pub(crate) fn last_cell(&self) -> Result<CellId, Refusal> {
        let counted = CellId::new(self.cluster()?.last_cell);
        Ok(self.cells()?.iter().map(|row| row.cell).fold(counted.max(FIRST_CELL), CellId::max))
    }

    /// A cell's row; `None` if the group was removed, was replaced in a recovery, or is newer than the local registry.
    pub(crate) fn cell_row(&self, cell: CellId) -> Result<Option<CellRow>, Refusal> {
        self.get(Family::Cell, &cell_family::key(cell), "cell")
    }

    /// Whether the cluster has or ever had further cells, as of the last [`Self::refresh_has_further_cells`]. A leader
    /// refreshes this before it serves.
    pub(crate) fn has_further_cells(&self) -> bool {
        self.has_further_cells.load(Ordering::Acquire)
    }

    /// Refreshes `has_further_cells`. It stays true after all further cells are removed, because claims outlive them.
    pub(crate) fn refresh_has_further_cells(&self) {
        if !self.has_further_cells() && self.last_cell().is_ok_and(|last| last != FIRST_CELL) {
            self.has_further_cells.store(true, Ordering::Release);
        }
    }

    /// Adds a cell with these initial voters.
    pub(crate) async fn add_cell(
        &self,
        name: String,
        voters: Vec<ReplicaId>,
        within: String,
    ) -> Result<CellRow, Refusal> {
        let writing = self.writing().await?;
        let row = CellRow { within, ..newest(&writing, self.new_cell(name, voters)).await? };
        let cluster = ClusterRow { last_cell: row.cell.get(), ..self.cluster()? };
        writing.commit(vec![Self::cell_change(&row), Self::cluster_change(&cluster)]).await?;
        self.refresh_has_further_cells();
        Ok(row)
    }

    pub(super) fn cell_change(row: &CellRow) -> RowChange {
        RowChange::put(Family::Cell, cell_family::key(row.cell), encode(row))
    }

    /// Fails if no site may enter or leave the cell, because it was removed or is being recovered. Call under the
    /// registry's write lock.
    pub(crate) fn check_takes_sites(&self, cell: CellId) -> Result<(), Refusal> {
        match self.cell_row(cell)? {
            Some(_) => self.check_not_recovering(cell),
            None => Err(Refusal::Invalid {
                message: "the cell was removed: `twinctl cell list` lists the existing cells".into(),
            }),
        }
    }

    /// Validates a new cell, and builds its row. Commits nothing.
    pub(crate) fn new_cell(&self, name: String, voters: Vec<ReplicaId>) -> Result<CellRow, Refusal> {
        let refuse = |message: String| Err(Refusal::Invalid { message });
        let cells = self.cells()?;
        let nodes = self.node_table().nodes()?;

        if cells.iter().any(|cell| cell.name == name) || name == FIRST_CELL_NAME {
            return refuse(format!("cell {name} already exists"));
        }
        if let Some((_, node)) = nodes.iter().find(|(_, node)| node.is_leaving) {
            return refuse(format!("node {0} is leaving: finish that with `twinctl node delete {0}` first", node.name));
        }
        if voters.iter().any(|voter| nodes.iter().all(|(_, node)| node.replica != *voter)) {
            return refuse("a node has just been removed: try again".to_owned());
        }
        if cells.len() >= CELLS_MAX {
            return refuse(format!("the cluster already has {CELLS_MAX} cells, which is the limit"));
        }

        let founder = nodes.iter().find(|(_, node)| Some(&node.replica) == voters.first());
        let zone = founder.map_or_default(|(_, node)| node.zone.clone());
        Ok(CellRow {
            cell: self.last_cell()?.next(),
            home: false,
            name,
            voters,
            zone,
            ..CellRow::first(self.cell()?.lineage)
        })
    }

    /// Sets the voters that a further cell's leader should configure. Does nothing if the cell's row no longer equals
    /// `seen`.
    pub(crate) async fn set_voters_of_cell(
        &self,
        seen: &CellRow,
        voters: Vec<ReplicaId>,
        leaving: Option<ReplicaId>,
    ) -> Result<(), Refusal> {
        let writing = self.writing().await?;
        match newest(&writing, self.cell_row(seen.cell)).await?.filter(|row| row == seen) {
            Some(row) => {
                writing
                    .commit(vec![Self::cell_change(&CellRow { voters, leaving, has_other_voters: true, ..row })])
                    .await
            }
            None => writing.confirm().await,
        }
    }

    /// Applies `edit` to the cluster row, and commits the result.
    pub(crate) async fn edit_cluster(&self, edit: impl FnOnce(&mut ClusterRow)) -> Result<(), Refusal> {
        let writing = self.writing().await?;
        let mut cluster = self.cluster()?;
        edit(&mut cluster);
        writing.commit(vec![Self::cluster_change(&cluster)]).await
    }

    /// A site's row in this Raft group, even if the row is only a stub that points to the site's actual cell.
    pub(crate) fn placed(&self, site: &SiteId) -> Result<Option<SiteRow>, Refusal> {
        self.get(Family::Site, &site_family::key(site), "site")
    }

    /// Places a new site in a further cell. That cell can create the site once its replica of the registry has the
    /// site's row. Fails if the site exists in another cell.
    pub(crate) async fn place_site(&self, site: &SiteId, cell: CellId) -> Result<(), Refusal> {
        let writing = self.writing().await?;
        match newest(&writing, self.placed(site)).await? {
            Some(row) if row.cell == cell => writing.confirm().await,
            Some(_) => {
                writing.confirm().await?;
                let message = format!("site {site} already exists in another cell: delete it there first");
                Err(Refusal::Invalid { message })
            }
            None => {
                newest(&writing, self.check_takes_sites(cell)).await?;
                self.check_site_limit(writing.lead())?;
                let floor = self.cluster()?.site_epoch_floor;
                let claims_from = self.next_claim(writing.lead());
                let row = SiteRow { cell, claims_from, ..SiteRow::new(EnrolmentPolicy::default(), floor) };
                let counted = self.site_count.take(writing.lead());
                writing.commit(vec![RowChange::put(Family::Site, site_family::key(site), encode(&row))]).await?;
                if let Some(sites) = counted {
                    self.site_count.keep(writing.lead(), sites + 1);
                }
                Ok(())
            }
        }
    }

    /// The claim to a twin id, as applied locally. `None` if the id was never claimed, and so belongs to the first
    /// cell.
    pub(crate) fn claim(&self, twin: &TwinId) -> Result<Option<ClaimRow>, Refusal> {
        self.get(Family::Cluster, &cluster_family::claim(twin), "claim")
    }

    /// Allocates a claim number, above those of all claims that any leader has committed.
    pub(crate) fn next_claim(&self, lead: &LeaderHandle) -> u64 {
        (lead.term << 32) | (self.claims_numbered.fetch_add(1, Ordering::Relaxed) & u64::from(u32::MAX))
    }

    /// Commits claims in one log entry. `lead` is the leadership under which the ids were found to be free; fails if it
    /// has ended.
    pub(crate) async fn commit_claims(
        &self,
        lead: &LeaderHandle,
        claims: &[(TwinId, ClaimRow)],
    ) -> Result<(), Refusal> {
        let put = |(twin, row): &(TwinId, ClaimRow)| {
            RowChange::put(Family::Cluster, cluster_family::claim(twin), encode(row))
        };
        lead.commit_rows(claims.iter().map(put).collect()).await
    }
}

/// The name of the first cell, whose row has an empty name.
pub const FIRST_CELL_NAME: &str = "first";
