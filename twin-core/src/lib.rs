//! The device twin itself.
//!
//! The pure part knows no tokio, no I/O and no clock: documents and their rules ([`value`], [`section`]),
//! path operations ([`op`]), numbering of what gateways send ([`mark`]), and the step function
//! ([`twin`]) that turns a [`command::TwinCommand`] into an answer, changed rows and events. [`grain`] runs
//! that step function, one turn after the other, over the two small traits it needs.

pub mod alarm;
pub mod clock;
pub mod command;
pub mod convergence;
pub mod credentials;
pub mod delta;
pub mod document;
pub mod duration_text;
pub mod event;
pub mod fleet_change;
pub mod grain;
pub mod history;
pub mod ids;
pub mod json;
pub mod later_writes;
pub mod limits;
pub mod mark;
pub mod merge;
pub mod msgpack;
pub mod numbers;
pub mod once;
pub mod op;
pub mod path;
pub mod payload;
pub mod recovery;
pub mod refusal;
pub mod report;
pub mod reservation;
pub mod rows;
pub mod rules;
pub mod section;
pub mod time_text;
pub mod twin;
pub mod used_keys;
pub mod value;
pub mod view;
pub mod will;
pub mod wire;
