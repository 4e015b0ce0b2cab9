//! The Modbus driver: polls units according to a register map, and writes desired values.
//!
//! - `map`, `settings` and `register` parse the map, and `validity` distinguishes readings from fault codes;
//! - `link` matches responses to requests, `frame` encodes and decodes them, and `line` carries them over TCP or
//!   `serial`;
//! - without I/O, `polls` chooses the next `block` of a unit, `schedule` shares a bus among units and detects offline
//!   units, `values` decides which readings to report, and `writes` decides which values to write;
//! - `driver` runs one bus, and `served` declares the availability of the twins. `trial` tests a new map before it
//!   runs.

mod block;
mod driver;
mod frame;
mod line;
mod link;
mod map;
mod polls;
mod register;
mod schedule;
mod serial;
mod served;
mod settings;
#[cfg(test)]
mod tests;
mod trial;
mod validity;
mod values;
mod writes;

pub(crate) use driver::{drive, read_once};
pub(crate) use link::Link;
pub(crate) use map::{Bus, Unit, check_twins, parse_maps};
pub(crate) use served::ServedTwins;
pub(crate) use settings::LinkSettings;
pub(crate) use trial::{Regression, find_regression};
