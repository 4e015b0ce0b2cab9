//! The language in which a fleet is asked: a subset of Azure IoT Hub's, whole or refused by name and position.
//!
//! ```text
//! SELECT [TOP n] * | item, … FROM devices [WHERE condition] [GROUP BY path, …] [ORDER BY path [DESC], …]
//! ```
//!
//! A text becomes a [`ParsedQuery`]; where the twins come from is not its business: each is a [`FieldSource`], which gives single fields. What a
//! question wants of it says [`ParsedQuery::wants`]:
//!
//! - [`ParsedQuery::holds`] is the condition, in three-valued logic ([`truth`]);
//! - [`ParsedQuery::fields_of`] is the row of an answer that has one for each twin;
//! - [`GroupAggregator`] counts, sums and compares by group;
//! - [`TopRows`] keeps the first of an order.
//!
//! Each of the last three counts bytes before it allocates them, and fails beyond [`limits::ANSWER_BYTES_MAX`].
//!
//! Where twins lie in several cells, each cell gives its [`PartialGroup`]s or ranked rows, and these are added up exactly.
//!
//! [`ParsedQuery::reach`] says which twins have to be looked at at all.

mod arithmetic;
mod condition;
mod error;
mod field;
mod group;
pub mod limits;
mod list;
mod operand;
mod parse;
mod parts;
mod question;
mod rank;
mod reach;
mod record;
mod retype;
mod size;
mod token;
pub mod truth;

pub use error::{QueryParseError, QueryResultError};
pub use field::{JobField, QueriedCollection, SectionPart, TwinField};
pub use group::GroupAggregator;
pub use parts::{OptionalValue, PartialGroup};
pub use question::{ParsedQuery, ResultShape};
pub use rank::TopRows;
pub use reach::ScanScope;
pub use record::FieldSource;
pub use retype::retyped_conditions;
pub use size::{row_bytes, value_bytes};
