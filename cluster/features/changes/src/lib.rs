//! Changes of many twins: rollouts in waves, price lists, method jobs and their reverts. [`Changes`] is the handle, and
//! a cluster [feature](twin_cluster::feature).
//!
//! The leader of the first cell stores each change with its waves and its rollout rule. A site's cell stores a progress
//! row for each of the site's twins, patches the twins and counts the outcomes.
//!
//! - `model` has the rows and the pure rules, and `stored` reads and writes the rows;
//! - `checks` refuses invalid plans and patches, and `prices` finds implausible prices;
//! - `control` starts, pauses, resumes, approves, cancels and reverts a change, `list` receives its list, and `preview`
//!   does a dry run;
//! - `driver` advances one change through its stages: `schedule`, `gather`, `prefetch`, `wave`, and finally
//!   `retention`;
//! - `tasks` are the driver's requests to cells: `find`, `apply` or `calls` (limited by `call_slots`), `site_counts`
//!   (with `confirmation`) and `outcomes`;
//! - `count` sums and caches the cells' counts;
//! - `open_changes` orders changes, so that no change overwrites a later write, and `pending` finds a change that has
//!   yet to reach a twin;
//! - `replaced` passes a twin's rows to the device that replaces it;
//! - `pins` keeps prefetched and replaced contents in the gateways' caches;
//! - `site_rows` keeps a site's rows consistent while the site moves, and `site_cursors` orders the passes over sites;
//! - `device_jobs` lists the devices of Azure's jobs.
//!
//! **Invariant:** a twin's patch and its progress row are in one log entry, and a driver reads the rows only after all
//! entries in flight are applied. So a change takes effect once for each twin, whichever node fails.
//!
//! # The path of a change
//!
//! 1. The first cell's leader sends `tasks` to the leaders of all cells.
//! 2. Each leader finds its twins by a query, and stores a progress row for each. The query is repeated if a site moved
//!    while it ran.
//! 3. A wave may begin by having its gateways fetch the content that the change names (`prefetch`).
//! 4. Each leader patches the wave's twins, a few hundred at a time. A patch and its progress row share one entry
//!    (`fleet_change` in `twin-core`), so a new leader can resume, and a repeated task does nothing.
//! 5. The devices' progress is counted by reading the twins, which adds no cost to reports.
//!
//! # Special cases
//!
//! - **Later writes.** Changes are numbered in the order in which they start. While a change is open, a twin records
//!   which of its properties are written, so that a later wave skips them (`later_writes` in `twin-core`).
//! - **Content.** A property that names uploaded content counts as applied only once the device reports it. Cells count
//!   the twins that still lack that report, and the first cell's leader counts them as rejections when their wave's
//!   settle time is over (`model::evidence`).
//! - **Moving sites.** A site's progress rows move with the site (`site_rows`). They are written under a lock while the
//!   site is open. Sealing the site waits for that lock, and the new cell accepts no task for the site until all rows
//!   have arrived. So each patch is either copied with its row, or still pending.
//! - **Method calls.** A call is recorded in the progress row before it is made, and its outcome afterwards. A call
//!   without an outcome counts as unknown, and is never repeated (`calls`).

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
mod prices;
mod replaced;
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
pub use prices::PriceJumps;
pub use view::{ChangeCounts, ChangeError, ChangeState, ChangeView, LateTwin};
