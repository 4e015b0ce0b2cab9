//! This node's replica of one cell: its role, and commands, reads and events of its twins. [`CellHandle`] is the handle to it.

mod claim_queue;
mod claims;
mod handle;
mod history;
mod hosts;
mod id_checks;
mod listing;
mod method_calls;
mod observing;
mod open;
mod role;
mod stale_reads;
mod stats;
mod transfers;
mod twin_counts;
mod twins;

pub(crate) use claim_queue::SubmittedCommand;
pub(crate) use claims::{FreedIdFloors, IdsBeingGranted};
pub use handle::CellHandle;
pub(crate) use handle::CellState;
pub(crate) use history::read_histories;
pub(crate) use id_checks::{IdCheck, answer_id_check};
pub use listing::{TwinPage, TwinQuery};
pub use method_calls::MethodCall;
pub(crate) use open::{OpenedCell, ReplicaOptions};
pub use stats::ClusterStats;
pub use transfers::{TransferHold, TransferPermit};
pub use twin_counts::{FaultCount, SiteAlarm, SiteCounts};
