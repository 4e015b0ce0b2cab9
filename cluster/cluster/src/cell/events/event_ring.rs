//! A ring buffer of the latest committed events, from which a reconnecting observer gets the events that it missed.
//!
//! **Invariant:** the ring returns either all events after an id or a [`StreamResetReason`], never a silent gap. After
//! a period without observers, in which no events were recorded, the ring skips a sequence number. So an observer
//! cannot resume from an event id issued before that period.

use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use twin_core::event::{EventNo, TwinEvent, TwinEventKind};
use twin_core::ids::{GatewayId, SiteId};
use twin_core::numbers::WallTime;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_transports::link::LinkRoute;

use super::arrival::SiteArrival;
use crate::limits::{EVENT_RING_BYTES_MAX, EVENT_RING_EVENTS_MAX};

/// Identifies an event within one run of a node. As text: `5f3a...-1207-90c4...-3-88`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventId {
    /// Identifies the ring. Random at each start of the node, and changed whenever the ring restarts.
    pub start: u64,
    /// The event's sequence number in the ring. A number is skipped where events went unrecorded.
    pub number: u64,
    /// The position of the newest stored event at or before this event. `None` if the id has only two parts.
    pub kept: Option<StoredEventCursor>,
}

/// An observer's position in the stored events: the observer has received every stored event up to `no`. Valid on every
/// node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredEventCursor {
    /// Identifies the cluster and the cell that issued the cursor. Derived from the first half of the cluster's random
    /// id.
    pub life: u64,
    /// The number of the last stored event that the observer has received.
    pub no: EventNo,
}

impl EventId {
    /// The position before a cell's first event, for an observer of all cells that subscribed before the cell was
    /// created.
    pub const BEGINNING: Self = Self { start: 0, number: 0, kept: None };
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.start, self.number)?;
        let Some(StoredEventCursor { life, no }) = self.kept else { return Ok(()) };
        write!(f, "-{life:016x}-{}-{}", no.term, no.n)
    }
}

impl FromStr for EventId {
    type Err = StreamResetReason;

    fn from_str(text: &str) -> Result<Self, StreamResetReason> {
        let mut parts = text.splitn(5, '-');
        let start = random(parts.next())?;
        let number = count(parts.next())?;
        let kept = match parts.next() {
            None => None,
            life => {
                let life = random(life)?;
                let term = count(parts.next())?;
                let n = count(parts.next())?;
                Some(StoredEventCursor { life, no: EventNo { term, n } })
            }
        };
        Ok(Self { start, number, kept })
    }
}

/// Parses exactly 16 hexadecimal digits.
fn random(text: Option<&str>) -> Result<u64, StreamResetReason> {
    let text = text.filter(|text| text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit()));
    text.and_then(|text| u64::from_str_radix(text, 16).ok()).ok_or(StreamResetReason::Unknown)
}

fn count(text: Option<&str>) -> Result<u64, StreamResetReason> {
    let text = text.filter(|text| text.bytes().all(|digit| digit.is_ascii_digit()));
    text.and_then(|text| text.parse().ok()).ok_or(StreamResetReason::Unknown)
}

/// The reason why an observer cannot resume its event stream, and must reread the current state instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StreamResetReason {
    /// The id is malformed, or was not issued by this node.
    #[error("the event id was not issued by this node")]
    Unknown,
    /// The id was issued before the node restarted or the cell's leadership changed.
    #[error("the node has restarted since the event id was issued")]
    Restarted,
    /// The ring no longer has the events after the id.
    #[error("the events after this event id are no longer retained")]
    TooOld,
}

impl StreamResetReason {
    /// A stable, machine-readable name.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Restarted => "restarted",
            Self::TooOld => "too-old",
        }
    }
}

/// A gateway connected, disconnected, or changed its route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayChange {
    /// The gateway whose session changed.
    pub gateway: GatewayId,
    /// The time of the change, by this node's clock.
    pub at: WallTime,
    /// The route of the gateway's session; `None` if the session has ended.
    pub way: Option<LinkRoute>,
}

/// An event that observers receive.
#[derive(Clone, Debug, PartialEq)]
pub enum ObserverEvent {
    /// An event about a twin, after its commit.
    Twin(TwinEvent),
    /// A change of a gateway's session on this node.
    Gateway(GatewayChange),
    /// A site has moved in from another cell. Nodes that merge the streams of all cells use this marker; a client that
    /// observes one cell gets a reset instead.
    Arrival(SiteArrival),
    /// A site has left this cell. Observers of a later site with the same id must not receive the events before this
    /// marker. The marker is not sent to clients.
    Departure {
        /// The site.
        site: SiteId,
        /// Whether the site was deleted rather than moved.
        is_deleted: bool,
    },
    /// Marks the point at which report events were enabled for additional twins. An observer of those twins' reports
    /// cannot resume from an earlier event id. Not sent to clients.
    MoreReports,
}

impl ObserverEvent {
    /// The event's number among the stored events; `None` if it is not stored.
    pub fn kept_no(&self) -> Option<EventNo> {
        match self {
            Self::Twin(event) => event.no,
            Self::Gateway(_) | Self::Departure { .. } | Self::MoreReports => None,
            Self::Arrival(arrival) => Some(arrival.no),
        }
    }
}

/// An event with its id.
#[derive(Clone, Debug, PartialEq)]
pub struct EventWithId {
    /// The event's id.
    pub id: EventId,
    /// The event itself.
    pub event: ObserverEvent,
}

/// A ring buffer of the latest events. The owner is responsible for locking and timeouts.
#[derive(Debug)]
pub(crate) struct EventRing {
    start: u64,
    /// The position of the last stored event, whether or not that event is in the ring.
    kept_up_to: StoredEventCursor,
    /// The events in the ring, each with its approximate size in bytes.
    kept: VecDeque<(Arc<EventWithId>, usize)>,
    bytes: usize,
    /// The last number that was assigned or skipped.
    last: u64,
    events_max: usize,
    bytes_max: usize,
}

impl EventRing {
    /// Creates an empty ring whose event ids carry `start`.
    pub(crate) fn new(start: u64) -> Self {
        Self::bounded(start, EVENT_RING_EVENTS_MAX, EVENT_RING_BYTES_MAX)
    }

    fn bounded(start: u64, events_max: usize, bytes_max: usize) -> Self {
        let kept_up_to = StoredEventCursor::default();
        Self { start, kept_up_to, kept: VecDeque::new(), bytes: 0, last: 0, events_max, bytes_max }
    }

    /// Empties the ring as if the node had restarted, so that no observer can resume from an earlier event id.
    pub(crate) fn restart(&mut self) {
        let start = self.start.wrapping_add(1);
        let kept_up_to = self.kept_up_to;
        *self = Self { kept_up_to, ..Self::bounded(start, self.events_max, self.bytes_max) };
        self.begin();
    }

    /// Sets the identifier of the cluster and cell that new event ids carry.
    pub(crate) fn live(&mut self, life: u64) {
        self.kept_up_to.life = life;
    }

    /// Advances the ring's cursor in the stored events to `no`: all stored events up to `no` precede any event pushed
    /// later.
    pub(crate) fn pass(&mut self, no: EventNo) {
        self.kept_up_to.no = no;
    }

    /// Starts recording after a gap. Skips a sequence number, so that no observer can resume from an earlier event id.
    pub(crate) fn begin(&mut self) {
        self.forget();
        self.last += 1;
    }

    /// Drops all events and frees their memory.
    pub(crate) fn forget(&mut self) {
        self.kept = VecDeque::new();
        self.bytes = 0;
    }

    /// Adds an event, and evicts the oldest events until the ring is within its limits.
    pub(crate) fn push(&mut self, event: ObserverEvent) -> Arc<EventWithId> {
        self.last += 1;
        if let Some(no) = event.kept_no() {
            self.pass(no);
        }
        let bytes = weight_bytes(&event);
        let observed = Arc::new(EventWithId { id: self.newest(), event });
        self.kept.push_back((Arc::clone(&observed), bytes));
        self.bytes += bytes;
        while self.kept.len() > self.events_max || self.bytes > self.bytes_max {
            let Some((_, bytes)) = self.kept.pop_front() else { break };
            self.bytes -= bytes;
        }
        observed
    }

    /// The id of the newest event. An observer at this id is up to date.
    pub(crate) fn newest(&self) -> EventId {
        EventId { start: self.start, number: self.last, kept: Some(self.kept_up_to) }
    }

    /// Returns all events after the given one.
    pub(crate) fn after(&self, id: EventId) -> Result<Vec<Arc<EventWithId>>, StreamResetReason> {
        self.first_after(id, usize::MAX)
    }

    /// Returns up to `count` events after `id`.
    pub(crate) fn first_after(&self, id: EventId, count: usize) -> Result<Vec<Arc<EventWithId>>, StreamResetReason> {
        if id.start != self.start {
            return Err(StreamResetReason::Restarted);
        }
        let missed = self.last.checked_sub(id.number).ok_or(StreamResetReason::Unknown)?;
        let from = (self.kept.len() as u64).checked_sub(missed).ok_or(StreamResetReason::TooOld)?;
        Ok(self.kept.range(from as usize..).take(count).map(|(observed, _)| Arc::clone(observed)).collect())
    }
}

/// Approximate bytes that an event takes in memory.
fn weight_bytes(event: &ObserverEvent) -> usize {
    const HEAD_BYTES: usize = 256;
    let ObserverEvent::Twin(event) = event else { return HEAD_BYTES };
    let path_bytes = |path: &Path| path.keys().iter().map(|key| key.len() + 16).sum::<usize>();
    let op_bytes = |op: &Op| {
        let value = match op {
            Op::Set { value, .. } | Op::Replace { value, .. } => value.heap_bytes(),
            Op::Remove { .. } => 0,
        };
        64 + path_bytes(op.path()) + value
    };
    HEAD_BYTES
        + match &event.kind {
            TwinEventKind::Reported { ops, .. } => ops.size_bytes() + ops.paths().map(path_bytes).sum::<usize>(),
            TwinEventKind::Desired { ops, .. } | TwinEventKind::Tags { ops, .. } => ops.iter().map(op_bytes).sum(),
            TwinEventKind::Rejected { path, reason, .. } => path_bytes(path) + reason.len(),
            TwinEventKind::Alarm { alarm } => {
                let alarm = &alarm.alarm;
                alarm.name.len() + alarm.payload.heap_bytes()
            }
            TwinEventKind::Event { name, payload } => name.len() + payload.heap_bytes(),
            _ => 0,
        }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use twin_core::ids::{SiteId, TwinId};
    use twin_core::numbers::Incarnation;

    use super::*;

    fn event(payload_bytes: usize) -> ObserverEvent {
        let payload = "x".repeat(payload_bytes).as_str().into();
        ObserverEvent::Twin(TwinEvent {
            twin: TwinId::new("label").unwrap(),
            site: SiteId::default_site(),
            incarnation: Incarnation::new(1),
            at: WallTime::new(1),
            kind: TwinEventKind::Event { name: "button".into(), payload },
            no: None,
        })
    }

    fn numbers(after: Result<Vec<Arc<EventWithId>>, StreamResetReason>) -> Result<Vec<u64>, StreamResetReason> {
        after.map(|events| events.iter().map(|observed| observed.id.number).collect())
    }

    #[test]
    fn event_id_round_trips_as_text_and_malformed_text_is_unknown() {
        let of = |number| {
            let no = EventNo { term: number, n: number };
            [None, Some(StoredEventCursor { life: number, no })].map(|kept| EventId { start: number, number, kept })
        };
        for id in [of(0), of(u64::MAX)].concat() {
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        assert_eq!(of(26)[0].to_string(), "000000000000001a-26");
        for text in [
            "",
            "7",
            "-",
            "0-0",
            "000000000000000g-1",
            "0000000000000000-",
            "0000000000000000-+1",
            "0000000000000000-1a",
            "0000000000000000-1-",
            "0000000000000000-1-0000000000000000",
            "0000000000000000-1-0000000000000000-1",
            "0000000000000000-1-0000000000000000-1-",
            "0000000000000000-1-0000000000000000-1-1-1",
        ] {
            assert_eq!(text.parse::<EventId>(), Err(StreamResetReason::Unknown), "{text}");
        }
    }

    #[test]
    fn ring_is_bounded_by_bytes_and_by_count() {
        let mut ring = EventRing::bounded(7, 100, 100_000);
        ring.begin();
        for _ in 0..110 {
            ring.push(event(0));
        }
        assert_eq!(ring.kept.len(), 100);
        for _ in 0..200 {
            ring.push(event(3_000));
        }
        assert!(ring.bytes <= 100_000 && (10..=30).contains(&ring.kept.len()), "{ring:?}");
        ring.forget();
        assert_eq!((ring.bytes, ring.kept.capacity()), (0, 0));
    }

    proptest! {
        /// Compares the ring with a model: the list of all events since the last gap.
        #[test]
        fn resuming_returns_all_later_events_or_a_reset(acts in prop::collection::vec(0u8..20, 0..200), asked in 0u64..250) {
            let mut ring = EventRing::bounded(7, 40, 20_000);
            ring.begin();
            let (mut since_break, mut last_break) = (Vec::new(), 1);
            for act in acts {
                if act == 0 {
                    let before = ring.newest();
                    ring.begin();
                    // An observer cannot resume from an id issued before the gap.
                    prop_assert_eq!(numbers(ring.after(before)), Err(StreamResetReason::TooOld));
                    prop_assert_eq!(numbers(ring.after(ring.newest())), Ok(Vec::new()));
                    since_break.clear();
                    last_break = ring.newest().number;
                } else {
                    // Some events are large enough to evict others.
                    let observed = ring.push(event(if act == 1 { 4_000 } else { 10 }));
                    since_break.push(observed.id.number);
                }
            }
            let newest = ring.newest().number;
            match numbers(ring.after(EventId { start: 7, number: asked, kept: None })) {
                Ok(told) => {
                    let all: Vec<u64> = since_break.iter().copied().filter(|number| *number > asked).collect();
                    prop_assert_eq!(told, all);
                    prop_assert!(asked >= last_break && asked <= newest);
                }
                Err(StreamResetReason::Unknown) => prop_assert!(asked > newest),
                Err(StreamResetReason::TooOld) => {
                    prop_assert!(asked < last_break || newest - asked > ring.kept.len() as u64);
                }
                Err(StreamResetReason::Restarted) => prop_assert!(false),
            }
            prop_assert_eq!(numbers(ring.after(EventId { start: 8, number: asked, kept: None })), Err(StreamResetReason::Restarted));
        }
    }
}
