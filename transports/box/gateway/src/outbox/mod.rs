//! The durable outbox: `report` appends to it, and a message stays until it is *settled*, that is, acked by the node,
//! merged into a later report, or turned into a dead letter.
//!
//! - Encoding: [`format`] defines the file's tables, [`row`] the layout of messages in a row, [`body`] the encoding of
//!   a message, and [`dictionary`] the numbering of its paths.
//! - The file: [`disk`] provides it, [`file`] opens it, [`load`] reads it, and [`database`] holds it while it is open.
//!   [`held_file`] leaves it unmodified until it is known to be an outbox, [`kept_file`] reserves space for the next
//!   start, and [`space`] makes writes wait on a full disk.
//! - Writing: [`queue`] decides what is written and when, and [`writer`] is the single thread that commits, with one
//!   fsync for many appends. [`flash`] is the write budget.
//! - In memory: [`lane`] and [`chunks`] index the messages for sending. [`coalesce`] merges adjacent reports near the
//!   cap, and [`dead_letters`] stores permanently refused messages.
//! - [`any_rows`] supports the fuzz target.

pub(crate) mod any_rows;
pub(crate) mod body;
pub(crate) mod chunks;
pub(crate) mod coalesce;
pub(crate) mod database;
pub(crate) mod dead_letters;
pub(crate) mod dictionary;
pub(crate) mod disk;
pub(crate) mod file;
pub(crate) mod flash;
pub(crate) mod format;
pub(crate) mod held_file;
pub(crate) mod kept_file;
pub(crate) mod lane;
pub(crate) mod load;
pub(crate) mod queue;
pub(crate) mod row;
pub(crate) mod space;
pub(crate) mod writer;
