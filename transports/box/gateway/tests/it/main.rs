//! The gateway against the real server of the transports, with twins in memory behind it.
#![allow(missing_docs, unreachable_pub, clippy::disallowed_methods, reason = "tests")]

mod corpus;
mod crashes;
mod dead_letters;
mod desired;
mod disk_full;
mod health;
mod neighbours;
mod node;
mod nodes;
mod readings;
mod refusals;
mod sessions;
mod silence;
mod updates;
