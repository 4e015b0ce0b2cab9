//! Records the process's spans with OpenTelemetry's SDK, at a bounded rate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use opentelemetry::trace::{
    self as otel, Span as _, SpanBuilder, SpanContext, Status, TraceContextExt as _, TraceFlags, TraceState,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{SdkTracer, Span};
use twin_core::trace::{AttributeValue, SpanData, SpanExport, SpanKind, TraceContext, Tracer};

use crate::limits::SPANS_PER_SECOND_MAX;

static PROCESS_ATTRIBUTES: OnceLock<Vec<KeyValue>> = OnceLock::new();

/// Adds attributes to all later spans, such as a name that is not known when the exporter starts. Only the first call
/// has an effect.
pub fn set_process_attributes(attributes: impl IntoIterator<Item = (&'static str, String)>) {
    PROCESS_ATTRIBUTES.get_or_init(|| attributes.into_iter().map(|(key, value)| KeyValue::new(key, value)).collect());
}

pub(crate) struct OtlpTracer {
    tracer: SdkTracer,
    /// The number of spans started in the current second.
    started: Arc<AtomicU64>,
}

impl OtlpTracer {
    /// Must be called on a tokio runtime.
    pub(crate) fn new(tracer: SdkTracer) -> Self {
        let started = Arc::default();
        tokio::spawn(reset_each_second(Arc::clone(&started)));
        Self { tracer, started }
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
            SpanKind::Internal => otel::SpanKind::Internal,
            SpanKind::Server => otel::SpanKind::Server,
            SpanKind::Client => otel::SpanKind::Client,
            SpanKind::Producer => otel::SpanKind::Producer,
            SpanKind::Consumer => otel::SpanKind::Consumer,
        };
        let span = SpanBuilder::from_name("").with_kind(kind).start_with_context(&self.tracer, &parent);
        if !span.is_recording() {
            return None;
        }

        self.started.fetch_add(1, Ordering::Relaxed);
        let context = TraceContext {
            trace_id: u128::from_be_bytes(span.span_context().trace_id().to_bytes()),
            span_id: u64::from_be_bytes(span.span_context().span_id().to_bytes()),
            is_sampled: true,
        };
        Some((context, Box::new(move |data| export(span, data))))
    }
}

fn export(mut span: Span, data: &SpanData) {
    span.update_name(data.name.clone());
    span.set_attributes(PROCESS_ATTRIBUTES.get().into_iter().flatten().cloned());
    span.set_attributes(data.attributes.iter().map(|(key, value)| match value {
        AttributeValue::Text(text) => KeyValue::new(*key, text.clone()),
        AttributeValue::Number(number) => KeyValue::new(*key, *number),
    }));
    if let Some(link) = data.link {
        span.add_link(to_sdk(link, false), Vec::new());
    }
    if let Some(code) = &data.error {
        span.set_attribute(KeyValue::new("error.type", code.clone()));
        span.set_status(Status::error(""));
    }
    span.end();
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
