//! Finds an open change that may still patch a given twin.

use twin_cluster::rows::unreadable;
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_storage::families::{Family, cluster as cluster_family};

use crate::feature::Changes;
use crate::model::{ChangeStage, ChangeTwinRow};
use crate::stored::twin_row;

impl Changes {
    /// Finds an open change that may still patch a twin of this cell: a change that has selected the twin, or has
    /// started and is still selecting its twins. `first` is this node's handle of the first cell.
    pub async fn pending_for(&self, first: &Self, site: &SiteId, twin: &TwinId) -> Result<Option<ChangeId>, Refusal> {
        self.cell.confirm_registry().await?;
        self.cell.confirm_committed().await?;

        let first = first.clone();
        let site = site.clone();
        let twin = twin.clone();
        let find = move |this: &Self| -> Result<Option<ChangeId>, Refusal> {
            for (id, change) in first.change_rows()? {
                if change.is_over() || change.plan.method.is_some() {
                    continue;
                }
                let key = cluster_family::change_twin(change.number, &site, &twin);
                let row =
                    this.cell.reader().get(Family::Cluster, &key).map_err(|error| unreadable("changes", error))?;
                let is_pending = match row {
                    Some(row) => matches!(twin_row(&twin, &row)?, ChangeTwinRow::Waiting(_)),
                    None => change.order.is_some() && matches!(change.stage, ChangeStage::Gathering(_)),
                };
                if is_pending {
                    return Ok(Some(id));
                }
            }
            Ok(None)
        };

        self.read_blocking(find).await
    }
}
