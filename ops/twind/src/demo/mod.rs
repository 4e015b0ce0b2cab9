//! `twind demo`: a cluster with a simulated chain of stores, and a live view of its busy main store.
//!
//! The gateways are real: they connect over QUIC, with credentials created over REST.
//!
//! - [`nodes`] are three processes ([`cluster`], [`process`]) or one node; [`loss`] kills the active one.
//! - In the main store, [`prices`] sets prices, [`convergence`] tracks them on the event stream, and [`fridge`] has a rule.
//! - [`ramp`] sizes the main store's load.
//! - [`chain`] sets up the other stores from [`catalog`], and each runs as a [`branch`]. It also starts the rollout of a [`firmware`].
//! - [`screen`] prints [`intro`] and [`picture`], and [`console`] creates a sign-in link.
//! - [`places`] is a separate demo, of cells.

mod args;
mod branch;
mod catalog;
mod chain;
mod cluster;
mod console;
mod convergence;
mod directory;
mod firmware;
mod fridge;
mod history;
mod intro;
mod keys;
mod loss;
mod mail;
mod nodes;
mod picture;
mod places;
mod prices;
mod process;
mod ramp;
mod screen;
mod show;
mod sparkline;
mod stop;
mod webhook;

/// The id of the main store.
const SITE: &str = "demo";

pub(crate) use args::DemoArgs;
pub(crate) use show::run;
