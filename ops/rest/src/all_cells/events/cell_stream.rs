//! The event stream of a single cell, for an observer of all cells. If the stream ends, for example because the serving
//! node loses leadership, it is resumed at the cell's next leader.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use actix_web::HttpRequest;
use bytes::BytesMut;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, sleep_until};
use twin_cluster::event_ring::EventId;
use twin_core::numbers::CellId;

use super::EVENTS;
use crate::RestState;
use crate::handlers::twins::events::ARRIVAL;
use crate::limits::EVENTS_REJOIN_INTERVAL;
use crate::request::problem::HttpProblem;
use crate::routing::forward::{
    CellFailure, CellRequest, ForwardedResponseBody, PART_HEADER, ask_cell_once, unavailable,
};

/// The client's request, which is forwarded to each cell.
pub(super) struct EventStreamRequest {
    pub(super) rest: RestState,
    pub(super) request: HttpRequest,
}

impl EventStreamRequest {
    /// Builds the request to a cell, with the client's path and filters. `form` is the value of `PART_HEADER`.
    pub(super) fn asked(&self, form: &str, position: Option<&str>) -> CellRequest {
        let target = format!("{}?{}", self.request.path(), self.request.query_string());
        let mut headers = vec![(PART_HEADER, form.to_owned())];
        headers.extend(position.map(|position| ("last-event-id", position.to_owned())));
        CellRequest { target, body: None, headers, is_stale: false, is_download: false }
    }

    /// Makes one attempt to subscribe to a cell's events, starting after `position`, or with new events if it is
    /// `None`.
    pub(super) async fn connect(
        &self,
        cell: CellId,
        position: Option<&str>,
    ) -> Result<ForwardedResponseBody, CellFailure> {
        let answer = ask_cell_once(&self.rest, &self.request, cell, &self.asked(EVENTS, position)).await?;
        Ok(answer.body)
    }
}

enum CellStreamState {
    Open(ForwardedResponseBody),
    Connecting(LocalBoxFuture<'static, ForwardedResponseBody>),
}

impl CellStreamState {
    /// Retries until the cell responds. If the client's token becomes invalid, the authentication guard ends the whole
    /// merged stream.
    fn connecting(source: &Rc<EventStreamRequest>, cell: CellId, position: String) -> Self {
        let source = Rc::clone(source);
        Self::Connecting(Box::pin(async move {
            loop {
                sleep_until(Instant::now() + EVENTS_REJOIN_INTERVAL).await;
                if let Ok(body) = source.connect(cell, Some(&position)).await {
                    return body;
                }
            }
        }))
    }
}

/// One server-sent event block of a cell's stream: the lines up to an empty line.
struct SseBlock {
    id: Option<String>,
    /// The `event` and `data` lines, with the closing empty line. Empty if the block has no event.
    event: String,
}

impl SseBlock {
    /// Removes and returns the first block in `unread`, if it is complete.
    fn take(unread: &mut BytesMut) -> Option<Self> {
        let block = unread.split_to(memchr::memmem::find(unread, b"\n\n")? + 2);
        let block = String::from_utf8_lossy(&block);
        let text = block.strip_prefix(':').and_then(|text| text.split_once('\n')).map_or(&*block, |(_, text)| text);
        let id = text.strip_prefix("id: ").and_then(|text| text.split_once('\n'));
        let event = id.map_or(text, |(_, event)| event).trim_start();
        Some(Self { id: id.map(|(id, _)| id.to_owned()), event: event.to_owned() })
    }
}

/// A marker in a cell's event stream, indicating that a site has moved in from another cell.
#[derive(Clone, Copy, Debug)]
pub(super) struct SiteArrivalMark {
    /// The event id of the mark itself.
    id: EventId,
    pub(super) from: CellId,
    /// The event id in the cell `from` at which the site's events end.
    pub(super) after: EventId,
}

impl SiteArrivalMark {
    fn read(block: &SseBlock) -> Option<Self> {
        let (from, after) = block.event.strip_prefix(ARRIVAL)?.trim_end().split_once(' ')?;
        let id = block.id.as_ref()?.parse().ok()?;
        let from = CellId::new(from.parse().ok()?);
        Some(Self { id, from, after: after.parse().ok()? })
    }
}

/// The events of one cell.
pub(super) struct CellEventStream {
    source: Rc<EventStreamRequest>,
    pub(super) cell: CellId,
    /// The cell-local event id of the last consumed block.
    pub(super) position: String,
    /// Whether `position` was received from the cell rather than supplied by the client, and so belongs to the
    /// cluster's current incarnation.
    is_current: bool,
    /// The arrival mark at which the stream is paused. `position` stays before the mark, so that a resumed stream
    /// encounters the mark again.
    pub(super) arrival: Option<SiteArrivalMark>,
    link: CellStreamState,
    unread: BytesMut,
}

impl CellEventStream {
    /// Creates a stream that continues after `position`. If `body` is `None`, the stream opens its own connection.
    pub(super) fn resumed(
        source: &Rc<EventStreamRequest>,
        cell: CellId,
        position: String,
        body: Option<ForwardedResponseBody>,
    ) -> Self {
        let link =
            body.map_or_else(|| CellStreamState::connecting(source, cell, position.clone()), CellStreamState::Open);
        let source = Rc::clone(source);
        let unread = BytesMut::new();
        Self { source, cell, position, is_current: false, arrival: None, link, unread }
    }

    /// Creates a stream from a response that was requested without a position, by reading the id that the cell sends
    /// first.
    ///
    /// # Errors
    /// 503: the response ended before that id.
    pub(super) async fn begun(
        source: &Rc<EventStreamRequest>,
        cell: CellId,
        mut body: ForwardedResponseBody,
    ) -> Result<Self, HttpProblem> {
        let mut unread = BytesMut::new();
        loop {
            while let Some(block) = SseBlock::take(&mut unread) {
                if let Some(position) = block.id {
                    return Ok(Self { unread, is_current: true, ..Self::resumed(source, cell, position, Some(body)) });
                }
            }
            let Some(Ok(chunk)) = body.next().await else {
                return Err(unavailable(&source.rest, cell, "the connection to the cell's leader was lost"));
            };
            unread.extend_from_slice(&chunk);
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        matches!(self.link, CellStreamState::Open(_))
    }

    /// Consumes the next block, and returns its event lines, which may be empty. If the block is an arrival mark, sets
    /// `arrival`; the caller must then call [`Self::pass_arrival`] before polling again.
    pub(super) fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<String> {
        loop {
            if let Some(block) = SseBlock::take(&mut self.unread) {
                self.arrival = SiteArrivalMark::read(&block);
                if self.arrival.is_some() {
                    return Poll::Ready(String::new());
                }
                if let Some(id) = block.id {
                    (self.position, self.is_current) = (id, true);
                }
                return Poll::Ready(block.event);
            }

            match &mut self.link {
                CellStreamState::Connecting(body) => {
                    self.link = CellStreamState::Open(ready!(body.poll_unpin(context)));
                }
                CellStreamState::Open(body) => {
                    if let Some(Ok(chunk)) = ready!(body.poll_next_unpin(context)) {
                        self.unread.extend_from_slice(&chunk);
                    } else {
                        *self = Self::resumed(&self.source, self.cell, self.position.clone(), None);
                    }
                }
            }
        }
    }

    /// Continues after the arrival mark at which the stream is paused.
    pub(super) fn pass_arrival(&mut self) {
        if let Some(arrival) = self.arrival.take() {
            (self.position, self.is_current) = (arrival.id.to_string(), true);
        }
    }

    /// Returns true if this stream has advanced past `id`, meaning that it will deliver no more events at or before
    /// `id`.
    pub(super) fn has_passed(&self, id: EventId) -> bool {
        let kept = id.kept.unwrap_or_default();
        // A cell sends its durably stored events (`kept`) before the events in its in-memory ring, so a stream that is
        // paused at a later arrival mark counts as past `id`. Without this rule, two streams would deadlock after a
        // site moved away and back.
        let paused_at = self.arrival.and_then(|arrival| arrival.id.kept);
        if paused_at.is_some_and(|mark| mark.life == kept.life && mark.no > kept.no) {
            return true;
        }
        let Ok(EventId { start, number, kept: Some(had) }) = self.position.parse() else { return false };
        if had.life != kept.life {
            // The cluster was restored, so the positions cannot be compared. Once the cell has responded, its `reset`
            // has told the observer that events are missing.
            return self.is_current;
        }
        had.no >= kept.no && (start != id.start || number >= id.number)
    }
}
