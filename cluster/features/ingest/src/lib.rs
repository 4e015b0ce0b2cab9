//! Takes devices' messages that arrive by HTTP, from a LoRaWAN network server or a vendor's cloud, to their twins.
//!
//! Any node takes a request: it splits the body by the template's `messages`, and asks the leader of each twin's cell. The twin's turn reads the
//! values (`twin-automation`). The feature has no rows; the first cell's leader remembers the latest `problems` for people.

mod feature;
pub mod limits;
mod problems;
mod request;

pub use feature::Ingest;
pub use problems::MessageProblem;
pub use request::{IngestError, Tally};
