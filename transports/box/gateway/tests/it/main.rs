//! Integration tests of the gateway against the real transport server, backed by in-memory twins.
#![allow(missing_docs, unreachable_pub, clippy::disallowed_methods, reason = "tests")]

mod corpus;
mod crashes;
mod dead_letters;
mod desired;
mod disk_full;
mod examples;
mod health;
mod neighbours;
mod node;
mod nodes;
mod readings;
mod refusals;
mod sessions;
mod silence;
mod traces;
mod updates;
