//! Simulates a power cut at the disk calls that the outbox makes: by default at a sample of them.

mod cuts;
mod disk;
mod script;
mod witness;
