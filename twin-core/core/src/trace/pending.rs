//! In-memory spans of work that waits in a durable queue. The queue's rows have no field for a trace context.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::span::{Span, has_spans};
use crate::limits::PENDING_SPANS_MAX;

/// Holds up to [`PENDING_SPANS_MAX`] spans in memory, each under the key of its queue item.
#[derive(Debug)]
pub struct PendingSpans<K>(Mutex<VecDeque<(K, Span)>>);

impl<K> PendingSpans<K> {
    /// Creates an empty table.
    pub const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// Adds a span, if it is enabled. If the table is full, evicts the oldest span and ends it with the error
    /// `abandoned`.
    pub fn insert(&self, span: Span, key: impl FnOnce() -> K) {
        if !span.is_enabled() {
            return;
        }
        let mut pending = self.0.lock();
        if pending.len() == PENDING_SPANS_MAX
            && let Some((_, oldest)) = pending.pop_front()
        {
            oldest.fail("abandoned");
        }
        pending.push_back((key(), span));
    }

    /// Removes the spans whose keys match, and returns them, oldest first.
    pub fn take(&self, matches: impl Fn(&K) -> bool) -> Vec<Span> {
        let mut taken = Vec::new();
        if has_spans() {
            self.0.lock().retain(|(key, span)| {
                let is_match = matches(key);
                taken.extend(is_match.then(|| span.clone()));
                !is_match
            });
        }
        taken
    }
}

impl<K> Default for PendingSpans<K> {
    fn default() -> Self {
        Self::new()
    }
}
