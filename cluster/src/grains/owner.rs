//! The interface through which active twins use the cell that owns them.

use twin_consensus::Permit;
use twin_core::grain::Owner;
use twin_storage::GroupReader;

use super::grains::Grains;

/// The owner of a table of grains: in one leadership, the cell.
pub(crate) trait GrainOwner: Owner<Admission = Permit> + Sized {
    /// The table.
    fn grains(&self) -> &Grains<Self>;

    /// Committed rows, from which twins are loaded.
    fn reader(&self) -> &GroupReader;
}
