//! The health of sites.
//!
//! - `feature` passes gateways' availability declarations to the twins, whose turns raise the device alarms;
//! - `watch` raises the alarms of offline gateways and faulty boxes;
//! - `audit` finds the twins that no alarm rule watches, using the facts that `evidence` reads from their rows.
//!   `preview` finds the twins that an edit would leave unwatched;
//! - `lapse_alarms` runs the audit periodically, and raises the alarms that `lapse_timers` finds due for a site's
//!   `lapses`;
//! - `counts` and `facts` gather a cell's information about a site, and `verdict` derives the site's problems from it.
//!
//! **Invariant:** a site counts as healthy only on positive evidence. Missing or stale information clears no alarm.
//!
//! # The path of a dead device
//!
//! 1. A driver declares the device offline. The gateway SDK keeps declarations in memory, damps them, and resends the
//!    current declarations in each session (`availability` in `twin-gateway`).
//! 2. The twin stores the declaration in its head row, if the declaration comes from the latest attachment
//!    (`twin::availability` in `twin-core`).
//! 3. The same turn starts the timer of the device's alarm (`turn::availability` in `twin-automation`). If the cause is
//!    shared, the turn adds the device to its site's outage instead (`outages` in `twin-automation-engine`).
//! 4. The next count of the cell's twins finds the device, and one pure function derives the site's problems from its
//!    facts (`verdict`).
//!
//! # Coverage
//!
//! The verdict, the list of lapses and previews all use the same function to evaluate each pair of twin and alarm rule
//! (`coverage` in `twin-automation`).
//!
//! **Invariant:** a site is healthy only while it is watched. An `audit` is valid only for the site epoch and the
//! leadership in which it began. The `heartbeat` is sent only once every cell has finished its audit, committed the
//! resulting alarms (`lapse_alarms`), and reported on its undelivered notifications.

mod audit;
mod calendar;
mod counts;
mod direct;
mod evidence;
mod facts;
mod feature;
mod heartbeat;
mod lapse_alarms;
mod lapse_timers;
mod lapses;
mod limits;
mod planned;
mod preview;
mod verdict;
mod watch;

pub use audit::CoveragePage;
pub use counts::{CellCounts, CountedSite, ProblemTotal, ProblemTotals};
pub use evidence::TwinCoverage;
pub use facts::OpenAlarms;
pub use feature::Health;
pub use lapses::{LapseCount, SiteLapses};
pub use planned::PlannedTwins;
pub use preview::{CoverageDraft, CoveragePreview, PreviewedLoss};
pub use verdict::{Problem, ProblemKind};
