//! Tests that drive the core one event at a time, against a simple model of the node's twins.

mod alarms;
mod cap;
mod chunks;
mod contest;
mod corpus;
mod cost;
mod credit;
mod dead_letters;
mod deferred;
mod eager;
mod flash;
mod harness;
mod history;
mod logging;
mod merging;
mod pauses;
mod power;
mod promises;
mod times;
mod unregistered;
