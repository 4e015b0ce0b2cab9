//! Azure IoT Hub's service REST API, for back offices that use Azure's SDKs: devices, twins, methods, scheduled jobs
//! and queries.
//!
//! The API has a separate port, which it shares with MQTT. [`dispatch`] rewrites a request for the admin API, so that
//! the same handlers, guard and limits apply, and [`problem`] converts their errors to Azure's format. [`policy`]
//! authenticates the caller.
//!
//! **Invariant:** only the routes declared in `routes` are reachable through this port.

mod bulk;
mod cells;
mod device_jobs;
mod device_list;
mod devices;
mod dispatch;
mod document;
mod job_plan;
mod jobs;
mod methods;
mod policy;
mod problem;
mod query;
mod routes;
mod twins;

pub(crate) use device_jobs::ask_device_jobs;
pub(crate) use dispatch::{AzureRouter, AzureRouterFactory};
pub(crate) use routes::routes;
