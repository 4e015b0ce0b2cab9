//! Links this node's tracing spans to a caller's distributed trace.

use std::collections::HashMap;

use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::TraceContextExt as _;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// Target of the spans of reads over REST. They are at debug level, so they cost nothing unless traces are exported.
pub(crate) const READS: &str = "twin_node::reads";

/// Makes `span` part of the trace that a W3C `traceparent` names. If the value is malformed, the span starts its own
/// trace: a trace context is never a reason to refuse a request.
pub fn continue_trace(span: &tracing::Span, traceparent: &str) {
    join(span, &context_of(traceparent));
}

fn context_of(traceparent: &str) -> Context {
    let carrier = HashMap::from([("traceparent".to_owned(), traceparent.to_owned())]);
    TraceContextPropagator::new().extract(&carrier)
}

/// Makes `span` a child of the remote span in `parent`, if that is valid.
pub(crate) fn join(span: &tracing::Span, parent: &Context) {
    let remote = parent.span().span_context().clone();
    if remote.is_valid() && span.set_parent(parent.clone()).is_err() {
        // The span has already started, or no traces are exported; in the latter case the link has no effect.
        span.add_link(remote);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_traceparent_names_no_parent() {
        let has_parent = |text| context_of(text).span().span_context().is_valid();
        assert!(has_parent("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"));
        for text in ["", "x", "00-zz-zz-01"] {
            assert!(!has_parent(text), "{text:?}");
        }
    }
}
