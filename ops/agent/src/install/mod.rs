//! Installs the content files that twins name in `desired`, according to the box's `settings`.
//!
//! `follow` watches the twins' desired values. `installation` handles one value: it asks `decision` what to do, and
//! records the result with `attempts`. The file is passed to an installer's `command`, to the systemd unit in `root`,
//! or, for the agent's own versions, to the `launcher`. `files` prepares the file for a command, and `output` stores
//! the command's output.
//!
//! **Invariant:** the cluster chooses only the file. The command, the key, the model and the minimum version come from
//! the box's own settings.
#![allow(clippy::disallowed_methods, reason = "starting programs is this module's job, and it is not simulated")]

mod attempts;
mod command;
mod decision;
mod files;
mod follow;
mod installation;
mod launcher;
mod output;
mod root;
mod settings;

pub(crate) use follow::Installs;
pub(crate) use launcher::{CONFIRMED, Launcher, is_on_trial};
pub(crate) use output::{RELAY_SUBCOMMAND, relay};
pub(crate) use root::serve as serve_as_root;
pub(crate) use settings::Installer;
