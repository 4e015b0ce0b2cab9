//! The health of sites.
//!
//! - `feature` passes gateways' declarations of availability to the twins, whose turns raise the alarms of devices;
//! - `watch` raises the alarms of offline gateways and faulty boxes;
//! - `audit` finds the twins that no alarm rule watches, by the `evidence` in their rows, and `preview` those that an edit would add;
//! - `lapse_alarms` repeats the audit, and raises the alarms that `lapse_timers` finds due for a site's `lapses`. `openings` previews them;
//! - `counts` and `facts` gather what a cell knows about a site, and `verdict` turns that into the site's problems.
//!
//! **Invariant:** healthy needs evidence. Missing or stale information clears no alarm.
//!
//! Under a leader of a release without this feature, offline devices show as `Connected`, and system alarms neither open nor clear. Notices and
//! retained values count as heard, marks of approximate times are lost, and a site's `systemAlarms` returns to `on`.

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
mod openings;
mod planned;
mod preview;
mod verdict;
mod watch;

pub use audit::CoveragePage;
pub use counts::{CellCounts, CountedSite, ProblemTotals};
pub use evidence::TwinCoverage;
pub use facts::OpenAlarms;
pub use feature::Health;
pub use lapses::{LapseCount, SiteLapses};
pub use planned::PlannedTwins;
pub use preview::{CoverageDraft, CoveragePreview};
pub use verdict::{Problem, ProblemKind};
