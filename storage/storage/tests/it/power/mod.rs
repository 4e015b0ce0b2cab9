//! Power cuts: a fixed script of all storage operations, cut at each disk call, and random scripts from a seed.

mod chance;
mod cuts;
mod parts;
mod script;
mod witness;
