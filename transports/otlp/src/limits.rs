//! Every bound of the export, with its reason.

use std::time::Duration;

/// Longest time for one request unless `OTEL_EXPORTER_OTLP_TIMEOUT` says another: the specification's.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Largest answer: one has some hundred bytes, and an error page of a proxy some KiB.
pub(crate) const ANSWER_BYTES_MAX: u64 = 1024 * 1024;
/// Largest file of certificates or keys; the bundles of systems have some 250 KiB.
pub(crate) const PEM_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Spans per second from which no further request is traced, whatever the sampler and the callers ask for. This bounds
/// the CPU time of tracing, and is about what the export queue holds by default.
pub(crate) const SPANS_PER_SECOND_MAX: u64 = 2000;
