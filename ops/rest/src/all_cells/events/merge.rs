//! Merges the event streams of all cells into one.
//!
//! **Invariant:** the events of a site that has moved keep their order. The new cell's stream pauses at the site's
//! [arrival](twin_cluster::arrival) mark until the old cell's stream has passed the event id recorded in the mark. That
//! id is older than the mark, so two streams cannot deadlock.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use actix_web::web::Bytes;
use futures_util::Stream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tokio_util::sync::WaitForCancellationFutureOwned;
use twin_cluster::event_ring::{EventId, StreamResetReason};

use super::cell_stream::{CellEventStream, EventStreamRequest};
use super::positions::write_id;
use crate::limits::{EVENTS_CHUNK_BYTES, EVENTS_KEEP_ALIVE};
use crate::routing::access::reset_event;

/// The response body of a merged event stream. It reads from the cells only as fast as the client reads, so a slow
/// observer falls behind at the cells, which then send it a `lagged` event.
pub(super) struct MergedEventStream {
    source: Rc<EventStreamRequest>,
    streams: Vec<CellEventStream>,
    /// The buffer for the next chunk of the response body.
    chunk: String,
    /// Whether the observer has been sent a `reset` for a removed cell, with no other event after it.
    knows_of_removal: bool,
    keep_alive: Interval,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    _place: OwnedSemaphorePermit,
}

impl MergedEventStream {
    /// Creates the stream. If `lacks_removed_cell` is set, the observer may have missed events of a removed cell, so
    /// the stream starts with a `reset`.
    pub(super) fn new(
        source: Rc<EventStreamRequest>,
        streams: Vec<CellEventStream>,
        lacks_removed_cell: bool,
        place: OwnedSemaphorePermit,
    ) -> Self {
        let mut keep_alive = interval_at(Instant::now() + EVENTS_KEEP_ALIVE, EVENTS_KEEP_ALIVE);
        keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let closing = Box::pin(source.rest.closing.clone().cancelled_owned());
        let chunk = ": observing\n\n".to_owned();
        let mut merged = Self { source, streams, chunk, knows_of_removal: false, keep_alive, closing, _place: place };
        if lacks_removed_cell {
            merged.write_removal();
        } else {
            merged.write("\n");
        }
        merged
    }

    /// Writes a block: the current merged id, followed by `event`.
    fn write(&mut self, event: &str) {
        write_id(&mut self.chunk, self.streams.iter().map(|stream| (stream.cell, stream.position.as_str())));
        self.chunk.push_str(event);
    }

    /// Writes a `reset`, because the observer may have missed events that were deleted along with a removed cell.
    fn write_removal(&mut self) {
        self.knows_of_removal = true;
        self.write(&reset_event(StreamResetReason::Unknown, false));
    }

    /// Adds and removes streams to match the cells in this node's replica of the registry.
    fn sync_cells(&mut self) {
        let Some(cells) = self.source.rest.cluster.cell_ids().ok().filter(|cells| !cells.is_empty()) else { return };
        for cell in &cells {
            if self.streams.iter().all(|stream| stream.cell != *cell) {
                self.streams.push(CellEventStream::resumed(&self.source, *cell, EventId::BEGINNING.to_string(), None));
            }
        }
        let before = self.streams.len();
        self.streams.retain(|stream| cells.contains(&stream.cell));
        if self.streams.len() < before {
            self.write_removal();
        }
    }

    fn write_keep_alive(&mut self) {
        for stream in self.streams.iter().filter(|stream| !stream.is_connected()) {
            let name = self.source.rest.cluster.name_of_cell(stream.cell).unwrap_or_default();
            self.chunk.extend([": waiting for cell ", &name, "\n"]);
        }
        self.chunk.push_str(": still here\n");
        self.write("\n");
    }

    /// Appends the available events of the stream at index `at`, up to about `EVENTS_CHUNK_BYTES`. Returns whether the
    /// stream made progress.
    fn take_turn(&mut self, at: usize, context: &mut Context<'_>) -> bool {
        let until = self.chunk.len() + EVENTS_CHUNK_BYTES;
        let mut made_progress = false;
        while self.chunk.len() < until {
            if let Some(arrival) = self.streams[at].arrival {
                let old = self.streams.iter().find(|stream| stream.cell == arrival.from);
                if old.is_some_and(|old| !old.has_passed(arrival.after)) {
                    break;
                }
                if old.is_none() && !self.knows_of_removal {
                    self.write_removal();
                }
                self.streams[at].pass_arrival();
                made_progress = true;
            }

            let Poll::Ready(event) = self.streams[at].poll_event(context) else { break };
            made_progress = true;
            if self.streams[at].arrival.is_some() {
                // The site's old cell may have no stream yet. `poll_next` adds that stream before the next round.
                break;
            }
            if !event.is_empty() {
                self.write(&event);
                self.knows_of_removal = false;
            }
        }

        made_progress
    }

    /// Returns true if a stream is paused at a site's arrival mark, and the site's previous cell has no stream.
    fn lacks_old_cell(&self) -> bool {
        let mut arrivals = self.streams.iter().filter_map(|stream| stream.arrival);
        arrivals.any(|arrival| self.streams.iter().all(|stream| stream.cell != arrival.from))
    }
}

impl Stream for MergedEventStream {
    type Item = Result<Bytes, !>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let merged = self.get_mut();
        if merged.closing.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }

        if merged.keep_alive.poll_tick(context).is_ready() {
            merged.sync_cells();
            merged.write_keep_alive();
        }

        loop {
            if merged.lacks_old_cell() {
                merged.sync_cells();
            }
            let mut made_progress = false;
            for at in 0..merged.streams.len() {
                made_progress |= merged.take_turn(at, context);
            }

            if !merged.chunk.is_empty() {
                return Poll::Ready(Some(Ok(std::mem::take(&mut merged.chunk).into())));
            }
            if !made_progress {
                return Poll::Pending;
            }
        }
    }
}
