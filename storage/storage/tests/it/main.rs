//! Integration tests of the storage: against openraft's own suite, against a model, and across restarts and faults.
#![allow(clippy::disallowed_methods, reason = "tests")]

mod at_rest;
mod backups;
mod chain;
mod checkpoints;
mod compaction;
mod conformance;
mod corpus;
mod damaged_pages;
mod disk_full;
mod dropped;
mod failures;
mod faulty_disk;
mod model;
mod opening;
mod packed;
mod power;
mod replica;
mod restart;
mod rolled_back;
mod rounds;
mod sealed;
mod snapshots;
mod unsummed;
mod world;
