//! Power cuts: a fixed script of storage operations, cut at its disk calls, and random scripts from a seed.

mod chance;
mod cuts;
mod parts;
mod script;
mod witness;
