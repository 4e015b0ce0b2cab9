//! A site's report for an inspector: the daily extremes of a series, the gaps in it, and the alarms.
//!
//! `read` gathers the rows, and `readings` turns a device's points into days and gaps.
//!
//! **Invariant:** a device that should have readings is listed even if it has none.

mod read;
mod readings;

pub use read::{DeviceReport, Report, ReportRequest};
pub use readings::{Gap, GapCause};
