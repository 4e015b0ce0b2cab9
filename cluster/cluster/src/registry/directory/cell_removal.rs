//! Removes a further cell from the registry.
//!
//! The removal is a single registry log entry, and does not involve the cell, because a cell without sites holds no
//! unique data. Each twin id that the cell ever held was claimed by one of its sites. The id's version floor was handed
//! to another cell when the site moved or was deleted, or when the claim passed to another site.
//!
//! **Invariant:** a cell's number is never reused. Otherwise a node that was offline would mistake its old files for a
//! replica of the new cell.

use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, cell as cell_family};

use super::cells::FIRST_CELL_NAME;
use super::directory::CellDirectory;
use super::rows::{CellRow, ClusterRow};
use crate::FIRST_CELL;
use crate::limits::CELL_SITES_SHOWN_MAX;

/// Why a change to a cell was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CellChangeError {
    /// There is no cell of that name.
    #[error("there is no cell {name:?}; `twinctl cell list` lists them")]
    NotFound {
        /// The requested cell name.
        name: String,
    },
    /// The cell has sites, a site is moving to or from it, or it is the first cell.
    #[error("{0}")]
    NotEmpty(String),
    /// The cell still has a majority, so it needs no recovery.
    #[error("{0}")]
    NotLost(String),
    /// The node that a cell is to be recovered from does not respond, or has no replica of the cell.
    #[error("{0}")]
    NoCopy(String),
    /// The node that a cell is to be recovered from runs an earlier release.
    #[error(
        "node {0} runs an earlier release, and cannot say which sites it lacks; upgrade it, or add the parameter discard=devices"
    )]
    OldSurvivor(String),
    /// The registry refused the operation.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl CellDirectory {
    /// Removes a further cell that has no sites.
    pub(crate) async fn remove_cell(&self, name: &str) -> Result<(), CellChangeError> {
        let writing = self.writing().await?;
        let row = match self.empty_cell(name) {
            Ok(row) => row,
            Err(refused) => return writing.confirm().await.map_err(Into::into).and(Err(refused)),
        };
        let cluster = ClusterRow { last_cell: self.last_cell()?.get(), ..self.cluster()? };
        let gone = RowChange::delete(Family::Cell, cell_family::key(row.cell));
        Ok(writing.commit(vec![gone, Self::cluster_change(&cluster)]).await?)
    }

    /// Returns the row of the further cell called `name`.
    pub(crate) fn further_cell_named(&self, name: &str) -> Result<CellRow, CellChangeError> {
        let row = self.cells()?.into_iter().find(|row| row.cell != FIRST_CELL && row.name == name);
        row.ok_or_else(|| CellChangeError::NotFound { name: name.to_owned() })
    }

    /// Returns the row of the further cell called `name`. Fails unless the cell may be removed.
    pub(crate) fn empty_cell(&self, name: &str) -> Result<CellRow, CellChangeError> {
        let not_empty = |message| Err(CellChangeError::NotEmpty(message));
        if name == FIRST_CELL_NAME {
            return not_empty(format!(
                "cell {name} cannot be removed: it stores the cluster's metadata and the default site"
            ));
        }

        let row = self.further_cell_named(name)?;
        let mut sites = self.sites_in(row.cell)?;
        sites.extend(row.follows.map(|old| self.sites_in(old)).transpose()?.unwrap_or_default());
        if !sites.is_empty() {
            let shown: Vec<&str> = sites.keys().take(CELL_SITES_SHOWN_MAX).map(SiteId::as_str).collect();
            let more = if sites.len() > shown.len() {
                format!(" and {} more", sites.len() - shown.len())
            } else {
                String::new()
            };
            return not_empty(format!(
                "cell {name} still has sites ({}{more}): move them with `twinctl site move --all-from {name}`, or \
                 delete them with `twinctl site delete`",
                shown.join(", ")
            ));
        }

        for site in self.moves_under_way()? {
            if self.latest_move(&site)?.is_some_and(|moving| [moving.from, moving.to].contains(&row.cell)) {
                return not_empty(format!("site {site} is moving to or from cell {name}: wait for the move to finish"));
            }
        }
        Ok(row)
    }

    /// Whether a group is permanently out of use, according to the local registry. Returns `false` for a group that is
    /// too new for the local registry to know.
    pub(crate) fn is_retired(&self, group: CellId) -> Result<bool, Refusal> {
        // Read `last_cell` before the cells: a cell that is added between the two reads then has a higher number.
        let last = self.last_cell()?;
        let is_in_use =
            |row: &CellRow| row.cell == group || row.recovery.is_some_and(|recovery| recovery.into == group);
        Ok(group > FIRST_CELL && group <= last && !self.cells()?.iter().any(is_in_use))
    }
}
