//! `twinctl` as an operator runs it, against a server that records what it is asked.
#![allow(clippy::disallowed_methods, reason = "tests may use the clock")]

mod backup;
mod behaviours;
mod bulk;
mod changes;
mod config;
mod config_effects;
mod content;
mod converge;
mod credentials;
mod damaged;
mod doctor;
mod flags;
mod folder_tables;
mod folder_warnings;
mod history;
mod limits;
mod live_node;
mod nodes;
mod object_store;
mod pipes;
mod readings;
mod requests;
mod server;
mod sites;
mod store_failures;
mod store_proxy;
mod stream;
mod terminal;
mod tls;
mod tokens;
mod twinctl;
mod uplink;
mod verbs;
mod wave_gates;
mod windows_files;
