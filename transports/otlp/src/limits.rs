//! The exporter's limits, each with its rationale.

use std::time::Duration;

/// The timeout of an export request unless `OTEL_EXPORTER_OTLP_TIMEOUT` is set. This is the specification's default.
pub(crate) const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// The timeout that stands for "no limit": 24 days, the substitute that the specification suggests.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_millis((1 << 31) - 1);
/// The specification's default timeout for exporting a batch, with its retries.
pub(crate) const BATCH_TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// The specification's default interval between exports.
pub(crate) const BATCH_DELAY_MS_DEFAULT: u32 = 5000;
/// The specification's default number of spans in a batch.
pub(crate) const BATCH_SPANS_DEFAULT: usize = 512;
/// The specification's default capacity of the export queue.
pub(crate) const QUEUE_SPANS_DEFAULT: usize = 2048;
/// Maximum size of a response body. A normal response has a few hundred bytes, and a proxy's error page a few KiB.
pub(crate) const ANSWER_BYTES_MAX: u64 = 1024 * 1024;
/// Maximum size of a certificate or key file. System CA bundles are about 250 KiB.
pub(crate) const PEM_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Maximum number of spans per second. Once it is reached, no further request is traced in that second, regardless of
/// the sampler and of the caller's sampling decision. The limit bounds the CPU time of tracing, and roughly equals the
/// default capacity of the export queue.
pub(crate) const SPANS_PER_SECOND_MAX: u64 = 2000;
