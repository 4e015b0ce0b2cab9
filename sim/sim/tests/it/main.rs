//! The simulator's own parts, without a node. Replays against a node are tested beside the node's binary.
#![allow(clippy::disallowed_methods, reason = "tests")]

mod command_line;
mod dead_letters;
mod recordings;
mod saved_again;
