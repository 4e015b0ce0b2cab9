//! Records the process's spans through `tracing-opentelemetry`, at a bounded rate.
//!
//! The spans have a subscriber of their own, so they do not depend on `RUST_LOG`, and no log line is exported with
//! them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, Status, TraceContextExt as _, TraceFlags, TraceState};
use opentelemetry_sdk::trace::SdkTracer;
use tracing::{Dispatch, Level, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use twin_core::trace::{AttributeValue, SpanData, SpanExport, SpanKind, TraceContext, Tracer};

use crate::limits::SPANS_PER_SECOND_MAX;

/// The `tracing` target of exported spans.
const TARGET: &str = "twinmesh::trace";

static PROCESS_ATTRIBUTES: OnceLock<Vec<(&'static str, String)>> = OnceLock::new();

/// Adds attributes to all later spans, such as a name that is not known when the exporter starts. Only the first call
/// has an effect.
pub fn set_process_attributes(attributes: impl IntoIterator<Item = (&'static str, String)>) {
    PROCESS_ATTRIBUTES.get_or_init(|| attributes.into_iter().collect());
}

pub(crate) struct OtlpTracer {
    subscriber: Dispatch,
    /// The number of spans started in the current second.
    started: Arc<AtomicU64>,
}

impl OtlpTracer {
    /// Creates the tracer. Must be called on a tokio runtime.
    pub(crate) fn new(tracer: SdkTracer) -> Self {
        let layer = tracing_opentelemetry::layer().with_tracer(tracer).with_tracked_inactivity(false);
        let layer = layer.with_location(false).with_threads(false).with_target(false);
        // Without the filter, this subscriber would enable every log statement of the process.
        let subscriber =
            tracing_subscriber::registry().with(layer).with(Targets::new().with_target(TARGET, Level::INFO));

        let started = Arc::default();
        tokio::spawn(reset_each_second(Arc::clone(&started)));
        Self { subscriber: Dispatch::new(subscriber), started }
    }
}

async fn reset_each_second(started: Arc<AtomicU64>) {
    let mut is_logged = false;
    loop {
        tokio::time::sleep_until(tokio::time::Instant::now() + Duration::from_secs(1)).await;
        if started.swap(0, Ordering::Relaxed) >= SPANS_PER_SECOND_MAX && !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(
                "the limit of {SPANS_PER_SECOND_MAX} spans per second is reached, so some sampled requests are not \
                 traced; lower the sampling ratio here or at the callers"
            );
        }
    }
}

impl Tracer for OtlpTracer {
    fn has_capacity(&self) -> bool {
        self.started.load(Ordering::Relaxed) < SPANS_PER_SECOND_MAX
    }

    fn start(&self, kind: SpanKind, parent: Option<TraceContext>) -> Option<(TraceContext, SpanExport)> {
        let is_remote = matches!(kind, SpanKind::Server | SpanKind::Consumer);
        let parent = parent
            .map_or_else(Context::new, |parent| Context::new().with_remote_span_context(to_sdk(parent, is_remote)));
        let kind = match kind {
            SpanKind::Internal => "internal",
            SpanKind::Server => "server",
            SpanKind::Client => "client",
            SpanKind::Producer => "producer",
            SpanKind::Consumer => "consumer",
        };
        let span = tracing::dispatcher::with_default(
            &self.subscriber,
            || tracing::info_span!(target: TARGET, parent: None, "span", otel.kind = kind),
        );
        span.set_parent(parent).ok()?;

        // Reading the context starts the span, and makes the sampling decision.
        let started = span.context().span().span_context().clone();
        if !started.is_sampled() {
            return None;
        }

        self.started.fetch_add(1, Ordering::Relaxed);
        let context = TraceContext {
            trace_id: u128::from_be_bytes(started.trace_id().to_bytes()),
            span_id: u64::from_be_bytes(started.span_id().to_bytes()),
            is_sampled: true,
        };
        Some((context, Box::new(move |data| export(&span, data))))
    }
}

/// Copies `data` into the span. The span is exported when it is dropped.
fn export(span: &Span, data: &SpanData) {
    span.context().span().update_name(data.name.clone());
    for (key, value) in PROCESS_ATTRIBUTES.get().into_iter().flatten() {
        span.set_attribute(*key, value.clone());
    }
    for (key, value) in &data.attributes {
        match value {
            AttributeValue::Text(text) => span.set_attribute(*key, text.clone()),
            AttributeValue::Number(number) => span.set_attribute(*key, *number),
        }
    }

    if let Some(link) = data.link {
        span.add_link(to_sdk(link, false));
    }
    if let Some(code) = &data.error {
        span.set_attribute("error.type", code.clone());
        span.set_status(Status::error(""));
    }
}

fn to_sdk(context: TraceContext, is_remote: bool) -> SpanContext {
    let flags = TraceFlags::default().with_sampled(context.is_sampled);
    SpanContext::new(context.trace_id.into(), context.span_id.into(), flags, is_remote, TraceState::NONE)
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::TracerProvider as _;
    use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn capacity_is_used_by_sampled_spans_and_returns_each_second() {
        let sampler = Sampler::ParentBased(Box::new(Sampler::AlwaysOff));
        let tracer = OtlpTracer::new(SdkTracerProvider::builder().with_sampler(sampler).build().tracer("test"));
        let caller = TraceContext { trace_id: 1, span_id: 1, is_sampled: true };
        for _ in 0..SPANS_PER_SECOND_MAX {
            assert!(tracer.has_capacity());
            assert!(tracer.start(SpanKind::Server, None).is_none());
            assert!(tracer.start(SpanKind::Server, Some(caller)).is_some());
        }
        assert!(!tracer.has_capacity());

        tokio::time::sleep_until(tokio::time::Instant::now() + Duration::from_millis(1100)).await;
        assert!(tracer.has_capacity());
    }
}
