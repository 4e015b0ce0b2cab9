//! The range of sequence numbers (`ChangeOrder`) of open bulk changes. A bulk change writes to many twins, and is open
//! from its start until it ends. Writes of `tags` and `desired` consult this range.

use twin_consensus::LeaderHandle;
use twin_core::later_writes::OpenChanges;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;

use crate::feature::FeatureContext;
use crate::registry::directory::{CellDirectory, ClusterRow};

/// Access to the range of open bulk changes, which is stored in the registry.
#[derive(Clone, Copy)]
pub struct OpenChangeRange<'a>(pub &'a FeatureContext);

impl OpenChangeRange<'_> {
    /// Reads the range of open changes from the local registry replica.
    pub fn get(self) -> Result<OpenChanges, Refusal> {
        Ok(self.0.cell.directory.registry().cluster()?.open_changes)
    }

    /// Commits `rows` together with the new range `open_changes`, in one log entry. Must be called on the first cell.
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
