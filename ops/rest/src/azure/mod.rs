//! Azure IoT Hub's service REST, for back offices that use Azure's SDKs: devices, twins, methods, scheduled jobs, and the query for all twins.
//!
//! It has a port of its own, which MQTT shares. [`dispatch`] turns a request into one of the admin REST, so that the same handlers, guard
//! and limits are behind it, and [`problem`] writes what they refuse as Azure does. [`policy`] checks who asks.
//!
//! **Invariant:** nothing but the routes of [`dispatch`] is reached by this port.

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
