//! The twin query language: a subset of Azure IoT Hub's. Unsupported syntax is refused, with its name and position.
//!
//! ```text
//! SELECT [TOP n] * | item, … FROM devices [WHERE condition] [GROUP BY path, …] [ORDER BY path [DESC], …]
//! ```
//!
//! Parsing yields a [`ParsedQuery`]. The caller supplies each twin as a [`FieldSource`], which returns individual
//! fields. [`ParsedQuery::wants`] gives the shape of the result. To evaluate a query:
//!
//! - [`ParsedQuery::holds`] evaluates the condition, in three-valued logic ([`truth`]);
//! - [`ParsedQuery::fields_of`] builds the row of a result that has one row per twin;
//! - [`GroupAggregator`] computes aggregates by group;
//! - [`TopRows`] keeps the first rows in sort order.
//!
//! Each of the last three counts bytes before it keeps them, and fails beyond [`limits::ANSWER_BYTES_MAX`].
//!
//! With several cells, each cell returns its [`PartialGroup`]s or sorted rows, and these are merged into an exact
//! result.
//!
//! [`ParsedQuery::reach`] tells which twins have to be scanned, and [`ParsedQuery::column_filters`] which values rule a
//! twin out.

mod arithmetic;
mod column;
mod condition;
mod error;
mod field;
mod group;
pub mod limits;
mod list;
mod operand;
mod parse;
mod parts;
mod query;
mod rank;
mod reach;
mod record;
mod retype;
mod size;
mod token;
pub mod truth;
mod version;

pub use column::{ColumnFilter, fingerprint};
pub use error::{QueryParseError, QueryResultError};
pub use field::{AvailabilityField, JobField, QueriedCollection, SectionPart, TwinField};
pub use group::GroupAggregator;
pub use parts::{OptionalValue, PartialGroup};
pub use query::{ParsedQuery, ResultShape};
pub use rank::TopRows;
pub use reach::ScanScope;
pub use record::FieldSource;
pub use retype::retyped_conditions;
pub use size::{row_bytes, value_bytes};
pub use version::{order_versions, text_order_warning};
