//! The range of the changes of many twins that have started and not ended. Writes of `tags` and `desired`
//! consult it.

use twin_consensus::LeaderHandle;
use twin_core::later_writes::OpenChanges;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;

use crate::feature::FeatureContext;
use crate::registry::directory::{CellDirectory, ClusterRow};

/// The registry's range of open changes of many twins.
#[derive(Clone, Copy)]
pub struct OpenChangeRange<'a>(pub &'a FeatureContext);

impl OpenChangeRange<'_> {
    /// The open changes of many twins, according to the local registry replica.
    pub fn get(self) -> Result<OpenChanges, Refusal> {
        Ok(self.0.cell.directory.registry().cluster()?.open_changes)
    }

    /// Commits rows of the first cell, in one entry with a new range of open changes.
    pub async fn commit(
        self,
        lead: &LeaderHandle,
        open_changes: OpenChanges,
        mut rows: Vec<RowChange>,
    ) -> Result<(), Refusal> {
        let writing = self.0.cell.directory.writing_under(lead).await?;
        rows.push(CellDirectory::cluster_change(&ClusterRow { open_changes, ..self.0.cell.directory.cluster()? }));
        writing.commit(rows).await
    }
}
