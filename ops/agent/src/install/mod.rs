//! Installs the contents that twins name, by the `settings` of the box.
//!
//! `follow` watches the twins and keeps the `attempts`. A file goes to a `command`, to the `root` unit, or to the `launcher` of the agent's
//! own versions.
//!
//! **Invariant:** the cluster chooses only the file. The command, the key, the model and the oldest version are the box's own.
#![allow(clippy::disallowed_methods, reason = "starting programs is this module's job, and it is not simulated")]

mod attempts;
mod command;
mod follow;
mod launcher;
mod root;
mod settings;

pub(crate) use follow::Installs;
pub(crate) use launcher::{CONFIRMED, Launcher, is_on_trial};
pub(crate) use root::serve as serve_as_root;
pub(crate) use settings::Installer;
