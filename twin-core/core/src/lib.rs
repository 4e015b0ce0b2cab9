//! The device twin's data model and state machine.
//!
//! The pure part uses no tokio, I/O or clock: documents and their rules ([`value`], [`section`]),
//! path operations ([`op`]), sequence numbers of gateway messages ([`mark`]), and the step function
//! ([`twin`]) that turns a [`command::TwinCommand`] into a response, changed rows and events. [`grain`] runs
//! that step function one command at a time, through two small traits.

pub mod alarm;
pub mod availability;
pub mod aws;
pub mod behaviour_call;
pub mod clock;
pub mod command;
pub mod content;
pub mod convergence;
pub mod credentials;
pub mod delta;
pub mod document;
pub mod duration_text;
pub mod event;
pub mod fleet_change;
pub mod grain;
pub mod history;
pub mod id_pattern;
pub mod ids;
pub mod json;
pub mod knob;
pub mod later_writes;
pub mod limits;
pub mod loss;
pub mod mark;
pub mod merge;
pub mod msgpack;
pub mod numbers;
pub mod once;
pub mod op;
pub mod packed;
pub mod path;
pub mod payload;
pub mod price;
pub mod provenance;
pub mod rate_text;
pub mod recovery;
pub mod refusal;
pub mod report;
pub mod request;
pub mod reservation;
pub mod rows;
pub mod rules;
pub mod section;
pub mod site;
pub mod time_text;
pub mod trace;
pub mod twin;
pub mod unknown_devices;
pub mod used_keys;
pub mod value;
pub mod view;
pub mod will;
pub mod wire;
