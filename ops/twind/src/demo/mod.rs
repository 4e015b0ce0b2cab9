//! `twind demo`: a cluster with a simulated store on it, and what happens there, to be watched.
//!
//! Nothing is staged: the store's gateways come over QUIC with credentials that the REST made, prices are set over the REST, and
//! what became of them is read from its event stream. [`prices`] steers, [`convergence`] listens, [`fridge`] has a rule,
//! [`nodes`] are three processes ([`trio`], [`process`]) or one node, and [`loss`] kills the active one.
//! [`console`] opens a browser's page on it; [`intro`] and [`picture`] are what is shown, [`screen`] shows it.
//! [`places`] is a demo of its own, of cells.

mod args;
mod console;
mod convergence;
mod fridge;
mod intro;
mod keys;
mod loss;
mod nodes;
mod picture;
mod places;
mod prices;
mod process;
mod screen;
mod show;
mod sparkline;
mod stop;
mod trio;
mod workplace;

/// The demo's store.
const SITE: &str = "demo";

pub(crate) use args::DemoArgs;
pub(crate) use show::run;
