//! The subcommand `content`: measures the delivery of contents over a store's link, and the durability of uploads.
//!
//! Each case has a module: `one_file`, `faults` and `uploads`. The cases upload a generated `file`, and open a `store`
//! whose `gateway`s serve it to a `device`.

mod args;
mod device;
mod faults;
mod file;
mod gateway;
mod one_file;
mod run;
mod store;
mod uploads;

pub(crate) use args::{ContentArgs, ContentGatewayArgs};
pub(crate) use gateway::run_gateway;
pub(crate) use run::run;
