//! Configures span export: the sampling, and the collector's endpoint.

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::runtime::Tokio;
use opentelemetry_sdk::trace::span_processor_with_async_runtime::BatchSpanProcessor;
use opentelemetry_sdk::trace::{BatchConfig, BatchConfigBuilder, Sampler, SdkTracerProvider, SpanLimits};
use percent_encoding::percent_decode_str;
use ureq::http::{HeaderName, Uri};

use crate::client::OtlpHttpClient;
use crate::limits::{
    BATCH_DELAY_MS_DEFAULT, BATCH_SPANS_DEFAULT, BATCH_TIMEOUT_DEFAULT, QUEUE_SPANS_DEFAULT, TIMEOUT_DEFAULT,
};
use crate::tracer::OtlpTracer;
use crate::variables::{of_exporter, one_of, pairs, plain, size, timeout, variable};

/// The default fraction of locally started traces that are sampled.
const SAMPLE_RATIO_DEFAULT: f64 = 0.01;

/// The tracing options from the command line; the environment supplies the rest.
#[derive(Clone, Copy, Debug)]
pub struct ExporterOptions<'a> {
    /// The service name, unless `OTEL_SERVICE_NAME` or `OTEL_RESOURCE_ATTRIBUTES` sets it.
    pub service: &'static str,
    /// The collector's base URL, such as `http://127.0.0.1:4318`. If `None`, the endpoint from the environment is used,
    /// if any.
    pub endpoint: Option<&'a str>,
    /// The fraction of locally started traces that are sampled, from 0 to 1. If `None`, the ratio comes from the
    /// environment, and defaults to 0.01.
    pub sample_ratio: Option<f64>,
}

/// Why traces cannot be exported as configured.
#[derive(Debug, thiserror::Error)]
pub enum OtlpError {
    /// The exporter could not be created for the endpoint.
    #[error("cannot export traces to {endpoint:?}: {cause}; expected an endpoint such as http://127.0.0.1:4318")]
    Endpoint {
        /// The configured endpoint.
        endpoint: String,
        /// The reason why the endpoint is unusable.
        cause: String,
    },
    /// The sample ratio is not a number from 0 to 1.
    #[error("the trace sample ratio must be a number from 0 to 1, not {0:?}")]
    Ratio(String),
}

/// A handle to the running span exporter. Call [`SpanExporterHandle::shutdown`] before exiting, to flush the remaining
/// spans.
#[derive(Debug)]
#[must_use = "unsent spans are lost unless `shutdown` is called"]
pub struct SpanExporterHandle {
    provider: SdkTracerProvider,
}

impl SpanExporterHandle {
    /// Starts the exporter and installs the process's tracer. Returns `None` if no collector is configured. Must be
    /// called on a tokio runtime, after logging is set up.
    pub fn start(options: ExporterOptions<'_>) -> Result<Option<Self>, OtlpError> {
        let Some(endpoint) = endpoint(options.endpoint) else { return Ok(None) };
        let batch_timeout = variable("BSP_EXPORT_TIMEOUT", timeout).unwrap_or(BATCH_TIMEOUT_DEFAULT);
        let processor = BatchSpanProcessor::builder(exporter(endpoint, batch_timeout)?, Tokio);
        let provider = SdkTracerProvider::builder()
            .with_span_processor(processor.with_batch_config(batch_config(batch_timeout)).build())
            .with_resource(resource(options.service))
            .with_sampler(sampler(options.sample_ratio)?)
            .with_span_limits(span_limits())
            .build();

        twin_core::trace::install(Box::new(OtlpTracer::new(provider.tracer("twinmesh"))));
        Ok(Some(Self { provider }))
    }

    /// Flushes the buffered spans and stops the exporter. Waits a few seconds at most.
    pub async fn shutdown(self) {
        // Use a blocking thread, because `shutdown` blocks until the exporter, which runs on this runtime, has
        // finished.
        let stopped = tokio::task::spawn_blocking(move || self.provider.shutdown()).await;
        if !matches!(stopped, Ok(Ok(()))) {
            tracing::warn!(?stopped, "some trace spans were not exported before shutdown");
        }
    }
}

/// The URL that spans are sent to, from the command line or else the environment.
fn endpoint(given: Option<&str>) -> Option<String> {
    if let Some(given) = given.filter(|given| !given.is_empty()) {
        return Some(traces_url(given));
    }

    let is_disabled = variable("SDK_DISABLED", one_of(&["true", "false"])) == Some("true");
    if is_disabled || variable("TRACES_EXPORTER", one_of(&["otlp", "none"])) == Some("none") {
        return None;
    }

    // The traces-specific endpoint is used verbatim, without appending a path.
    let url = |text: &str| matches!(plain::<Uri>(text)?.scheme_str()?, "http" | "https").then(|| text.to_owned());
    let of_traces = variable("EXPORTER_OTLP_TRACES_ENDPOINT", url);
    of_traces.or_else(|| variable("EXPORTER_OTLP_ENDPOINT", url).map(|base| traces_url(&base)))
}

/// Appends `/v1/traces` to an OTLP base URL, unless it already ends with that path.
fn traces_url(endpoint: &str) -> String {
    const PATH: &str = "/v1/traces";
    let base = endpoint.trim_end_matches('/');
    if base.ends_with(PATH) { base.to_owned() } else { format!("{base}{PATH}") }
}

fn exporter(endpoint: String, batch_timeout: Duration) -> Result<SpanExporter, OtlpError> {
    // These two have only one supported value each, and are read to log any other.
    of_exporter("PROTOCOL", one_of(&["http/protobuf"]));
    of_exporter("COMPRESSION", one_of(&["none"]));

    // A request blocks a thread, so it must not outlive its batch.
    let timeout = of_exporter("TIMEOUT", timeout).unwrap_or(TIMEOUT_DEFAULT).min(batch_timeout);
    let headers =
        |text: &str| pairs(text).filter(|pairs| pairs.iter().all(|(name, _)| name.parse::<HeaderName>().is_ok()));
    SpanExporter::builder()
        .with_http()
        .with_endpoint(&endpoint)
        .with_timeout(timeout)
        .with_headers(of_exporter("HEADERS", headers).into_iter().flatten().collect())
        .with_http_client(OtlpHttpClient::new(timeout))
        .build()
        .map_err(|cause| OtlpError::Endpoint { endpoint, cause: cause.to_string() })
}

fn batch_config(timeout: Duration) -> BatchConfig {
    // A delay of 0 would make the exporter spin.
    let delay_ms = variable("BSP_SCHEDULE_DELAY", plain).unwrap_or(BATCH_DELAY_MS_DEFAULT).max(1);
    BatchConfigBuilder::default()
        .with_scheduled_delay(Duration::from_millis(delay_ms.into()))
        .with_max_export_timeout(timeout)
        .with_max_queue_size(variable("BSP_MAX_QUEUE_SIZE", size).unwrap_or(QUEUE_SPANS_DEFAULT))
        .with_max_export_batch_size(variable("BSP_MAX_EXPORT_BATCH_SIZE", size).unwrap_or(BATCH_SPANS_DEFAULT))
        .with_max_concurrent_exports(variable("BSP_MAX_CONCURRENT_EXPORTS", size).unwrap_or(1))
        .build()
}

fn span_limits() -> SpanLimits {
    let default = SpanLimits::default();
    SpanLimits {
        max_attributes_per_span: variable("SPAN_ATTRIBUTE_COUNT_LIMIT", plain)
            .unwrap_or(default.max_attributes_per_span),
        max_events_per_span: variable("SPAN_EVENT_COUNT_LIMIT", plain).unwrap_or(default.max_events_per_span),
        max_links_per_span: variable("SPAN_LINK_COUNT_LIMIT", plain).unwrap_or(default.max_links_per_span),
        ..default
    }
}

/// Builds the resource. A later attribute replaces an earlier one with the same key.
fn resource(service: &'static str) -> Resource {
    let decode = |(key, value): (String, String)| {
        Some(KeyValue::new(key, percent_decode_str(&value).decode_utf8().ok()?.into_owned()))
    };
    let given =
        variable("RESOURCE_ATTRIBUTES", |text| pairs(text)?.into_iter().map(decode).collect::<Option<Vec<_>>>());
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_service_name(service)
        .with_attributes(given.unwrap_or_default())
        .with_attributes(variable("SERVICE_NAME", plain::<String>).map(|name| KeyValue::new("service.name", name)))
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .build()
}

/// Builds the sampler. By default, the ratio applies only to traces that start in this process; other traces follow
/// their parent's sampling decision.
fn sampler(given: Option<f64>) -> Result<Sampler, OtlpError> {
    let is_ratio = |ratio: &f64| (0.0..=1.0).contains(ratio);
    let argument = || variable("TRACES_SAMPLER_ARG", |text| plain(text).filter(is_ratio));
    let by_name = |name: &str| {
        let name = name.to_ascii_lowercase();
        let root = match name.trim_prefix("parentbased_") {
            "always_on" => Sampler::AlwaysOn,
            "always_off" => Sampler::AlwaysOff,
            "traceidratio" => Sampler::TraceIdRatioBased(argument().unwrap_or(1.0)),
            _ => return None,
        };
        Some(if name.starts_with("parentbased_") { Sampler::ParentBased(Box::new(root)) } else { root })
    };
    let by_ratio = |ratio| Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(ratio)));

    match given {
        Some(ratio) if is_ratio(&ratio) => Ok(by_ratio(ratio)),
        Some(ratio) => Err(OtlpError::Ratio(ratio.to_string())),
        None => {
            Ok(variable("TRACES_SAMPLER", by_name)
                .unwrap_or_else(|| by_ratio(argument().unwrap_or(SAMPLE_RATIO_DEFAULT))))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_may_be_a_base_or_the_traces_address() {
        assert_eq!(traces_url("http://h:4318"), "http://h:4318/v1/traces");
        assert_eq!(traces_url("http://h:4318/"), "http://h:4318/v1/traces");
        assert_eq!(traces_url("http://h/x/v1/traces"), "http://h/x/v1/traces");
    }

    #[test]
    fn a_ratio_is_a_share() {
        assert!(sampler(Some(0.5)).is_ok());
        for ratio in [-0.1, 1.1, f64::NAN] {
            assert!(sampler(Some(ratio)).is_err(), "{ratio}");
        }
    }
}
