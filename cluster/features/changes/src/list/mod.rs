//! The list of a change: twins that each get their own values.
//!
//! - `upload` receives a list in parts, and `routing` routes each twin to its cell;
//! - `file` checks a CSV or xlsx file against the twins, and `misnamed_keys` explains why a file selects no twins;
//! - `keys` selects twins by their tags, when the list is checked and again when the change starts.

mod file;
mod former_prices;
mod inspection;
mod keys;
mod misnamed_keys;
mod routing;
mod upload;

pub use file::ListReport;
pub(crate) use former_prices::FoundPrices;
pub(crate) use keys::TaggedTwin;
pub(crate) use routing::TwinLocation;
pub(crate) use upload::ListedTwinOutcome;
pub use upload::{ChangeList, ListFault, ListedTwin};
