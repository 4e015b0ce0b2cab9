//! Delivers device messages that arrive by HTTP, from a LoRaWAN network server or a vendor's cloud, to their twins.
//!
//! Any node accepts a request, splits its body into messages according to the template's `messages` setting, and
//! forwards each message to the leader of its twin's cell. The twin's turn extracts the values (`twin-automation`). The
//! feature stores no rows. The first cell's leader keeps the latest `problems` for display, and the leader of the
//! default site's cell keeps the `unknown_devices`.
//!
//! # The path of a device's message
//!
//! A message is an event of its twin, whether it arrives here or over MQTT. The twin's turn also maps it to reports, in
//! the same log entry (`turn::messages` in `twin-automation`). Late readings take another path through the turn, which
//! leaves the twin's values unchanged (`turn::history`).

mod feature;
pub mod limits;
mod problems;
mod request;
mod unknown_devices;

pub use feature::Ingest;
pub use problems::MessageProblem;
pub use request::{IngestError, Tally};
