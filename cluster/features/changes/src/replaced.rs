//! Lets a replacement device take over its predecessor's part in the changes that can still be reverted.

use twin_cluster::rows::{encode, unreadable};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::view::StoredTwin;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family, twin_head};

use crate::feature::Changes;
use crate::model::ChangeTwinRow;
use crate::stored::{commit_in_parts, twin_row};

impl Changes {
    /// Copies the progress rows of the twin `old` to its copy `new`, or deletes them if `old` no longer exists. So a
    /// revert reaches both twins for as long as the replacement may copy the old twin again. `first` is this node's
    /// handle of the first cell.
    pub async fn hand_over(&self, first: &Self, site: &SiteId, [old, new]: [&TwinId; 2]) -> Result<(), Refusal> {
        self.cell.confirm_registry().await?;
        let lead = self.cell.lead()?;
        let _writing = self.write_twin_rows(&lead).await?;

        let first = first.clone();
        let site = site.clone();
        let twins = [old.clone(), new.clone()];
        let rows = self.read_blocking(move |this| this.handed_rows(&first, &site, &twins)).await?;
        commit_in_parts(&lead, rows).await
    }

    /// Does blocking I/O.
    fn handed_rows(&self, first: &Self, site: &SiteId, twins: &[TwinId; 2]) -> Result<Vec<RowChange>, Refusal> {
        let [old, new] = twins;
        let reader = self.cell.reader();
        let families = [Family::TwinHead, Family::TwinHot, Family::TwinDesired];
        let stored = reader.join_keys(&families, &twins.each_ref().map(twin_head::key));
        let stored = stored.map_err(|error| unreadable(old, error))?;
        let stored: Vec<_> = stored
            .iter()
            .map(|rows| StoredTwin { head: rows.value(0), hot: rows.value(1), desired: rows.value(2) })
            .collect();
        if !self.holds_site(site)? || stored[1].head.is_none() {
            return Ok(Vec::new());
        }

        let mut rows = Vec::new();
        for (_, change) in first.change_rows()?.into_iter().filter(|(_, change)| change.has_shares()) {
            let key = |twin| cluster_family::change_twin(change.number, site, twin);
            let row = reader.get(Family::Cluster, &key(old)).map_err(|error| unreadable(old, error))?;
            let Some(ChangeTwinRow::Changed(touched)) = row.map(|row| twin_row(old, &row)).transpose()? else {
                continue;
            };

            rows.push(if stored[0].head.is_some() {
                let copied = touched.iter().map(|property| property.for_copy(&stored[0], &stored[1]));
                let copied = copied.collect::<Result<_, _>>().map_err(|error| unreadable(old, error))?;
                RowChange::put(Family::Cluster, key(new), encode(&ChangeTwinRow::Changed(copied)))
            } else {
                RowChange::delete(Family::Cluster, key(old))
            });
        }
        Ok(rows)
    }
}
