//! The typed calls, with their request and response types. Unknown response fields from later releases are ignored.

mod alarms;
mod batch;
mod behaviours;
mod change_plan;
mod changes;
mod definitions;
mod history;
mod methods;
mod pages;
mod reminders;
mod series;
mod sign_in;
mod sites;
mod transactions;
mod twins;

pub use alarms::{Alarm, AlarmFilter};
pub use batch::{Batch, Updated};
pub use change_plan::{ChangeMethod, ChangePlan, Wave};
pub use changes::{Change, Counts, Listed, SiteCounts};
pub use definitions::{Definition, DefinitionKind, RuleTest};
pub use history::{HistoryEntry, SectionDiff};
pub use methods::MethodAnswer;
pub use pages::{Pages, TwinFilter};
pub use reminders::NewReminder;
pub use series::{Series, SeriesPoint};
pub use sites::{Enrolment, Site, SiteGateway, SiteSettings};
pub use twin_api::automation::{
    AlarmNote, AlarmStamp, BehaviourLogLine, BehaviourTest, DefinitionInCell, Reminder, SinkDrops, SinkQueue, SinkTest,
    TwinBehaviour, UndeliveredSteps,
};
pub use twin_api::changes::{ChangeState, LateDevice, ListFault, SitePrefetch};
pub use twin_api::twins::{Author, Transacted, TransactedTwin};
pub use twins::{Convergence, ConvergenceState, Properties, Twin, Update, WaitFor, Written};

use crate::error::Error;

/// The response body of a list that is not paginated.
#[derive(serde::Deserialize)]
struct Items<T> {
    items: Vec<T>,
}

/// Converts a refusal with the error code `missing` into `Ok(None)`, and wraps a success in `Some`.
fn found<T>(result: Result<T, Error>, missing: &str) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is(missing) => Ok(None),
        result => result.map(Some),
    }
}
