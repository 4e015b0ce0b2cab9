//! Scenarios on a realistic fleet: a million twins with tags and `desired`, each of which reports now and then.

mod fleet;
mod laps;
mod queries;

pub(super) use laps::{laps, trickle};
pub(super) use queries::queries;
