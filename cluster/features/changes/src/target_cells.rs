//! Finds the cells that can hold a change's twins. A change contacts only these cells, so it works while any other cell
//! is down.

use std::collections::BTreeSet;

use twin_cluster::FIRST_CELL;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_query::ScanScope;

use crate::feature::Changes;
use crate::find::query;
use crate::model::ChangeTargets;

impl Changes {
    /// The target cells, sorted and never empty. Runs on the registry's leader. The result is valid until a site moves.
    pub(crate) fn target_cells(&self, targets: &ChangeTargets) -> Result<Vec<CellId>, Refusal> {
        let cells: Result<BTreeSet<CellId>, Refusal> = match targets {
            _ if !self.cell.has_further_cells() => return Ok(vec![FIRST_CELL]),
            ChangeTargets::Where(condition) => match query(condition)?.reach() {
                ScanScope::Site(site) => SiteId::new(&site).iter().map(|site| self.cell_with_rows_of(site)).collect(),
                ScanScope::Twins(ids) => {
                    ids.iter().filter_map(|id| TwinId::new(id).ok()).map(|id| self.cell.cell_of_twin(&id)).collect()
                }
                ScanScope::All | ScanScope::Prefix(_) => Ok(BTreeSet::new()),
            },
            ChangeTargets::Revert(reverted) => {
                let shares = self.change_row(reverted)?.map(|row| self.change_shares(row.number)).transpose()?;
                shares.into_iter().flatten().map(|(site, _)| self.cell_with_rows_of(&site)).collect()
            }
            ChangeTargets::List => Ok(BTreeSet::new()),
        };
        let cells = cells?;
        if cells.is_empty() { self.cell.cell_ids() } else { Ok(cells.into_iter().collect()) }
    }
}
