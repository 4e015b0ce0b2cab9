//! The event stream sent to an observer: first the events that it missed, then live events.
//!
//! Events come from two sources. The *ring* is the leader's in-memory buffer of recent events of all kinds. The [*kept
//! events*](twin_cluster::replay) are the devices' events and alarms, which are stored durably.
//!
//! **Invariant:** an observer that reads its stream, and reconnects with the last id that it read, receives every
//! committed event and alarm of a device, or is told that events are missing. If the live stream has a gap because the
//! observer was disconnected or too slow, the kept events are first replayed from the last event that the observer
//! received.
//!
//! **Invariant:** a stream filtered by site contains no event of a deleted site that had the same id. Kept events carry
//! their site's incarnation. Events in the ring do not, so such a stream is not resumed from the ring if one of its
//! sites has left the cell in the meantime.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::sync::Arc;

use actix_web::web::Bytes;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::Stream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_cluster::CellHandle;
use twin_cluster::event_ring::{EventId, EventWithId, ObserverEvent, StoredEventCursor, StreamResetReason};
use twin_cluster::event_stream::EventStream;
use twin_cluster::observers::EventSubscription;
use twin_cluster::replay::{EventPredicate, EventReplay, ReplayPage};
use twin_core::event::EventNo;
use twin_core::refusal::Refusal;

use super::cluster_access::ClusterAccess;
use crate::RestState;
use crate::handlers::twins::events::{head, is_part, write_event};
use crate::handlers::twins::events_filter::EventFilter;
use crate::limits::{EVENTS_CHUNK_BYTES, EVENTS_FILTERED_PAUSE, EVENTS_KEEP_ALIVE, EVENTS_PER_CHUNK};
use crate::routing::forward::another_leads;

/// A subscription to a cell's events. It is read only through [`Self::stream`], which applies the filter.
pub(crate) struct FilteredSubscription {
    observation: EventSubscription,
    filter: EventFilter,
}

impl ClusterAccess {
    /// Subscribes to the events of the caller's sites that pass `filter`, starting now or after the event id `after`.
    pub(crate) async fn observe(
        &self,
        mut filter: EventFilter,
        after: Option<Result<EventId, StreamResetReason>>,
    ) -> Result<FilteredSubscription, Refusal> {
        filter.site = self.limit(filter.site)?;
        filter.group = self.group().cloned();
        let sites = filter.site.clone().map(|site| vec![site]).or_else(|| self.reach().sites()).unwrap_or_default();
        let incarnations =
            sites.into_iter().map(|site| self.cell.site_incarnation(&site).map(|incarnation| (site, incarnation)));
        filter.site_incarnations = Arc::new(incarnations.collect::<Result<_, _>>()?);
        Ok(FilteredSubscription { observation: self.cell.observe_with(&filter.reports(), after).await, filter })
    }
}

impl FilteredSubscription {
    /// Builds the streaming response for the observer.
    pub(crate) fn stream(self, rest: &RestState, request: &HttpRequest, place: OwnedSemaphorePermit) -> HttpResponse {
        let Self { observation, filter } = self;
        let mut silence = interval(EVENTS_KEEP_ALIVE);
        silence.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let EventSubscription { mut reset, heard, begun_at, mut missed, events } = observation;
        let is_part = is_part(request);

        // Do not resume from the ring if a site that the stream follows was deleted meanwhile. The same applies if the
        // site moved to another cell, where it may have been deleted and recreated, unless the observer is a node that
        // merges all cells' streams and so follows the move.
        let ends_site = |observed: &Arc<EventWithId>| match &observed.event {
            ObserverEvent::Departure { site, is_deleted } => {
                filter.site_incarnations.contains_key(site) && (*is_deleted || !is_part)
            }
            _ => false,
        };
        if missed.iter().any(ends_site) {
            reset = Some(StreamResetReason::TooOld);
            missed.clear();
        }

        let missed_up_to = if missed.is_empty() { 0 } else { begun_at.number };
        missed.truncate(EVENTS_PER_CHUNK);
        missed.shrink_to_fit();

        let filter = Arc::new(filter);
        let mut greeting = ": observing\n\n".to_owned();
        let mut at = begun_at;
        let mut catching_up = None;
        if let Some(reset) = reset {
            // Use ring sequence number 0, from which no stream can resume. An observer that disconnects before the
            // replay ends then gets another `reset`.
            let life = begun_at.kept.map_or_default(|kept| kept.life);
            at = EventId {
                number: 0,
                kept: Some(StoredEventCursor { life, no: heard.unwrap_or_default() }),
                ..begun_at
            };
            let replay = replay_after(&rest.cluster.cell, heard, &filter);
            catching_up = Some(ReplayState { replay, reset: Some(reset), then: begun_at });
        } else if missed.is_empty() {
            // Send an id at once, so that an observer can resume even if no event reaches it for a long time.
            write_id(&mut greeting, begun_at);
        }

        let observer = EventObserver {
            greeting,
            catching_up,
            replayed_up_to: EventNo::default(),
            missed,
            missed_up_to,
            events,
            at,
            filter,
            silence,
            is_part,
            is_of_only_cell: rest.cell.is_none(),
            cluster: rest.cluster.cell.clone(),
            closing: rest.closing.clone(),
            _place: place,
        };
        head().streaming(observer.chunks())
    }
}

struct EventObserver {
    greeting: String,
    /// The running replay of kept events that the observer has not received. These are sent before any other event.
    catching_up: Option<ReplayState>,
    /// The highest number among the kept events that the replay has covered. The live stream may repeat events up to
    /// this number.
    replayed_up_to: EventNo,
    /// The next few events that the observer missed while disconnected. The remaining missed events stay in the ring,
    /// so that a slow observer does not hold them in memory.
    missed: VecDeque<Arc<EventWithId>>,
    /// The ring sequence number of the last event that the observer missed; 0 once it has caught up.
    missed_up_to: u64,
    /// Live events. The subscription began before the kept events were read, so that there is no gap between replayed
    /// and live events.
    events: EventStream,
    /// The id of the last event that was sent or filtered out.
    at: EventId,
    filter: Arc<EventFilter>,
    silence: Interval,
    /// Whether the observer is a node that merges all cells' streams. Such an observer receives an arrival marker for
    /// each site that moves into this cell.
    is_part: bool,
    /// Whether the cluster had only one cell when the stream began.
    is_of_only_cell: bool,
    cluster: CellHandle,
    closing: CancellationToken,
    _place: OwnedSemaphorePermit,
}

/// The state of a replay of kept events to an observer.
struct ReplayState {
    replay: EventReplay,
    /// The reason for a `reset` that has not been sent yet.
    reset: Option<StreamResetReason>,
    /// The observer's position in the ring once it has caught up.
    then: EventId,
}

impl EventObserver {
    fn chunks(self) -> impl Stream<Item = Result<Bytes, !>> {
        futures_util::stream::unfold(self, async |mut observer| {
            let chunk = observer.next_chunk().await?;
            Some((Ok(chunk.into()), observer))
        })
    }

    /// Waits for the next chunk. Returns `None` to end the stream: the node is stopping, cannot read its kept events,
    /// or no longer serves this observer.
    async fn next_chunk(&mut self) -> Option<String> {
        let mut chunk = std::mem::take(&mut self.greeting);
        while let Some(mut catching_up) = self.catching_up.take() {
            let page = tokio::select! {
                () = self.closing.cancelled() => return None,
                page = catching_up.replay.next_page() => page.ok()?,
            };
            self.write_page(&mut chunk, catching_up, page);
            if !chunk.is_empty() {
                break;
            }
        }

        if !chunk.is_empty() {
            self.silence.reset();
            return Some(chunk);
        }

        loop {
            if self.is_of_only_cell && self.cluster.registry().has_further_cells() {
                // The cluster now has several cells. End the stream, so that the observer reconnects with its id and
                // gets the events of all cells.
                return None;
            }

            while chunk.len() < EVENTS_CHUNK_BYTES
                && let Some(event) = self.next_missed(&mut chunk)
            {
                self.write(&mut chunk, &event).await;
            }
            if !chunk.is_empty() {
                return Some(chunk);
            }

            tokio::select! {
                () = self.closing.cancelled() => return None,
                _ = self.silence.tick() => {
                    // Losing leadership ends existing subscriptions, but not a subscription that began just afterwards.
                    // So check the leadership here too.
                    if another_leads(&self.cluster) {
                        return None;
                    }
                    chunk.push_str(": still here\n");
                    write_id(&mut chunk, self.at);
                    return Some(chunk);
                }
                received = self.events.recv() => match received {
                    Ok(event) => self.write(&mut chunk, &event).await,
                    Err(RecvError::Lagged(missed)) => self.write_lagged(&mut chunk, missed),
                    Err(RecvError::Closed) => return None,
                },
            }

            // Add further available events to the same chunk.
            let mut is_drained = false;
            for _ in 1..EVENTS_PER_CHUNK {
                if chunk.len() >= EVENTS_CHUNK_BYTES || self.catching_up.is_some() {
                    break;
                }
                match self.events.try_recv() {
                    Ok(event) => self.write(&mut chunk, &event).await,
                    Err(TryRecvError::Lagged(missed)) => self.write_lagged(&mut chunk, missed),
                    Err(TryRecvError::Empty | TryRecvError::Closed) => {
                        is_drained = true;
                        break;
                    }
                }
            }

            if !chunk.is_empty() {
                self.silence.reset();
                return Some(chunk);
            }
            if is_drained {
                // Pause briefly, so that this task is not woken for every committed event that the filter drops.
                sleep_until(Instant::now() + EVENTS_FILTERED_PAUSE).await;
            }
        }
    }

    /// Returns the next event that the observer missed while disconnected. If that event has since been evicted from
    /// the ring, writes a `lagged` event to `chunk` instead.
    fn next_missed(&mut self, chunk: &mut String) -> Option<Arc<EventWithId>> {
        if self.missed.is_empty() && self.missed_up_to > 0 {
            let left = self.missed_up_to.saturating_sub(self.at.number);
            match self.cluster.events_after(self.at, EVENTS_PER_CHUNK.min(left as usize)) {
                Ok(events) => self.missed = events.into(),
                Err(_) if left > 0 => self.write_lagged(chunk, left),
                Err(_) => {}
            }
            if self.missed.is_empty() {
                self.missed_up_to = 0;
            }
        }
        self.missed.pop_front()
    }

    async fn write(&mut self, chunk: &mut String, observed: &Arc<EventWithId>) {
        self.at = at_kept(observed.id, self.replayed_up_to);
        let is_replayed = observed.event.kept_no().is_some_and(|no| no <= self.replayed_up_to);
        if !is_replayed && self.filter.passes(&observed.event) && self.holds(observed).await {
            self.write_passed(chunk, observed);
        }
    }

    /// Writes an event that has passed the filter. A site's arrival from another cell implies a gap in the stream,
    /// since the site's earlier events are in the old cell. A node that merges all cells' streams fills the gap; any
    /// other observer gets a `reset`.
    fn write_passed(&self, chunk: &mut String, observed: &EventWithId) {
        if !self.is_part && matches!(observed.event, ObserverEvent::Arrival(_)) {
            write_reset(chunk, observed.id, StreamResetReason::Unknown, false);
        } else {
            write_event(chunk, observed);
        }
    }

    /// Whether the observer's condition holds for the event's twin. The twin is read on a blocking thread, since this
    /// thread serves other clients too.
    async fn holds(&self, observed: &Arc<EventWithId>) -> bool {
        if !self.filter.has_condition() {
            return true;
        }
        let filter = Arc::clone(&self.filter);
        let observed = Arc::clone(observed);
        let checked = tokio::task::spawn_blocking(move || match &observed.event {
            ObserverEvent::Twin(event) => filter.concerns(&event.twin, &event.site),
            ObserverEvent::Gateway(_) | ObserverEvent::Departure { .. } | ObserverEvent::MoreReports => false,
            ObserverEvent::Arrival(_) => true,
        });
        checked.await.unwrap_or(true)
    }

    /// Sends `lagged` to an observer that was too slow, and starts a replay of the kept events that it missed.
    fn write_lagged(&mut self, chunk: &mut String, missed: u64) {
        let _ = write!(chunk, "event: lagged\ndata: {{\"missed\":{missed}}}\n\n");
        let heard = self.at.kept.map(|kept| kept.no);
        let replay = replay_after(&self.cluster, heard, &self.filter);
        self.catching_up = Some(ReplayState { replay, reset: None, then: self.at });
    }

    fn write_page(&mut self, chunk: &mut String, mut catching_up: ReplayState, page: ReplayPage) {
        let up_to = catching_up.replay.up_to();
        if page.events.is_empty() && !page.more {
            self.at = at_kept(catching_up.then, up_to);
        }
        match catching_up.reset.take() {
            Some(reset) => write_reset(chunk, self.at, reset, !page.lacks_some),
            // Some kept events were deleted while the earlier ones were being replayed.
            None if page.lacks_some => write_reset(chunk, self.at, StreamResetReason::TooOld, false),
            None => {}
        }

        let arrival = page.arrival.map(ObserverEvent::Arrival).filter(|arrival| self.filter.passes(arrival));
        let has_arrival = arrival.is_some();
        for event in page.events.into_iter().map(ObserverEvent::Twin).chain(arrival) {
            self.at = at_kept(self.at, event.kept_no().unwrap_or_default());
            self.write_passed(chunk, &EventWithId { id: self.at, event });
        }
        if has_arrival && self.is_part {
            // The merged stream sends the site's events from its old cell before this arrival marker, and therefore
            // after the first `reset`. Changes to the site's twins in this cell are not replayed, so report that gap
            // with a second `reset`.
            write_reset(chunk, self.at, StreamResetReason::TooOld, true);
        }

        if page.more {
            self.at = at_kept(self.at, up_to);
            self.catching_up = Some(catching_up);
            return;
        }

        self.replayed_up_to = up_to;
        let then = at_kept(catching_up.then, up_to);
        if self.at != then {
            self.at = then;
            write_id(chunk, then);
        }
    }
}

/// Starts a replay of the kept events that follow event number `heard` and pass `filter`.
fn replay_after(cell: &CellHandle, heard: Option<EventNo>, filter: &Arc<EventFilter>) -> EventReplay {
    let wanted = Arc::clone(filter);
    let wants: EventPredicate = Arc::new(move |twin, site| wanted.passes_events_and_alarms_of(twin, site));
    cell.replay(heard, wants).of_site_incarnations(filter.site_incarnations.clone())
}

/// Returns `id` with its position among the kept events advanced to at least `no`. The position in the ring is
/// unchanged.
fn at_kept(id: EventId, no: EventNo) -> EventId {
    let kept = id.kept.unwrap_or_default();
    EventId { kept: Some(StoredEventCursor { no: kept.no.max(no), ..kept }), ..id }
}

/// Writes an id without an event: the position from which the observer can resume.
fn write_id(chunk: &mut String, id: EventId) {
    let _ = write!(chunk, "id: {id}\n\n");
}

fn write_reset(chunk: &mut String, id: EventId, reset: StreamResetReason, events_follow: bool) {
    let _ = write!(chunk, "id: {id}\n{}", reset_event(reset, events_follow));
}

/// Returns the lines of a `reset` event, except its leading `id:` line.
pub(crate) fn reset_event(reset: StreamResetReason, events_follow: bool) -> String {
    format!("event: reset\ndata: {{\"reason\":\"{}\",\"eventsFollow\":{events_follow}}}\n\n", reset.code())
}
