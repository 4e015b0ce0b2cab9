//! The Raft log: all groups' entries, votes and committed ids, written by one thread in *rounds* (group commits).
//!
//! All writes of all groups go through one FIFO to that thread, because safety depends on their order: a vote must
//! precede the entries of its term, and a truncation must precede the replacement entries. A round takes all queued
//! commands, appends them to the [`journal`], and syncs once for all cells of the node. Only appends, votes,
//! truncations and drops force a round; committed ids and purges are added to the next one, or get a round of their
//! own when the log is idle.

mod ahead;
mod command;
mod group;
mod journal;
mod open;
mod record;
mod rounds;
mod store;
mod tables;

pub use store::{LogReader, LogStore};

pub(crate) use command::LogCommand;
pub(crate) use group::{GroupLog, SharedFile};
pub(crate) use journal::Journal;
pub use open::recovered_entries;
pub(crate) use open::{OpenedLog, StoredGroup, open_journal, read_last};
pub(crate) use rounds::{LogThread, spawn};
pub(crate) use tables::{journal_durable, make_tables, put_starting_point};
