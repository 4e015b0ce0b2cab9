//! Runs scripts and ES modules in QuickJS.

mod engine;
mod exceptions;
mod globals;
mod output;
mod program;
mod promises;
mod source_map;

pub(super) use program::Program;
