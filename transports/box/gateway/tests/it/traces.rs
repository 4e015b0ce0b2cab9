//! Tests that an application's trace context reaches the node.

use std::sync::{Arc, OnceLock};

use serde_json::json;
use twin_core::trace::{self, SpanExport, SpanKind, TraceContext, Tracer};
use twin_gateway::Gateway;

use crate::node::{Node, TwinBackend, id, within};

static CONTINUED: OnceLock<TraceContext> = OnceLock::new();

/// A tracer that records the first parent trace context that the node receives, and samples no spans.
struct RecordingTracer;

impl Tracer for RecordingTracer {
    fn has_capacity(&self) -> bool {
        true
    }

    fn start(&self, _: SpanKind, parent: Option<TraceContext>) -> Option<(TraceContext, SpanExport)> {
        CONTINUED.set(parent?).ok();
        None
    }
}

#[twin_sim_kernel::test]
async fn traceparent_of_trace_batch_reaches_the_node() {
    const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    trace::install(Box::new(RecordingTracer));
    let node = Node::start(TwinBackend::new(true));
    let dir = tempfile::tempdir().unwrap();
    let mut options = node.options("g1", dir.path());
    options.trace_batch = Some(Arc::new(|_| Some(TRACEPARENT.to_owned())));
    let gateway = Gateway::open(options).unwrap();

    within("the ack", gateway.report(&id("label"), &json!({"on": true})).await.unwrap().acked()).await.unwrap();
    assert_eq!(CONTINUED.get().unwrap().to_string(), TRACEPARENT);
}
