//! A turn of a twin: filters around its command, then alarms, reminders, readings and rules.
//!
//! **Invariant:** all effects are committed in the log entry of the command that caused them, so each happens once.
//! Automation refuses a command only through a filter, a permission check on tags, or a full mailbox (events only). It
//! never refuses a report.
//!
//! [`TwinAutomation`] (`state`) runs the command, with `templates` for a new twin. It describes the command as a
//! `Cause` (`cause`), and collects the entries for the site's record (`site_record`, `adjustments`, `removals`). The
//! `Orchestrator` (`orchestrator`) then lends each field of the agenda to one part, and calls the parts in order.
//!
//! | Part | Fields of the agenda | Modules |
//! |---|---|---|
//! | `Turn`, the shared context | `alarms` | `turn`, `alarms`, `effects` |
//! | `Rules` | `rules`, `store_rules` | `rules`, `rule_alarms`, `writes`, `held`, `firings` |
//! | | `heard_until`, `backlog_until` | |
//! | `LateReadings` | `history`, `recoveries` | `history` |
//! | `Readings` | `steps`, `unconfirmed` | `readings`, `tenures` |
//! | `Watch` | `watch`, `offline`, `sensor_alarm_due` | `watch`, `availability` |
//! | `DeviceMessages` | none | `messages` |
//! | `TwinBehaviour` | `behaviour` | `behaviour`, `mail`, `invocations` |
//! | `Calls` | `kept_calls` | `calls` |
//! | `Reminders` | `reminders` | `reminders` |
//! | `Edits` | `edit_marks` | `edits` |
//! | `Orchestrator` | `wake_at` | `orchestrator` |
//!
//! A part's methods take the `Turn`, and any other part that they need. A step that needs no state of its part is a
//! function in the part's module. Parts write their fields through `Tracked` (`tracked`), which marks the agenda as
//! changed.

mod adjustments;
mod alarms;
mod availability;
mod behaviour;
mod calibration;
mod calls;
mod cause;
mod edits;
mod effects;
mod firings;
mod held;
mod history;
mod invocations;
mod mail;
mod marks;
mod messages;
mod orchestrator;
mod readings;
mod reminders;
mod removals;
mod rule_alarms;
mod rules;
mod site_record;
mod state;
mod templates;
mod tenures;
mod tracked;
mod turn;
mod watch;
mod write_checks;
mod writes;

pub use availability::{OFFLINE_ALARM, SENSOR_ALARM};
pub use effects::{Effects, Environment, GatewayConnection, MailBytes, OfflineGateway, OutageChange, TurnCounts};
pub use held::HeldValue;
pub(crate) use marks::Mark;
pub(crate) use messages::is_mapped;
pub use state::TwinAutomation;
pub use tenures::LaterDepartures;
