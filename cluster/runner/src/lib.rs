//! Runs the code of behaviours in a child process: JavaScript by QuickJS, and WebAssembly modules by wasmi.
//!
//! A turn takes JSON and returns JSON. This crate reads only the name of a message or call, to find an ES module's
//! function for it. A [`Runner`] owns one child, which is a program's hidden [`SUBCOMMAND`] and runs [`child_main`].
//! `docs/behaviours/README.md` says what code can use, and has examples.
//!
//! **Invariant:** nothing survives a turn. QuickJS's heap is restored to its state after loading, and WebAssembly gets
//! a new instance.
//!
//! # Isolation
//!
//! The engines give code no access to files, the network or other processes, and enforce the memory and stack
//! [`limits`]. QuickJS is written in C, and some of its built-ins cannot be interrupted, so the engines run in a
//! separate process:
//!
//! - The child has an empty environment and talks to its parent over two pipes. It exits when its input ends.
//! - Before it reads any code, it sets its hard limits for open files, processes, file size and core dumps to zero, and
//!   installs a seccomp filter that allows little more than those pipes and memory. Without seccomp it still runs: see
//!   [`Runner::check_confinement`].
//! - A watchdog thread ends the child when a turn exceeds its CPU time. The next call starts a new child.
//! - The parent bounds and validates everything that the child sends.
//!
//! Code that exploits a bug in an engine can still read and forge the turns of other behaviours in the same child.

mod child;
mod code;
mod command;
mod failure;
pub mod limits;
mod process;
mod protocol;
mod runner;

pub use child::child_main;
pub use code::{Code, Language};
pub use command::{RunnerCommand, SUBCOMMAND};
pub use failure::{Failure, FailureKind};
pub use runner::{Runner, Turn};
