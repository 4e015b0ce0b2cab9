//! The Modbus driver: polls units by a register map, and writes desired values.
//!
//! `map` and `register` parse the map, and `decimal` scales values exactly. `link` is the connection to a bus, over TCP or `serial`.
//! `driver` schedules one bus, and `unit` decides what to report and to write.

mod decimal;
mod driver;
mod link;
mod map;
mod register;
mod serial;
mod unit;

pub(crate) use driver::drive;
pub(crate) use link::{Link, LinkSettings};
pub(crate) use map::{Bus, Unit, parse_maps};
