//! Traces that begin at a gateway: a span for each sampled batch, from being sent to being acknowledged, exported over OTLP, and
//! its context for the node, whose spans become part of the same trace.
//!
//! Off unless the specification's variables name a collector, as `twin_otlp` reads them. The gateway SDK knows nothing of this but its
//! hook, [`TraceBatch`].

use std::sync::Arc;

use opentelemetry::trace::TraceContextExt as _;
use opentelemetry_sdk::trace::SdkTracer;
use tracing::Subscriber;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{EnvFilter, Layer};
use twin_gateway::TraceBatch;
use twin_otlp::{ExporterOptions, OtlpError, SpanExporterHandle};

/// As the environment says; `None`: no collector is named. To be called on a tokio runtime.
pub fn exporter(sample_ratio: Option<f64>) -> Result<Option<SpanExporterHandle>, OtlpError> {
    SpanExporterHandle::start(ExporterOptions { service: "twin-sim", endpoint: None, sample_ratio })
}

/// Takes the gateway's spans.
pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(tracer: SdkTracer) -> impl Layer<S> {
    tracing_opentelemetry::layer()
        .with_tracer(tracer)
        .with_filter(EnvFilter::new("off,twin_gateway=info,twin_sim=info"))
}

/// The hook of a gateway whose spans go to OpenTelemetry. Where they do not, it traces nothing.
pub fn trace_batch() -> TraceBatch {
    Arc::new(traceparent)
}

/// The W3C `traceparent` of a span that is sampled.
fn traceparent(span: &tracing::Span) -> Option<String> {
    let context = span.context();
    let context = context.span().span_context().clone();
    (context.is_valid() && context.is_sampled()).then(|| format!("00-{}-{}-01", context.trace_id(), context.span_id()))
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::TracerProvider as _;
    use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    fn traceparent_at(sample_ratio: f64) -> Option<String> {
        let sampler = Sampler::TraceIdRatioBased(sample_ratio);
        let provider = SdkTracerProvider::builder().with_sampler(sampler).build();
        let subscriber = tracing_subscriber::registry().with(layer(provider.tracer("test")));
        tracing::subscriber::with_default(subscriber, || {
            traceparent(&tracing::info_span!(target: "twin_gateway", "send"))
        })
    }

    #[test]
    fn a_sampled_span_has_a_traceparent_and_no_other_has() {
        let text = traceparent_at(1.0).unwrap();
        assert_eq!((text.len(), &text[..3], &text[52..]), (55, "00-", "-01"), "{text}");
        assert_eq!(traceparent_at(0.0), None);
        assert_eq!(traceparent(&tracing::Span::none()), None);
    }
}
