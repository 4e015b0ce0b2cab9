//! The typed calls, each beside the bodies that it takes and gives. Members that a later release adds to an answer are passed over.

mod batch;
mod change_plan;
mod changes;
mod history;
mod methods;
mod pages;
mod sites;
mod twins;

pub use batch::{Batch, Updated};
pub use change_plan::{ChangeMethod, ChangePlan, Wave};
pub use changes::{Change, ChangeState, Counts, LateDevice, ListFault, Listed, SiteCounts};
pub use history::{Author, HistoryEntry, SectionDiff};
pub use methods::MethodAnswer;
pub use pages::{Pages, TwinFilter};
pub use sites::{Enrolment, Site, SiteGateway, SiteSettings};
pub use twins::{Convergence, ConvergenceState, Properties, Twin, Update, WaitFor, Written};

use crate::error::Error;

/// The result of a read, with `None` in place of the refusal of this code.
fn found<T>(result: Result<T, Error>, missing: &str) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is(missing) => Ok(None),
        result => result.map(Some),
    }
}
