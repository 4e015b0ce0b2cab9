//! Tests the cost of spans in a process without a tracer.

use twin_core::grain::ReplyHandle;
use twin_core::trace::{PendingSpans, Span, SpanKind, TWIN};

#[test]
fn spans_allocate_nothing_without_a_tracer() {
    let pending = PendingSpans::new();
    let mut reply = Some(ReplyHandle::once(|_| ()));
    let counted = allocation_counter::measure(|| {
        let span =
            Span::start("batch", SpanKind::Server, Some("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"));
        span.set(TWIN, "fridge");
        let _current = span.enter();
        reply = reply.take().map(|reply| reply.traced_under(&Span::current()));
        pending.insert(span.child("wait", SpanKind::Internal), || "key".to_owned());
        assert!(!Span::shared("entry", SpanKind::Internal, &pending.take(|_| true)).is_enabled());
    });
    assert_eq!(counted.count_total, 0);
}
