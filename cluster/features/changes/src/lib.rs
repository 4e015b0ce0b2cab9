//! Changes of many twins: rollouts in waves, price lists, method jobs and their reverts. [`Changes`] is the handle, and a cluster
//! [feature](twin_cluster::feature).
//!
//! The leader of the first cell stores each change with its waves and its rollout rule. A site's cell stores a progress row for each of the
//! site's twins, patches the twins and counts the outcomes.
//!
//! - `model` has the rows and the pure rules, and `stored` reads and writes the rows;
//! - `checks` refuses invalid plans and patches;
//! - `control` starts, pauses, resumes, approves, cancels and reverts a change, `list` receives its list, and `preview` does a dry run;
//! - `driver` advances one change through its stages: `schedule`, `gather`, `prefetch`, `wave`, and finally `retention`;
//! - `tasks` are the driver's requests to cells: `find`, `apply` or `calls` (within `call_slots`), `site_counts` (with `confirmation`) and `outcomes`;
//! - `count` sums and caches the cells' counts;
//! - `open_changes` orders changes, so that none overwrites a later write, and `pending` finds one that has yet to reach a twin;
//! - `pins` keeps prefetched and replaced contents in the gateways' caches;
//! - `site_rows` keeps a site's rows consistent while the site moves, and `site_cursors` orders the passes over sites;
//! - `device_jobs` lists the devices of Azure's jobs.
//!
//! **Invariant:** a twin's step and its progress row are in one entry, and a driver reads the rows only after everything in flight is applied.
//! So a change takes effect once for each twin, whichever node is lost.

mod apply;
mod call_slots;
mod calls;
mod checks;
mod confirmation;
mod control;
mod count;
mod device_jobs;
mod driver;
mod feature;
mod find;
mod gather;
pub mod limits;
mod list;
mod model;
mod open_changes;
mod outcomes;
mod pending;
mod pins;
mod prefetch;
mod preview;
mod retention;
mod schedule;
mod site_counts;
mod site_cursors;
mod site_rows;
mod stored;
mod target_cells;
mod tasks;
mod view;
mod wave;

pub use device_jobs::DeviceJobsPage;
pub use feature::Changes;
pub use list::{ChangeList, ListFault, ListReport, ListedTwin};
pub use model::{
    AzureJobFields, ChangeMethod, ChangePlan, ChangeSample, ChangeTargets, ChangeTwinCounts, PauseReason,
    RolloutOptions, RolloutWave, SiteChangeShare, WaveAdvanceRule,
};
pub use outcomes::DeviceOutcome;
pub use prefetch::SitePrefetch;
pub use preview::{ChangePreview, PreviewedWave, wave_sizes};
pub use view::{ChangeCounts, ChangeError, ChangeState, ChangeView, LateTwin};
