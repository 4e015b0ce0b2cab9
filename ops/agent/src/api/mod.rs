//! The HTTP API for local programs, on a Unix socket. `openapi.json` describes it.
//!
//! The socket's file permissions are its only access control.

mod client;
mod problem;
mod routes;
mod server;
mod stream;

pub(crate) use client::print_status;
pub(crate) use server::{listen, serve};
