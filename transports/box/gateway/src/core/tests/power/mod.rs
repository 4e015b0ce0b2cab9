//! Simulates a power cut at each disk call that the outbox makes.

mod cuts;
mod disk;
mod script;
mod witness;
