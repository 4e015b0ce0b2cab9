//! Sites go to their nearest cell by themselves.
//!
//! The leader of each cell has one gateway of each of its sites measure the way to all leaders (`surveys`), who say how far their nearest other voter is
//! (`reach`). It applies the [rule](crate::registry::auto_placement::nearness), and asks the leader of the registry for the move (`moving`). `explain` shows it all to operators.
//! A new site that cannot reach its leader at all is found by its gateways' `redirects`.
//! Measurements live in the leader's memory only; the registry keeps by whom a site is placed.

mod explain;
mod measurements;
mod moving;
pub(crate) mod nearness;
mod reach;
mod redirects;
mod surveys;

pub use explain::{CellDistance, PlacementExplanation, PlacementReason};
pub use measurements::AutoPlacement;
pub(crate) use measurements::DistanceMeasurements;
pub(crate) use moving::AutoMoveRequest;
