//! Rules, sinks, alarms, reminders, behaviours and edits.

mod alarms;
mod behaviours;
mod config;
mod coverage;
mod definitions;
mod edits;
mod readings;
mod reminders;
mod templates;

pub use alarms::*;
pub use behaviours::*;
pub use config::*;
pub use coverage::*;
pub use definitions::*;
pub use edits::*;
pub use readings::*;
pub use reminders::*;
pub use templates::*;
