//! The interface between a cell and the features that live in other crates.
//!
//! A feature implements [`Feature`], which the cell calls, and calls the cell through a [`FeatureContext`]. It declares
//! its rows as [row types](twin_storage::families::RowType), and runs long jobs as a [`Driver`]. A [`CellHook`] lets it
//! take part in the turns of twins. Services that few features need are separate types, such as [`Nodes`] and
//! [`DryRun`].
//!
//! # Requests
//!
//! Declare requests with [`requests!`](twin_core::requests), which pairs each request with its response type. Send them
//! with [`ask`](FeatureContext::ask). [`cell_of_site`](FeatureContext::cell_of_site) returns the cell to ask; if it
//! returns `None`, ask the first cell. In [`Feature::answer`], call `confirm_committed` and `check_site` before using
//! `reader`. A request may arrive twice, or late. For an example, see `tasks.rs` in `twin-changes`.
//!
//! # Rows of a site
//!
//! To write a site's rows, take a lock that your [`Feature::settle_site`] also takes, call `check_site_is_open`, and
//! hold the lock until `lead()?.commit_rows` returns. Do this in `answer` or `spawn`, which keep running if the caller
//! is cancelled. Encode rows with [`rows::encode`](crate::rows::encode). If the rows hold versions, implement
//! [`Feature::restore_row`]. For an example, see `rates.rs` in `twin-content-delivery`.
//!
//! # Long jobs
//!
//! Pass a [`Driver`] to [`supervise`](FeatureContext::supervise) in [`Feature::lead`]. Keep progress in rows, and
//! return from `drive` only once the job is done. Wake the supervisor after adding a job, and periodically if jobs can
//! arrive with a moved site.

mod context;
mod definition;
mod hook;
mod requests;
mod services;
mod supervisor;

pub use async_trait::async_trait;
pub use context::FeatureContext;
pub(crate) use definition::FeatureStates;
pub use definition::{Feature, Features};
pub(crate) use hook::CellHooks;
pub use hook::{CellHook, HookContext};
pub(crate) use requests::answer_feature_request;
pub use requests::response_to;
pub use services::{Devices, DryRun, Nodes, OpenChangeRange, Placement, SiteProfiles, Tokens};
pub use supervisor::Driver;
pub(crate) use supervisor::supervise;
