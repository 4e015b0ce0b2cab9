//! Tests of the query language, over twins that are JSON documents.

mod answers;
mod azure;
mod fleet;
mod logic;
mod memory;
mod parts;
mod refusals;
mod versions;
