//! Configures span export: the sampling, and the collector's endpoint.

use opentelemetry::trace::TracerProvider as _;
use opentelemetry::{Key, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, ResourceDetector as _};
use opentelemetry_sdk::runtime::Tokio;
use opentelemetry_sdk::trace::span_processor_with_async_runtime::BatchSpanProcessor;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};

use crate::client::OtlpHttpClient;
use crate::tracer::OtlpTracer;
use crate::variables::{is_off, variable};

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
    /// called on a tokio runtime.
    pub fn start(options: ExporterOptions<'_>) -> Result<Option<Self>, OtlpError> {
        let Some(endpoint) = endpoint(options.endpoint) else { return Ok(None) };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_endpoint(&endpoint)
            .with_http_client(OtlpHttpClient::new())
            .build()
            .map_err(|cause| OtlpError::Endpoint { endpoint, cause: cause.to_string() })?;
        let mut provider = SdkTracerProvider::builder()
            .with_span_processor(BatchSpanProcessor::builder(exporter, Tokio).build())
            .with_resource(resource(options.service));
        if let Some(sampler) = sampler(options.sample_ratio)? {
            provider = provider.with_sampler(sampler);
        }

        let provider = provider.build();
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
    if is_off() {
        return None;
    }
    // The traces-specific endpoint is used verbatim, without appending a path.
    let of_traces = variable("EXPORTER_OTLP_TRACES_ENDPOINT");
    of_traces.or_else(|| variable("EXPORTER_OTLP_ENDPOINT").map(|base| traces_url(&base)))
}

/// Appends `/v1/traces` to an OTLP base URL, unless it already ends with that path.
fn traces_url(endpoint: &str) -> String {
    const PATH: &str = "/v1/traces";
    let base = endpoint.trim_end_matches('/');
    if base.ends_with(PATH) { base.to_owned() } else { format!("{base}{PATH}") }
}

fn resource(service: &'static str) -> Resource {
    // The builder also reads the resource attributes from the environment.
    let resource = Resource::builder().with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")));
    let is_named = variable("SERVICE_NAME").is_some()
        || EnvResourceDetector::new().detect().get(&Key::from_static_str("service.name")).is_some();
    if is_named { resource.build() } else { resource.with_service_name(service).build() }
}

/// Builds the sampler. The ratio applies only to traces that start in this process; other traces follow their parent's
/// sampling decision. Returns `None` to let the SDK apply `OTEL_TRACES_SAMPLER`.
fn sampler(given: Option<f64>) -> Result<Option<Sampler>, OtlpError> {
    let ratio = match (given, variable("TRACES_SAMPLER_ARG")) {
        (Some(given), _) => given,
        (None, _) if variable("TRACES_SAMPLER").is_some() => return Ok(None),
        (None, Some(text)) => text.trim().parse().map_err(|_| OtlpError::Ratio(text))?,
        (None, None) => SAMPLE_RATIO_DEFAULT,
    };
    if !(0.0..=1.0).contains(&ratio) {
        return Err(OtlpError::Ratio(ratio.to_string()));
    }
    Ok(Some(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(ratio)))))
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
        assert!(sampler(Some(0.5)).unwrap().is_some());
        for ratio in [-0.1, 1.1, f64::NAN] {
            assert!(sampler(Some(ratio)).is_err(), "{ratio}");
        }
    }
}
