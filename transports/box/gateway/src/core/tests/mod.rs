//! The whole state, driven one event at a time against a naive twin.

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
