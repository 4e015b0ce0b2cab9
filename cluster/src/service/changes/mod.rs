//! Changes of many twins. The leader of the first cell keeps each change, its waves and its rule. The cell of a site keeps a row for each of the
//! site's twins, changes them and counts them.
//!
//! - [`control`] is what callers see: begin, look, pause, resume, cancel, revert;
//! - [`keeper`] has each leader go on with what there is, and [`driver`] carries one change from stage to stage;
//! - [`schedule`] has a change wait for its time;
//! - [`tasks`] is what the driver asks of cells, and [`site_rows`] keeps a site's rows in the cell that has the site;
//! - [`gather`] and [`find`] find the twins of a change or [`list`] takes them, [`wave`] and [`carry_out`] change them, and [`count`] says how far
//!   they are;
//! - [`calls`] calls a method of devices in place of a patch, within the bounds of [`call_slots`];
//! - [`device_jobs`] lists the devices of Azure's jobs, from the [`outcomes`] that cells give;
//! - [`stored`] reads and writes the rows, [`retention`] puts away those of changes that ended long ago.
//!
//! **Invariant:** a twin's step and the row that says that it is done are in one entry, and whoever goes on reads the rows only once all that was
//! under way is applied. So a change takes effect once for each twin, whichever node is lost.

mod call_slots;
mod calls;
mod carry_out;
mod control;
mod count;
mod device_jobs;
mod driver;
mod find;
mod gather;
mod keeper;
mod list;
mod outcomes;
mod retention;
mod schedule;
mod site_rows;
mod stored;
mod tasks;
mod view;
mod wave;

pub use device_jobs::DeviceJobsPage;
pub use list::{ChangeList, ListFault, ListedTwin};
pub use outcomes::DeviceOutcome;
pub(super) use site_rows::change_rows_of_site;
pub(crate) use stored::FleetChanges;
pub(super) use tasks::ChangeTask;
pub use view::{ChangeCounts, ChangeError, ChangeState, ChangeView, LateTwin};
