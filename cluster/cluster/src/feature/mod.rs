//! The interface between a cell and the features that live in other crates.
//!
//! A feature implements [`Feature`], which the cell calls, and calls the cell through a [`FeatureContext`]. It declares its rows as
//! [row types](twin_storage::families::RowType), and runs long jobs as a [`Driver`]. With a [`CellHook`] it takes part in the turns of twins.
//! Services that few features need are types of their own, such as [`Nodes`] and [`DryRun`].

mod context;
mod definition;
mod hook;
mod requests;
mod services;
mod supervisor;

pub use context::FeatureContext;
pub(crate) use definition::FeatureStates;
pub use definition::{Feature, Features};
pub(crate) use hook::CellHooks;
pub use hook::{CellHook, HookContext};
pub(crate) use requests::answer_feature_request;
pub use services::{Devices, DryRun, Nodes, OpenChangeRange, Placement, Tokens};
pub use supervisor::Driver;
pub(crate) use supervisor::supervise;
