//! The in-flight items of a batch, in request order.
//!
//! **Invariant:** each line gets one result, and results leave in request order. An item is retried only if no later
//! item of the same twin has been submitted.

use std::collections::VecDeque;

use prometheus_client::metrics::gauge::Gauge;
use twin_core::ids::TwinId;

use super::job::BatchItemRemarks;
use crate::limits::{BATCH_ITEM_BYTES, BATCH_WINDOW_BYTES_MAX, BATCH_WINDOW_ITEMS_MAX};
use crate::request::problem::HttpProblem;

/// The id to show in a result line.
#[derive(Debug)]
pub(super) enum ResultSubject {
    Twin(TwinId),
    /// The `id` text of an invalid line. It need not be a valid twin id.
    Text(Box<str>),
    Unknown,
}

impl ResultSubject {
    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Twin(twin) => Some(twin.as_str()),
            Self::Text(text) => Some(text),
            Self::Unknown => None,
        }
    }
}

#[derive(Debug)]
enum LineState<T> {
    /// Not submitted yet, or waiting for a retry after `Busy`.
    Waiting(Box<[u8]>),
    /// Submitted to the cell. The line's text is kept, so that it can be parsed again for a retry after `Busy`.
    Submitted(Box<[u8]>),
    Finished(Result<T, HttpProblem>),
}

/// A line whose result has not been written yet.
#[derive(Debug)]
struct PendingLine<T> {
    line: u64,
    named: ResultSubject,
    remarks: BatchItemRemarks,
    bytes: usize,
    state: LineState<T>,
}

/// A line of a batch with its outcome.
#[derive(Debug)]
pub(super) struct FinishedLine<T> {
    pub(super) line: u64,
    pub(super) named: ResultSubject,
    pub(super) remarks: BatchItemRemarks,
    pub(super) outcome: Result<T, HttpProblem>,
}

/// The in-flight items, numbered consecutively from 0.
#[derive(Debug)]
pub(super) struct BatchWindow<T> {
    first: u64,
    slots: VecDeque<PendingLine<T>>,
    bytes: usize,
    /// The bytes reserved for the outcome of each unfinished item.
    outcome_bytes_max: usize,
    in_flight: Gauge,
}

impl<T> BatchWindow<T> {
    /// Creates an empty window. The gauge `in_flight` counts the items of all windows.
    pub(super) fn new(outcome_bytes_max: usize, in_flight: Gauge) -> Self {
        Self { first: 0, slots: VecDeque::new(), bytes: 0, outcome_bytes_max, in_flight }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether the window has capacity for another line.
    pub(super) fn has_room(&self) -> bool {
        self.slots.len() < BATCH_WINDOW_ITEMS_MAX && self.bytes < BATCH_WINDOW_BYTES_MAX
    }

    /// Adds an item that has yet to be submitted, and returns its number.
    pub(super) fn push(&mut self, line: u64, twin: TwinId, text: &[u8]) -> u64 {
        self.add(line, ResultSubject::Twin(twin), text.len() + self.outcome_bytes_max, LineState::Waiting(text.into()))
    }

    /// Attaches remarks for the item's result.
    pub(super) fn remark(&mut self, item: u64, remarks: BatchItemRemarks) {
        if let Some(slot) = self.slot(item) {
            slot.remarks = remarks;
        }
    }

    /// Marks the item as submitted to its twin.
    pub(super) fn mark_submitted(&mut self, item: u64) {
        if let Some(slot) = self.slot(item)
            && let LineState::Waiting(text) = &mut slot.state
        {
            slot.state = LineState::Submitted(std::mem::take(text));
        }
    }

    /// Marks a submitted item as waiting again, after a `Busy` refusal.
    pub(super) fn mark_waiting(&mut self, item: u64) {
        if let Some(slot) = self.slot(item)
            && let LineState::Submitted(text) = &mut slot.state
        {
            slot.state = LineState::Waiting(std::mem::take(text));
        }
    }

    /// Adds an invalid line, with its problem as the result.
    pub(super) fn push_refused(&mut self, line: u64, named: ResultSubject, problem: HttpProblem) {
        self.add(line, named, 0, LineState::Finished(Err(problem.shortened())));
    }

    fn add(&mut self, line: u64, named: ResultSubject, bytes: usize, state: LineState<T>) -> u64 {
        let bytes = bytes + BATCH_ITEM_BYTES;
        self.bytes += bytes;
        self.slots.push_back(PendingLine { line, named, remarks: BatchItemRemarks::default(), bytes, state });
        self.in_flight.inc();
        self.first + (self.slots.len() - 1) as u64
    }

    fn slot(&mut self, item: u64) -> Option<&mut PendingLine<T>> {
        self.slots.get_mut(item.checked_sub(self.first)? as usize)
    }

    /// Records an item's outcome, and replaces the item's reservation with `outcome_bytes`, the outcome's actual size.
    pub(super) fn finish(&mut self, item: u64, outcome: Result<T, HttpProblem>, outcome_bytes: usize) {
        if let Some(slot) = self.slot(item) {
            slot.state = LineState::Finished(outcome.map_err(HttpProblem::shortened));
            let kept = std::mem::replace(&mut slot.bytes, BATCH_ITEM_BYTES + outcome_bytes);
            self.bytes = self.bytes - kept + BATCH_ITEM_BYTES + outcome_bytes;
        }
    }

    /// Returns the text of an unfinished item's line.
    pub(super) fn text(&mut self, item: u64) -> Option<&[u8]> {
        match &self.slot(item)?.state {
            LineState::Waiting(text) | LineState::Submitted(text) => Some(text),
            LineState::Finished(_) => None,
        }
    }

    /// Whether a later item of the same twin is already submitted or finished, so that retrying this item would reorder
    /// them.
    pub(super) fn is_overtaken(&self, item: u64) -> bool {
        let at = item.saturating_sub(self.first) as usize;
        let mut from_here = self.slots.iter().skip(at);
        let twin = from_here.next().and_then(|slot| slot.named.as_str());
        from_here.any(|later| later.named.as_str() == twin && !matches!(later.state, LineState::Waiting(_)))
    }

    /// Removes and returns the oldest line, if it is finished.
    pub(super) fn pop(&mut self) -> Option<FinishedLine<T>> {
        if !matches!(self.slots.front()?.state, LineState::Finished(_)) {
            return None;
        }
        let PendingLine { line, named, remarks, bytes, state } = self.slots.pop_front()?;
        self.first += 1;
        self.bytes -= bytes;
        self.in_flight.dec();
        match state {
            LineState::Finished(outcome) => Some(FinishedLine { line, named, remarks, outcome }),
            LineState::Waiting(_) | LineState::Submitted(_) => None,
        }
    }
}

impl<T> Drop for BatchWindow<T> {
    fn drop(&mut self) {
        while self.slots.pop_front().is_some() {
            self.in_flight.dec();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn twin(id: &str) -> TwinId {
        TwinId::new(id).unwrap()
    }

    #[test]
    fn results_are_popped_in_request_order() {
        let gauge = Gauge::default();
        let mut window = BatchWindow::<()>::new(0, gauge.clone());
        let items: Vec<u64> = ["a", "b", "c"].iter().zip(1..).map(|(id, n)| window.push(n, twin(id), b"x")).collect();
        window.push_refused(9, ResultSubject::Unknown, HttpProblem::internal("x"));
        assert_eq!((items.clone(), gauge.get()), (vec![0, 1, 2], 4));
        window.finish(items[1], Ok(()), 0);
        assert!(window.pop().is_none(), "the first is not known yet");
        window.finish(items[0], Ok(()), 0);
        let lines: Vec<u64> = std::iter::from_fn(|| window.pop()).map(|finished| finished.line).collect();
        assert_eq!(lines, [1, 2]);
        assert_eq!(window.text(items[2]), Some(&b"x"[..]));
        window.finish(items[2], Ok(()), 0);
        assert_eq!(std::iter::from_fn(|| window.pop()).map(|finished| finished.line).collect::<Vec<_>>(), [3, 9]);
        assert_eq!((window.bytes, gauge.get()), (0, 0));
    }

    #[test]
    fn window_limits_items_and_bytes_and_decrements_the_gauge_on_drop() {
        let gauge = Gauge::default();
        let mut window = BatchWindow::<()>::new(0, gauge.clone());
        let mut items = 0;
        while window.has_room() {
            window.push(1, twin("a"), b"{}");
            items += 1;
        }
        assert_eq!(items, BATCH_WINDOW_ITEMS_MAX);
        drop(window);
        assert_eq!(gauge.get(), 0);
        let mut window = BatchWindow::<()>::new(0, gauge);
        let text = vec![b' '; 64 * 1024];
        while window.has_room() {
            window.push(1, twin("a"), &text);
        }
        assert!(window.bytes < BATCH_WINDOW_BYTES_MAX + text.len() + BATCH_ITEM_BYTES);
    }

    #[test]
    fn outcome_bytes_are_reserved_until_the_item_finishes() {
        let mut window = BatchWindow::<()>::new(BATCH_WINDOW_BYTES_MAX / 4, Gauge::default());
        let items: Vec<u64> =
            std::iter::from_fn(|| window.has_room().then(|| window.push(1, twin("a"), b"x"))).collect();
        assert_eq!(items.len(), 4);
        window.finish(items[1], Ok(()), 100);
        assert!(window.has_room(), "this one is small");
        window.finish(items[0], Ok(()), BATCH_WINDOW_BYTES_MAX);
        assert!(!window.has_room(), "and this one is larger than it may be");
        while window.pop().is_some() {}
        window.finish(items[2], Ok(()), 0);
        window.finish(items[3], Ok(()), 0);
        while window.pop().is_some() {}
        assert_eq!(window.bytes, 0);
    }

    #[test]
    fn item_is_overtaken_only_by_a_later_submitted_item_of_the_same_twin() {
        let mut window = BatchWindow::<()>::new(0, Gauge::default());
        let items: Vec<u64> = ["a", "b", "a"].iter().map(|id| window.push(1, twin(id), b"x")).collect();
        window.mark_submitted(items[0]);
        assert!(!window.is_overtaken(items[0]), "the later one was not given");
        window.mark_submitted(items[2]);
        assert!(window.is_overtaken(items[0]));
        window.mark_waiting(items[2]);
        assert!(!window.is_overtaken(items[0]));
        window.mark_submitted(items[2]);
        window.finish(items[2], Ok(()), 0);
        assert!(window.is_overtaken(items[0]));
        assert!(!window.is_overtaken(items[1]));
        assert!(!window.is_overtaken(items[2]));
    }
}
