//! The replay of recordings: each CSV file is a device that reports its rows.
//!
//! The module `survey` detects a file's format, and [`recording::Recording`] validates the file. [`service::Replay`]
//! feeds the rows into a gateway's outbox and waits for the acks. Rows and positions share one outbox commit, so a kill
//! and a restart neither skip nor duplicate a row. A position also contains a hash of the reported rows, which the
//! module `source` uses to distinguish the recordings of one device.

mod columns;
mod error;
mod feed;
mod kinds;
mod migration;
mod options;
mod order;
mod position;
mod progress;
mod rate;
mod recording;
mod recording_error;
mod refused;
mod row;
mod rows;
mod service;
mod source;
mod spans;
mod state_owner;
mod survey;
mod times;
mod watch;

pub use crate::handled::HandledError;
pub use columns::TIMESTAMP;
pub use error::ReplayError;
pub use options::{ReplayOptions, state_dir_beside};
pub use progress::{Progress, Silent, Standing};
pub use rate::{Rate, RateError};
pub use recording::Recording;
pub use recording_error::{RecordingError, Wrong};
pub use refused::Refused;
pub use row::Row;
pub use rows::Rows;
pub use service::{Replay, Summary};
pub use state_owner::StateError;
pub(crate) use state_owner::is_replays;
