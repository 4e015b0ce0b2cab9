//! Tells people of alarms, and more people when nobody acknowledges.
//!
//! A `policy` has steps. An `escalation` is the pure state of one alarm under all policies. On each cell's leader, `follower` keeps the
//! escalations' rows in line with the alarms, `mutes` and the site's clock, and `mailer` sends what they owe, in the words of `message`.
//!
//! **Invariant:** all state is in rows of the alarm's site, and follows from the alarms as they are. So a new policy, a failover, a move and
//! the end of a mute need no handling of their own.

mod escalation;
mod feature;
mod follower;
pub mod limits;
mod mailer;
mod message;
mod mutes;
mod policy;

pub use feature::Notification;
pub use mutes::{Mute, NewMute};
