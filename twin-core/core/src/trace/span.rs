//! Spans, and the thread's current span.

use std::cell::RefCell;
use std::fmt::{self, Display};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::context::TraceContext;
use super::tracer::{AttributeValue, SpanData, SpanExport, SpanKind, TRACER};
use crate::ids::GatewayId;
use crate::limits::{REQUEST_SPANS_MAX, REQUEST_SPANS_SOFT_MAX};
use crate::refusal::Refusal;

/// The attribute with the node's name.
pub const NODE: &str = "twinmesh.node";
/// The attribute with the cell's name. Child and successor spans inherit it.
pub const CELL: &str = "twinmesh.cell";
/// The attribute with the site's id. Child and successor spans inherit it.
pub const SITE: &str = "twinmesh.site";
/// The attribute with the twin's id. Child and successor spans inherit it.
pub const TWIN: &str = "twinmesh.twin";
/// The attribute with the gateway's id.
pub const GATEWAY: &str = "twinmesh.gateway";

/// Set when the process creates its first span. Until then, span lookups can be skipped.
static HAS_SPANS: AtomicBool = AtomicBool::new(false);

thread_local! {
    static CURRENT: RefCell<Span> = const { RefCell::new(Span(None)) };
}

/// A timed operation in a trace. It ends at the latest when its last clone is dropped. The default is disabled: it
/// records nothing, and neither do its children.
#[derive(Clone, Default)]
pub struct Span(Option<Arc<OpenSpan>>);

struct OpenSpan {
    context: TraceContext,
    parent: Option<TraceContext>,
    /// The number of spans that the request has in this process.
    count: Arc<AtomicUsize>,
    data: Mutex<SpanData>,
    export: Mutex<Option<SpanExport>>,
}

/// Methods that start spans.
impl Span {
    /// Starts the span of a request, if it is sampled. It continues the trace of a valid `traceparent`, and otherwise
    /// begins a new trace.
    pub fn start(name: &'static str, kind: SpanKind, traceparent: Option<&str>) -> Self {
        if !TRACER.get().is_some_and(|tracer| tracer.has_capacity()) {
            return Self::default();
        }
        Self::open(name, kind, traceparent.and_then(TraceContext::parse), None)
    }

    /// Like [`Self::start`], for a request from another node. Never begins a new trace, since that node has already
    /// made the sampling decision.
    pub fn resume(name: &'static str, traceparent: Option<&str>) -> Self {
        let traceparent = traceparent.filter(|text| TraceContext::parse(text).is_some());
        traceparent.map_or_else(Self::default, |text| Self::start(name, SpanKind::Server, Some(text)))
    }

    /// Like [`Self::start`], but a process without a tracer still propagates a sampled caller's context. The span and
    /// its children then carry the caller's context, and are not exported.
    pub fn start_or_propagate(name: &'static str, traceparent: Option<&str>) -> Self {
        match traceparent.and_then(TraceContext::parse) {
            Some(caller) if caller.is_sampled && TRACER.get().is_none() => Self::new(name, caller, None, None, None),
            _ => Self::start(name, SpanKind::Server, traceparent),
        }
    }

    /// Starts a child span, unless the request has reached [`REQUEST_SPANS_SOFT_MAX`] spans.
    #[must_use]
    pub fn child(&self, name: &'static str, kind: SpanKind) -> Self {
        let Some(open) = self.below(REQUEST_SPANS_SOFT_MAX) else { return Self::default() };
        self.derive(name, kind, Some(open.context), &[CELL, SITE, TWIN])
    }

    /// Ends this span, and starts a sibling span for the next step of the same work.
    #[must_use]
    pub fn then(&self, name: &'static str, kind: SpanKind) -> Self {
        let Some(open) = &self.0 else { return Self::default() };
        open.end();
        self.derive(name, kind, open.parent, &[CELL, SITE, TWIN])
    }

    /// Starts a span for work that serves several requests. The new span is a child of the first span in `served`, and
    /// each span in `served` links to it.
    pub fn shared<'a>(name: &'static str, kind: SpanKind, served: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut shared = Self::default();
        if has_spans() {
            for span in served {
                if !shared.is_enabled() {
                    shared = span.derive(name, kind, span.context(), &[CELL]);
                }
                span.edit(|data| data.link = shared.context());
            }
        }
        shared
    }

    fn derive(&self, name: &'static str, kind: SpanKind, parent: Option<TraceContext>, inherited: &[&str]) -> Self {
        let Some(open) = self.below(REQUEST_SPANS_MAX) else { return Self::default() };
        if TRACER.get().is_none() {
            return self.clone();
        }
        let span = Self::open(name, kind, parent, Some(Arc::clone(&open.count)));
        let attributes = open.data.lock().attributes.clone();
        span.edit(|data| data.attributes.extend(attributes.into_iter().filter(|(key, _)| inherited.contains(key))));
        span
    }

    fn open(name: &str, kind: SpanKind, parent: Option<TraceContext>, count: Option<Arc<AtomicUsize>>) -> Self {
        let started = TRACER.get().and_then(|tracer| tracer.start(kind, parent));
        started.map_or_else(Self::default, |(context, export)| Self::new(name, context, parent, count, Some(export)))
    }

    fn new(
        name: &str,
        context: TraceContext,
        parent: Option<TraceContext>,
        count: Option<Arc<AtomicUsize>>,
        export: Option<SpanExport>,
    ) -> Self {
        HAS_SPANS.store(true, Ordering::Relaxed);
        let count = count.unwrap_or_default();
        count.fetch_add(1, Ordering::Relaxed);
        let data = Mutex::new(SpanData { name: name.to_owned(), ..SpanData::default() });
        Self(Some(Arc::new(OpenSpan { context, parent, count, data, export: Mutex::new(export) })))
    }

    /// The open span, if its request has fewer than `spans_max` spans.
    fn below(&self, spans_max: usize) -> Option<&OpenSpan> {
        self.0.as_deref().filter(|open| open.count.load(Ordering::Relaxed) < spans_max)
    }
}

/// Methods that read and set a span's context, attributes and status.
impl Span {
    /// Whether the span belongs to a sampled trace.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// The context to send to another process.
    pub fn context(&self) -> Option<TraceContext> {
        self.0.as_ref().map(|open| open.context)
    }

    /// Sets an attribute to a name or an id. Never pass a secret, a twin's value, or unchecked input.
    pub fn set(&self, key: &'static str, value: impl Display) {
        self.set_value(key, || AttributeValue::Text(value.to_string()));
    }

    /// Sets an attribute to a number.
    pub fn set_number(&self, key: &'static str, value: impl TryInto<i64>) {
        self.set_value(key, || AttributeValue::Number(value.try_into().unwrap_or(i64::MAX)));
    }

    /// Sets the attributes for the gateway and its site.
    pub fn set_gateway(&self, gateway: &GatewayId) {
        self.set(GATEWAY, gateway);
        self.set(SITE, &gateway.site);
    }

    /// Marks the operation as failed.
    pub fn fail(&self, code: &'static str) {
        self.edit(|data| data.error = Some(code.to_owned()));
    }

    /// Ends the span now, and marks it as failed if `result` is a refusal.
    pub fn finish<T>(self, result: &Result<T, Refusal>) {
        if let Err(refusal) = result {
            self.fail(refusal.code());
        }
        if let Some(open) = &self.0 {
            open.end();
        }
    }

    fn set_value(&self, key: &'static str, value: impl FnOnce() -> AttributeValue) {
        self.edit(|data| {
            data.attributes.retain(|(other, _)| *other != key);
            data.attributes.push((key, value()));
        });
    }

    pub(super) fn edit(&self, edit: impl FnOnce(&mut SpanData)) {
        if let Some(open) = &self.0 {
            edit(&mut open.data.lock());
        }
    }
}

/// Methods for the current span.
impl Span {
    /// Returns the span of the request that this thread is working on, or a disabled span if the request has reached
    /// its soft limit of spans.
    #[inline]
    pub fn current() -> Self {
        let current = if has_spans() { CURRENT.with_borrow(Self::clone) } else { Self::default() };
        if current.below(REQUEST_SPANS_SOFT_MAX).is_some() { current } else { Self::default() }
    }

    /// Makes this span current until the guard is dropped. The guard must not be held across an `await`.
    #[inline]
    #[must_use]
    pub fn enter(&self) -> impl Sized + use<> {
        has_spans().then(|| RestoreCurrent(CURRENT.replace(self.clone())))
    }

    /// Makes this span current whenever `future` is polled.
    pub fn instrument<F: Future + Unpin>(self, mut future: F) -> impl Future<Output = F::Output> {
        std::future::poll_fn(move |context| {
            let _current = self.enter();
            Pin::new(&mut future).poll(context)
        })
    }
}

struct RestoreCurrent(Span);

impl Drop for RestoreCurrent {
    fn drop(&mut self) {
        drop(CURRENT.replace(std::mem::take(&mut self.0)));
    }
}

#[inline]
pub(super) fn has_spans() -> bool {
    HAS_SPANS.load(Ordering::Relaxed)
}

impl OpenSpan {
    fn end(&self) {
        if let Some(export) = self.export.lock().take() {
            export(&self.data.lock());
        }
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        self.end();
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.context(), f)
    }
}
