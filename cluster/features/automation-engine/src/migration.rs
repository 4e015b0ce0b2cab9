//! Converts stored definitions in which coverage or limits are off.

use twin_cluster::FIRST_CELL;
use twin_core::refusal::Refusal;

use crate::feature::Automation;
use crate::limits::DEFINITIONS_POLL;

impl Automation {
    /// Converts the definitions, if this is the first cell's leader. Retries until that has succeeded.
    pub(crate) async fn migrate(&self) {
        while self.cell.id() == FIRST_CELL
            && let Err(refusal) = self.store_coverage().await
        {
            tracing::debug!(%refusal, "failed to enable coverage in the stored definitions; retrying");
            if !self.cell.pause(DEFINITIONS_POLL).await {
                return;
            }
        }
    }

    async fn store_coverage(&self) -> Result<(), Refusal> {
        if self.stored_definitions()?.enable_coverage() {
            self.edit(|set| Ok(set.enable_coverage())).await?;
        }
        Ok(())
    }
}
