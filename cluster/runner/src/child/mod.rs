//! The child process: everything that parses or runs a user's code.

mod confine;
mod javascript;
mod log;
#[cfg(target_os = "linux")]
mod seccomp;
mod serve;
mod wasm;
mod watchdog;

pub use serve::child_main;
pub(crate) use serve::serve_unconfined;
