//! Exports the spans of [`twin_core::trace`] to an OpenTelemetry collector over HTTP or HTTPS.
//!
//! The standard `OTEL_` environment variables configure the exporter. Command-line options take precedence. An
//! unreachable collector blocks nothing: the failure is logged once, and so is the recovery.

mod client;
mod exporter;
mod limits;
mod tracer;
mod variables;

pub use exporter::{ExporterOptions, OtlpError, SpanExporterHandle};
pub use tracer::set_process_attributes;
