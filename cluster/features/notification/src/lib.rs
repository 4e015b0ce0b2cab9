//! Tells people of alarms, and more people when nobody acknowledges.
//!
//! A `policy` has steps. An `escalation` is the pure state of one alarm under all policies. On each cell's leader, `follower` has a `look` at
//! each site that needs one, which keeps its rows in line with its alarms, `mutes`, queues and clock. `mailer` sends what they owe, in the words of `message`.
//! Each alarm in an e-mail has a link, whose code `response` checks.
//!
//! **Invariant:** all state is in rows of the alarm's site, and follows from the alarms as they are. So a new policy, a failover, a move and
//! the end of a mute need no handling of their own.

mod escalation;
mod feature;
mod follower;
pub mod limits;
mod look;
mod mail_queue;
mod mailer;
mod message;
mod mutes;
mod policy;
mod reach;
mod response;
mod wording;

pub use feature::Notification;
pub use mutes::{Mute, NewMute};
pub use reach::AlarmReach;
pub use response::{AlarmReference, Contact, LinkHolder, Progress};
pub use wording::alarm_words;
