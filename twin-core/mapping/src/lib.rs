//! Turns devices' messages into reports, for the agent's MQTT maps and for a template's `messages`. It uses no I/O and
//! no clock.
//!
//! [`parse_message`] parses a message, and a [`ValueMap`] reads it into [`Sample`]s. [`UnknownValues::weigh`] compares
//! each sample with the twin's values, and returns [`ReportPatch`]es. [`Freshness`] distinguishes current readings from
//! late ones, and finds the values that have been missing for longer than their [`Expectation`].

mod evidence;
mod expect;
mod freshness;
pub mod limits;
mod lorawan;
mod parser;
mod patch;
mod patterns;
mod payload;
mod repeated_keys;
mod storable;
mod template;
mod validity;
mod value_map;

pub use evidence::{UnknownValues, Weighed, clock_path};
pub use expect::{Expectation, Within, duration_up_to};
pub use freshness::{Arrival, Freshness, plausible};
pub use lorawan::NetworkServer;
pub use parser::{message_text, parse_message};
pub use patch::{Object, ReportPatch, insert, is_same, is_unchanged, lookup, merge};
pub use patterns::Patterns;
pub use payload::{Offsets, calibrate, is_online};
pub use template::{Template, id_part};
pub use validity::{Gap, GapKind};
pub use value_map::{NO_FIELDS, NOT_READ, Sample, ValueMap, check_pointer, check_property};
