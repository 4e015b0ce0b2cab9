//! Runs rules, filters, series, reminders, behaviours and sinks in a cell. Their logic is in `twin-automation`.
//!
//! [`Automation`] is the handle. While a node leads a cell, its `runtime` takes part in every turn, and `batch`
//! converts the turn's effects into rows of the same log entry. Supervised actors work from those rows:
//!
//! - `scheduler` wakes twins at their deadlines, and stores the sites' clocks;
//! - `sweep` wakes the twins that an edited definition affects;
//! - `expiry` deletes the expired blocks of `series`, and `record` deletes the past alarms that a site's `report` no
//!   longer shows;
//! - `sender`, one for each sink, drains that sink's `queues`;
//! - in `behaviours`, a worker for each runner process runs the items in the twins' mailboxes, and a courier forwards
//!   messages to other sites.
//!
//! **Invariant:** every row belongs to one site or to the registry, so moves, backups and recoveries need no conversion
//! of times or queues.
//!
//! # The path of an alarm
//!
//! 1. All definitions are stored in one registry row, under one revision. Each other cell commits a copy of the
//!    definitions before it uses them, so the cell's revision never decreases.
//! 2. After a twin's command, the hook evaluates the rules that select the twin (`turn` in `twin-automation`). The
//!    rules' state is the twin's agenda, one row that is written only when it changes.
//! 3. `batch` puts the report, the rule's `desired`, the alarm and an item for each sink into one log entry.
//! 4. Each sink's `sender` sends the items whose entries are applied, and deletes them once the receiver has accepted
//!    them. A pure state machine, `sender::schedule`, decides which site sends next, and when an item is dropped.
//! 5. `twin-notification` notifies people of the alarm.
//!
//! # Time
//!
//! A twin with a deadline has one wake-up row, sorted by site and time, so idle twins need no memory. Deadlines are
//! measured on the site's clock. That clock is a row that the leader advances by its own monotonic clock, and that
//! moves with the site.
//!
//! # The path of a behaviour's turn
//!
//! 1. The twin's turn appends the cause, such as a report, to the site's mailbox, in the turn's own log entry
//!    (`turn::mail` in `twin-automation`).
//! 2. A worker claims twins that have mail, starting with the site that has used the least time. It reads their items
//!    and committed rows, and runs the code in a child process, without holding any grain's lock. A twin's next item
//!    runs on the predicted result of the previous item (`behaviours::round`).
//! 3. Each result goes to the grain as a command, which applies only if the twin is still as the code saw it. The
//!    output, the state, the messages and the item's removal share one log entry (`turn::behaviour` in
//!    `twin-automation`).
//! 4. `behaviours::courier` forwards each message for another site to the leader of that site's cell, and then removes
//!    the message.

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
mod migration;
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
pub use behaviours::{Called, Calls, DryRun, LogLine, PostedMessage, RunnerPool};
pub use editing::{Destination, EditTerms, PutOutcome};
pub use feature::Automation;
pub use findings::GatewayFinding;
pub use keys::{each as each_row, sites_with, twin_of_alarm};
pub use outages::{details_naming, outage_alarm_name};
pub use preview::{RulePreview, has_agent};
pub use queues::QueueProgress;
pub use report::{DeviceReport, Gap, GapCause, Report, ReportRequest};
pub use settings::{AutomationCounters, AutomationSettings};
pub use site_calendar::CalendarChange;
pub use site_profiles::ProfileChange;
pub use status::{AuditStatus, CellStatus, SinkDrops, SinkStatus, UndeliveredSteps};
pub use twin_runner::{Code, RunnerCommand};
pub use twin_sinks::{AllowedHost, SendError};
pub use twins::{AlarmCommand, SavedReminder};
pub use zone::SiteZone;
