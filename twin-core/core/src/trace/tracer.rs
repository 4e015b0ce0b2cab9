//! The interface to the exporter of spans.

use std::sync::OnceLock;

use super::context::TraceContext;

pub(super) static TRACER: OnceLock<Box<dyn Tracer>> = OnceLock::new();

/// Samples, times and exports spans.
pub trait Tracer: Send + Sync {
    /// Whether a new request may be traced. Does not affect the spans of requests that are already being traced.
    fn has_capacity(&self) -> bool;

    /// Starts a span now; `None` if it is not sampled.
    fn start(&self, kind: SpanKind, parent: Option<TraceContext>) -> Option<(TraceContext, SpanExport)>;
}

/// A callback that ends a span and queues it for export. Never blocks.
pub type SpanExport = Box<dyn FnOnce(&SpanData) + Send>;

/// Sets the process's tracer. Only the first call has an effect.
pub fn install(tracer: Box<dyn Tracer>) {
    drop(TRACER.set(tracer));
}

/// Whether the process has a tracer.
pub fn is_installed() -> bool {
    TRACER.get().is_some()
}

/// A span's role, as OpenTelemetry defines it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpanKind {
    /// Work within a process.
    #[default]
    Internal,
    /// An incoming request.
    Server,
    /// An outgoing request.
    Client,
    /// An outgoing message that the traced request does not wait for.
    Producer,
    /// An incoming message.
    Consumer,
}

/// The contents of a span.
#[derive(Clone, Debug, Default)]
pub struct SpanData {
    /// The operation's name.
    pub name: String,
    /// The attributes, with distinct keys.
    pub attributes: Vec<(&'static str, AttributeValue)>,
    /// A link to the span of work that is shared with other traces.
    pub link: Option<TraceContext>,
    /// The error's code, if the operation failed.
    pub error: Option<String>,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttributeValue {
    /// A name or an id.
    Text(String),
    /// A count, a size or a status.
    Number(i64),
}
