//! The stream sent to an observer: the events that it missed, then live ones.
//!
//! **Invariant:** an observer that reads its stream, and comes back with the last id that it read, is sent each event and alarm of a device that
//! was committed, or hears that some are missing. Wherever the live stream has a gap, because the observer was away or too slow, the
//! [kept events](twin_cluster::replay) behind the last one that it has come first.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt::Write as _;
use std::sync::Arc;

use actix_web::HttpResponse;
use actix_web::web::Bytes;
use futures_util::Stream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::time::{Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use twin_cluster::Cluster;
use twin_cluster::event_ring::{Event, EventId, KeptUpTo, Observed, Reset};
use twin_cluster::event_stream::EventStream;
use twin_cluster::observers::Observation;
use twin_cluster::replay::{Replay, ReplayPage, Wants};
use twin_core::event::EventNo;

use super::Rest;
use super::events::{head, write_event};
use super::events_filter::Filter;
use crate::limits::{EVENTS_CHUNK_BYTES, EVENTS_KEEP_ALIVE, EVENTS_PER_CHUNK};

/// The answer to an observer.
pub(super) fn stream(
    rest: &Rest,
    place: OwnedSemaphorePermit,
    observation: Observation,
    filter: Filter,
) -> HttpResponse {
    let mut silence = interval(EVENTS_KEEP_ALIVE);
    silence.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let Observation { reset, heard, begun_at, missed, events } = observation;
    let filter = Arc::new(filter);
    let mut greeting = ": observing\n\n".to_owned();
    let (mut at, mut catching_up) = (begun_at, None);
    if let Some(reset) = reset {
        // The ring gives nothing after number 0: an observer that is cut off before it has the kept events has to read anew again.
        let life = begun_at.kept.map(|kept| kept.life).unwrap_or_default();
        at = EventId { number: 0, kept: Some(KeptUpTo { life, no: heard.unwrap_or_default() }), ..begun_at };
        let replay = rest.cluster.replay(heard, wants(&filter));
        catching_up = Some(CatchingUp { replay, reset: Some(reset), then: begun_at });
    } else if missed.is_empty() {
        // Also who hears nothing for long, or nothing of what it filters, knows where it was.
        write_id(&mut greeting, begun_at);
    }
    let observer = Observer {
        greeting,
        catching_up,
        replayed_up_to: EventNo::default(),
        missed,
        events,
        at,
        filter,
        silence,
        cluster: rest.cluster.clone(),
        closing: rest.closing.clone(),
        _place: place,
    };
    head().streaming(observer.chunks())
}

struct Observer {
    greeting: String,
    /// There are kept events that it lacks; before anything else.
    catching_up: Option<CatchingUp>,
    /// The observer was sent the kept events up to this number; some of them arrive again live.
    replayed_up_to: EventNo,
    /// The events that the observer missed while it was away, if the ring has them all.
    missed: VecDeque<Arc<Observed>>,
    /// Since before the kept events were read, so that nothing lies between the two.
    events: EventStream,
    /// The last event that it passed, sent or filtered out.
    at: EventId,
    filter: Arc<Filter>,
    silence: Interval,
    cluster: Cluster,
    closing: CancellationToken,
    _place: OwnedSemaphorePermit,
}

/// An observer is sent kept events.
struct CatchingUp {
    replay: Replay,
    /// The reason why the observer must read anew, if it has not been told yet.
    reset: Option<Reset>,
    /// The observer's position in the ring once it has caught up.
    then: EventId,
}

impl Observer {
    fn chunks(self) -> impl Stream<Item = Result<Bytes, Infallible>> {
        futures_util::stream::unfold(self, async |mut observer| {
            let chunk = observer.next_chunk().await?;
            Some((Ok(chunk.into()), observer))
        })
    }

    /// Waits for something to say. `None`: the node is stopping, or cannot read what it keeps.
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
            while chunk.len() < EVENTS_CHUNK_BYTES
                && let Some(event) = self.missed.pop_front()
            {
                self.write(&mut chunk, &event).await;
            }
            if !chunk.is_empty() {
                return Some(chunk);
            }
            tokio::select! {
                () = self.closing.cancelled() => return None,
                _ = self.silence.tick() => {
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
            // What else is there goes into the same chunk.
            for _ in 1..EVENTS_PER_CHUNK {
                if chunk.len() >= EVENTS_CHUNK_BYTES || self.catching_up.is_some() {
                    break;
                }
                match self.events.try_recv() {
                    Ok(event) => self.write(&mut chunk, &event).await,
                    Err(TryRecvError::Lagged(missed)) => self.write_lagged(&mut chunk, missed),
                    Err(TryRecvError::Empty | TryRecvError::Closed) => break,
                }
            }
            if !chunk.is_empty() {
                self.silence.reset();
                return Some(chunk);
            }
        }
    }

    async fn write(&mut self, chunk: &mut String, observed: &Arc<Observed>) {
        self.at = at_kept(observed.id, self.replayed_up_to);
        let is_replayed =
            matches!(&observed.event, Event::Twin(event) if event.no.is_some_and(|no| no <= self.replayed_up_to));
        if !is_replayed && self.filter.passes(&observed.event) && self.holds(observed).await {
            write_event(chunk, observed);
        }
    }

    /// Does the observer's condition hold for the event's twin? It is read off this thread, which has other clients.
    async fn holds(&self, observed: &Arc<Observed>) -> bool {
        if !self.filter.has_condition() {
            return true;
        }
        let (filter, observed) = (Arc::clone(&self.filter), Arc::clone(observed));
        let looked = tokio::task::spawn_blocking(move || match &observed.event {
            Event::Twin(event) => filter.concerns(&event.twin, &event.site),
            Event::Gateway(_) => false,
        });
        looked.await.unwrap_or(true)
    }

    /// Tells an observer that it was too slow, and replays the kept events among those that it missed.
    fn write_lagged(&mut self, chunk: &mut String, missed: u64) {
        let _ = write!(chunk, "event: lagged\ndata: {{\"missed\":{missed}}}\n\n");
        let heard = self.at.kept.map(|kept| kept.no);
        let replay = self.cluster.replay(heard, wants(&self.filter));
        self.catching_up = Some(CatchingUp { replay, reset: None, then: self.at });
    }

    fn write_page(&mut self, chunk: &mut String, mut catching_up: CatchingUp, page: ReplayPage) {
        let up_to = catching_up.replay.up_to();
        if page.events.is_empty() && !page.more {
            self.at = at_kept(catching_up.then, up_to);
        }
        match catching_up.reset.take() {
            Some(reset) => write_reset(chunk, self.at, reset, !page.lacks_some),
            // They were deleted while it was sent those before them.
            None if page.lacks_some => write_reset(chunk, self.at, Reset::TooOld, false),
            None => {}
        }
        for event in page.events {
            self.at = at_kept(self.at, event.no.unwrap_or_default());
            write_event(chunk, &Observed { id: self.at, event: Event::Twin(event) });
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

/// The predicate that selects the kept events that an observer wants.
fn wants(filter: &Arc<Filter>) -> Wants {
    let filter = Arc::clone(filter);
    Arc::new(move |twin, site| filter.passes_what_happened_to(twin, site))
}

/// The id of the same position in the ring, for an observer that has at least the kept events up to `no`.
fn at_kept(id: EventId, no: EventNo) -> EventId {
    let kept = id.kept.unwrap_or_default();
    EventId { kept: Some(KeptUpTo { no: kept.no.max(no), ..kept }), ..id }
}

/// An id by itself: no event, but where a stream that ends here is to be taken up.
fn write_id(chunk: &mut String, id: EventId) {
    let _ = write!(chunk, "id: {id}\n\n");
}

fn write_reset(chunk: &mut String, id: EventId, reset: Reset, events_follow: bool) {
    let reason = reset.code();
    let _ =
        write!(chunk, "id: {id}\nevent: reset\ndata: {{\"reason\":\"{reason}\",\"eventsFollow\":{events_follow}}}\n\n");
}
