//! Power-cut tests. They run a fixed script of storage operations, and random scripts generated from a seed, and cut
//! the power during the scripts' disk calls.

mod chance;
mod cuts;
mod parts;
mod script;
mod witness;
