//! Spans on their way to an OpenTelemetry collector, over HTTP or HTTPS.
//!
//! What is exported and where to is read from the specification's `OTEL_` variables, of which an empty one is none; options of a command
//! line come before them. A collector that cannot be reached stops nobody: it is said in the log once, and once more when it is back.

mod client;
mod exporter;
mod limits;
mod variables;

pub use exporter::{ExporterOptions, OtlpError, SpanExporterHandle};
