//! Sets up non-blocking logging to stderr, and the export of spans to an OpenTelemetry collector if one is configured.

use std::backtrace::{Backtrace, BacktraceStatus};

use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};
use twin_otlp::{ExporterOptions, OtlpError, SpanExporterHandle};

use crate::log_queue::{LOG, LogLine};

/// The default log filter. openraft is verbose, and its warnings at startup are harmless. actix logs each malformed
/// request as a server error, so any client could flood the log.
pub const FILTER_DEFAULT: &str = "info,openraft=error,actix_server=warn,actix_http::h1::dispatcher=off";

/// The options for logging and for exporting traces.
#[derive(Clone, Debug)]
pub struct TelemetryOptions {
    /// The log filter, in the syntax of `RUST_LOG`: `info`, or `warn,twin_cluster=debug`.
    pub filter: String,
    /// Logs one JSON object per line rather than text.
    pub json: bool,
    /// Base URL of an OTLP collector over HTTP, e.g. `http://127.0.0.1:4318`. `None`: taken from the environment, if
    /// set there.
    pub otlp_endpoint: Option<String>,
    /// Sampling ratio for traces that start here, from 0 to 1. `None`: taken from the environment, or else 0.01.
    pub sample_ratio: Option<f64>,
}

impl Default for TelemetryOptions {
    fn default() -> Self {
        Self { filter: FILTER_DEFAULT.to_owned(), json: false, otlp_endpoint: None, sample_ratio: None }
    }
}

/// Why telemetry failed to start.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The log filter is invalid.
    #[error("{filter:?} is not a valid log filter ({cause}); examples: `info`, `warn,twin_cluster=debug`")]
    Filter {
        /// The filter as given.
        filter: String,
        /// The reason why the filter is invalid.
        cause: String,
    },
    /// The span exporter failed to start.
    #[error(transparent)]
    Exporter(#[from] OtlpError),
    /// Another logger is installed in this process.
    #[error("logging is already initialized in this process")]
    Twice,
}

/// Keeps the span exporter running. Flush it before exiting with [`Telemetry::shutdown`].
#[derive(Debug)]
#[must_use = "spans that were not sent are lost without shutdown"]
pub struct Telemetry {
    exporter: Option<SpanExporterHandle>,
}

/// Sets up the process's logging and tracing. Must be called on a tokio runtime if traces are exported.
pub fn start(options: &TelemetryOptions) -> Result<Telemetry, TelemetryError> {
    let filter = EnvFilter::try_new(&options.filter)
        .map_err(|cause| TelemetryError::Filter { filter: options.filter.clone(), cause: cause.to_string() })?;
    let logs = tracing_subscriber::fmt::layer().with_writer(LogLine);
    let logs = if options.json {
        logs.json().with_filter(filter).boxed()
    } else {
        // Disable colours: enabling them panics at run time unless the subscriber's `ansi` feature is compiled in.
        logs.with_ansi(false).with_filter(filter).boxed()
    };
    tracing_subscriber::registry().with(logs).try_init().map_err(|_| TelemetryError::Twice)?;
    LOG.start();
    log_panics();

    let exporter = SpanExporterHandle::start(ExporterOptions {
        service: "twind",
        endpoint: options.otlp_endpoint.as_deref(),
        sample_ratio: options.sample_ratio,
    })?;
    Ok(Telemetry { exporter })
}

/// Sends panic messages through the log queue. The default hook writes straight to stderr, and would block on a stalled
/// reader.
fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let backtrace = Backtrace::capture();
        let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
        tracing::error!(backtrace, "{}", panic.to_string().replace('\n', " "));
    }));
}

/// Appends an optional last line to the log and flushes it, before the process exits. Takes at most a second, even if
/// nothing reads stderr.
pub fn exit_with(last_line: Option<&str>) {
    if let Some(line) = last_line {
        LOG.start();
        LOG.push(format!("{}\n", line.replace('\n', " ")).as_bytes());
    }
    LOG.finish();
}

impl Telemetry {
    /// Flushes the buffered spans. Waits a few seconds at most.
    pub async fn shutdown(self) {
        if let Some(exporter) = self.exporter {
            exporter.shutdown().await;
        }
    }
}
