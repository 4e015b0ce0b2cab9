//! Rules, sinks, alarms, reminders, behaviours and edits.

mod alarms;
mod behaviours;
mod definitions;
mod edits;
mod reminders;

pub use alarms::*;
pub use behaviours::*;
pub use definitions::*;
pub use edits::*;
pub use reminders::*;
