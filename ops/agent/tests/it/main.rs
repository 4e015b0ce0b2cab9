//! The agent as a process, with a real node, broker and Modbus server.
#![allow(clippy::disallowed_methods, reason = "tests")]

mod api;
mod calls;
mod chain;
mod content;
mod declaring;
mod drivers;
mod everyday;
mod example_chain;
mod examples;
mod fleet;
mod installers;
mod modbus;
mod modbus_health;
mod mqtt;
mod mqtt_availability;
mod namespaces;
mod networks;
mod offline;
mod readings;
mod store;
mod times;
mod trial;
mod unregistered;
