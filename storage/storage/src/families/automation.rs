//! The rows of rules, filters, series, reminders, alarms and sinks.
//!
//! Key: one byte for the [row type](super::RowType), then the owner's id and any suffix that `twin-automation-engine`
//! defines. Key format version 1.

use super::Family;

/// The key family that this module describes.
pub const FAMILY: Family = Family::Automation;
