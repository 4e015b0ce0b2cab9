//! Runs rules, filters, series, reminders, behaviours and sinks in a cell. Their logic is in `twin-automation`.
//!
//! [`Automation`] is the handle. While a node leads a cell, its `runtime` takes part in every turn, and `batch` turns the effects into rows
//! of the twin's own entry. Supervised actors work from those rows:
//!
//! - `scheduler` wakes twins at their deadlines, and stores the sites' clocks;
//! - `sweep` wakes the twins that an edited definition affects;
//! - `expiry` deletes the blocks of `series` that are no longer kept, and `record` the past alarms that a `report` no longer shows;
//! - `sender`, one for each sink, drains that sink's `queues`;
//! - in `behaviours`, a worker for each runner process runs the twins' mailboxes, and a courier forwards messages to other sites.
//!
//! **Invariant:** every row belongs to one site or to the registry, so moves, backups and recoveries need no conversion of times or queues.

mod alarm_list;
mod alarm_rows;
mod batch;
mod behaviours;
mod boxes;
mod departures;
mod editing;
mod expiry;
mod feature;
mod findings;
mod handover;
mod jobs;
mod keys;
pub mod limits;
mod outages;
mod preview;
mod queues;
mod record;
mod report;
mod runtime;
mod scheduler;
mod sender;
mod series;
mod settings;
mod sink_target;
mod site_alarms;
mod site_calendar;
mod site_edits;
mod site_profiles;
mod status;
mod sweep;
mod twins;
mod zone;

pub use alarm_list::{AlarmCursor, AlarmPage, AlarmQuery, ListedAlarm};
pub use alarm_rows::{AlarmRows, alarm_subject};
pub use behaviours::{Called, Calls, DryRun, LogLine, RunnerPool};
pub use editing::{Draft, PutOutcome};
pub use feature::Automation;
pub use findings::GatewayFinding;
pub use keys::{each as each_row, sites_with, twin_of_alarm};
pub use outages::outage_alarm_name;
pub use preview::{RulePreview, has_agent};
pub use queues::QueueProgress;
pub use report::{DeviceReport, Gap, GapCause, Report, ReportRequest};
pub use settings::{AutomationCounters, AutomationSettings};
pub use site_calendar::CalendarChange;
pub use site_profiles::ProfileChange;
pub use status::{AuditStatus, CellStatus, SinkDrops, SinkStatus, UndeliveredSteps};
pub use twin_runner::{Code, RunnerCommand};
pub use twin_sinks::{AllowedHost, SendError};
pub use zone::SiteZone;
