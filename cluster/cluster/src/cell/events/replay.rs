//! Stores device events and alarms in rows, and replays them to observers that cannot resume from the
//! [ring](super::event_ring), for example after a restart or a change of leader.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use twin_consensus::refusals::owner_changed;
use twin_core::alarm::RecordedAlarm;
use twin_core::event::{EventNo, TwinEvent, TwinEventKind};
use twin_core::ids::{SiteId, TwinId};
use twin_core::json::{JsonText, parse, to_compact};
use twin_core::numbers::{Incarnation, WallTime};
use twin_core::payload::Payload;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_storage::GroupReader;
use twin_storage::families::Family;
use twin_storage::families::cluster::{self, EventKind};

use super::arrival::SiteArrival;
use super::observers::EventBroadcaster;
use crate::limits::{REPLAY_PAGE_BYTES, REPLAY_PAGE_EVENTS};
use crate::refusals::unreadable;
use crate::rows::{decode, encode};

record! {
    /// The row of a stored event or alarm.
    #[derive(Clone, Debug, PartialEq)]
    struct KeptEventRow {
        twin: TwinId,
        site: SiteId,
        incarnation: Incarnation,
        at: WallTime,
        /// The event's name, and its payload as JSON text. Text is used because the payload's size limit applies to the
        /// text, and the row must fit into a log entry. Text that is not a valid `Value` is stored quoted, as a JSON
        /// string.
        event: Option<(String, String)>,
        alarm: Option<Box<RecordedAlarm>>,
        /// Whether the payload is a JSON string that contains the real payload's text.
        is_quoted: bool = false,
        /// Distinguishes the events of a deleted site from those of a later site with the same id.
        site_incarnation: u64 = 0,
    }
}

record! {
    /// The first fields of a [`KeptEventRow`]: the event's twin and site.
    struct KeptEventOf {
        twin: TwinId,
        site: SiteId,
    }
}

record! {
    /// The row that tracks the retention state of the stored events.
    #[derive(Clone, Copy, Debug, Default, PartialEq)]
    pub(crate) struct KeptEventsBookkeeping {
        /// `gone_term` and `gone_n` form the event number up to which events may have been deleted.
        pub(crate) gone_term: u64,
        pub(crate) gone_n: u64,
        pub(crate) events: KeptKindRow = KeptKindRow::default(),
        pub(crate) alarms: KeptKindRow = KeptKindRow::default(),
        /// `counted_term` and `counted_n` form the number of the last event that the byte counts include.
        pub(crate) counted_term: u64 = 0,
        pub(crate) counted_n: u64 = 0,
    }
}

record! {
    /// The retention state of the stored events of one kind.
    #[derive(Clone, Copy, Debug, Default, PartialEq)]
    pub(crate) struct KeptKindRow {
        /// Whether new events of this kind are stored, because there is or was an observer.
        pub(crate) is_kept: bool,
        /// Total size of the stored rows, in bytes.
        pub(crate) bytes: u64,
    }
}

impl KeptEventsBookkeeping {
    /// Reads the current row.
    pub(crate) fn read(reader: &GroupReader) -> Result<Self, Refusal> {
        let row = reader.get(Family::Cluster, &cluster::events_gone());
        let row = row.map_err(|error| unreadable("the events", error))?;
        let row = row.map(|row| decode("kept events", &row)).transpose();
        Ok(row.map_err(|error| unreadable("the events", error))?.unwrap_or_default())
    }

    /// The highest event number that may have been deleted.
    pub(crate) fn gone(&self) -> EventNo {
        EventNo { term: self.gone_term, n: self.gone_n }
    }
}

/// The kind under which the event is stored; `None` if such events are never stored.
pub(crate) fn kind_of(event: &TwinEvent) -> Option<EventKind> {
    match event.kind {
        TwinEventKind::Event { .. } => Some(EventKind::Event),
        TwinEventKind::Alarm { .. } => Some(EventKind::Alarm),
        _ => None,
    }
}

/// Encodes an event's row; `None` if events of its kind are never stored.
pub(crate) fn kept_row(event: &TwinEvent, site_incarnation: u64) -> Option<Bytes> {
    let (event_row, alarm, is_quoted) = match &event.kind {
        TwinEventKind::Event { name, payload } => {
            let text = payload.to_text();
            let is_quoted = payload.to_value().is_err();
            let text = if is_quoted { to_compact(&text.as_str().into()) } else { text };
            (Some((name.clone(), text)), None, is_quoted)
        }
        TwinEventKind::Alarm { alarm } => (None, Some(alarm.clone()), false),
        _ => return None,
    };
    let twin = event.twin.clone();
    let site = event.site.clone();
    let incarnation = event.incarnation;
    let at = event.at;
    Some(encode(&KeptEventRow { twin, site, incarnation, at, event: event_row, alarm, is_quoted, site_incarnation }))
}

/// Decodes an event, and the incarnation of its site.
fn read_event(no: EventNo, row: &[u8]) -> Result<(TwinEvent, u64), Refusal> {
    let KeptEventRow { twin, site, incarnation, at, event, alarm, is_quoted, site_incarnation } =
        decode("kept event", row).map_err(|error| unreadable("an event", error))?;
    let kind = match (event, alarm) {
        (Some((name, payload)), _) => {
            let unreadable = |error| unreadable("an event", error);
            let quoted = if is_quoted { Some(parse(payload.as_bytes(), "event").map_err(unreadable)?) } else { None };
            let text = quoted.as_ref().and_then(Value::as_str).unwrap_or(&payload);
            let payload = JsonText::parse(text.as_bytes(), "event").map_err(unreadable)?;
            TwinEventKind::Event { name, payload: Payload::Text(payload) }
        }
        (None, Some(alarm)) => TwinEventKind::Alarm { alarm },
        (None, None) => return Err(unreadable("an event", "this release does not support the event's type")),
    };
    Ok((TwinEvent { twin, site, incarnation, at, kind, no: Some(no) }, site_incarnation))
}

/// Returns the stored events of one kind that follow `after`, as rows, oldest first, and whether more rows follow.
/// `bounds` limits the number of rows and their total size.
pub(crate) fn scan(
    reader: &GroupReader,
    kind: EventKind,
    after: EventNo,
    bounds: (usize, usize),
) -> Result<(Vec<(EventNo, Bytes)>, bool), Refusal> {
    let behind = cluster::event(kind, after);
    let scan = reader.scan_within(Family::Cluster, &cluster::events(kind), Some(&behind), bounds);
    let scan = scan.map_err(|error| unreadable("the events", error))?;
    let numbered = scan.rows.into_iter().map(|(key, row)| match cluster::decode(&key) {
        Ok(cluster::ClusterRowKind::Event(_, no)) => Ok((no, row)),
        other => Err(unreadable("the events", format!("unexpected row {other:?}"))),
    });
    Ok((numbered.collect::<Result<_, _>>()?, scan.more))
}

/// An observer's filter: whether it wants the events of this twin and site.
pub type EventPredicate = Arc<dyn Fn(&TwinId, &SiteId) -> bool + Send + Sync>;

/// Reads stored events for observers, on the node's own runtime. Only a few reads run at a time, which leaves capacity
/// for gateways and other requests.
#[derive(Clone)]
pub(crate) struct EventReplayer {
    pub(crate) reader: GroupReader,
    pub(crate) observers: Arc<EventBroadcaster>,
    pub(crate) runtime: Handle,
    pub(crate) permits: Arc<Semaphore>,
}

/// A paged replay of the stored events after a given event number. Holds no lock or snapshot between pages.
pub struct EventReplay {
    replays: EventReplayer,
    after: EventNo,
    wants: EventPredicate,
    /// The current incarnations of the observer's sites. Events from earlier incarnations are withheld.
    site_incarnations: SiteIncarnations,
    /// Whether the observer may have missed events, because its starting position is unknown.
    lacks_some: bool,
    is_gap_reported: bool,
}

/// The current incarnations of the sites that an observer is limited to.
pub type SiteIncarnations = Arc<HashMap<SiteId, u64>>;

/// A page of stored events.
#[derive(Debug, Default)]
pub struct ReplayPage {
    /// The events, in the order of their commits.
    pub events: Vec<TwinEvent>,
    /// The arrival marker that follows the events and ends the page, if any.
    pub arrival: Option<SiteArrival>,
    /// Whether the replay omits any events, whether before, within or after this page. Set on at most one page of a
    /// replay.
    pub lacks_some: bool,
    /// Whether more events may follow. If false, the replay has read every event that was committed when the page was
    /// requested.
    pub more: bool,
}

impl EventReplay {
    /// Starts a replay after `after`, which is `None` if the observer's position is unknown.
    pub(crate) fn new(replays: EventReplayer, after: Option<EventNo>, wants: EventPredicate) -> Self {
        let lacks_some = after.is_none();
        Self {
            replays,
            after: after.unwrap_or_default(),
            wants,
            site_incarnations: Arc::default(),
            lacks_some,
            is_gap_reported: false,
        }
    }

    /// Withholds the events of deleted sites that had the same ids as the observer's sites. Withheld events count as
    /// [missing](ReplayPage::lacks_some).
    pub fn of_site_incarnations(self, site_incarnations: SiteIncarnations) -> Self {
        Self { site_incarnations, ..self }
    }

    /// The event number up to which the replay has read.
    pub fn up_to(&self) -> EventNo {
        self.after
    }

    /// Reads the next page. Cancel safe.
    pub async fn next_page(&mut self) -> Result<ReplayPage, Refusal> {
        let EventReplayer { reader, observers, runtime, permits } = self.replays.clone();
        // The semaphore is never closed.
        let place = permits.acquire_owned().await;
        let after = self.after;
        let wants = Arc::clone(&self.wants);
        let site_incarnations = Arc::clone(&self.site_incarnations);
        let read = runtime.spawn_blocking(move || {
            let _place = place;
            // The observer gets events after `kept_up_to` from its live stream. That number is read before the rows, so
            // the rows of both events and alarms are complete up to it.
            read_page(&reader, after, observers.kept_up_to(), &wants, &site_incarnations)
        });
        let (mut page, up_to) = read.await.unwrap_or_else(|_| Err(owner_changed()))?;
        self.after = up_to;
        page.lacks_some = (page.lacks_some || self.lacks_some) && !self.is_gap_reported;
        self.is_gap_reported |= page.lacks_some;
        Ok(page)
    }
}

/// Reads a page of the events after `after` and up to `newest`. Also returns the event number after which the next page
/// starts.
fn read_page(
    reader: &GroupReader,
    after: EventNo,
    newest: EventNo,
    wants: &EventPredicate,
    site_incarnations: &SiteIncarnations,
) -> Result<(ReplayPage, EventNo), Refusal> {
    let mut rows = Vec::new();
    let mut up_to = newest.max(after);

    for kind in EventKind::ALL {
        let (of_kind, more) = scan(reader, kind, after, (REPLAY_PAGE_EVENTS, REPLAY_PAGE_BYTES))?;
        if let Some((last, _)) = of_kind.last().filter(|_| more) {
            up_to = up_to.min(*last);
        }
        rows.extend(of_kind);
    }

    rows.retain(|(no, _)| *no <= up_to);
    rows.sort_unstable_by_key(|(no, _)| *no);

    // Read the retention state after the event rows, so that it reflects every deletion that could have affected the
    // page.
    let lacks_some = KeptEventsBookkeeping::read(reader)?.gone() > after;
    let mut page = ReplayPage { events: Vec::new(), arrival: None, lacks_some, more: up_to < newest };

    for (no, row) in rows {
        // Parse the payload only if the observer wants the event.
        let is_wanted = decode::<KeptEventOf>("kept event", &row).map(|of| wants(&of.twin, &of.site));
        if matches!(is_wanted, Ok(false)) {
            continue;
        }
        if let Some(arrival) = is_wanted.is_err().then(|| SiteArrival::read(no, &row)).flatten() {
            return Ok((ReplayPage { arrival: Some(arrival), more: true, ..page }, no));
        }
        match read_event(no, &row) {
            Ok((event, incarnation)) if site_incarnations.get(&event.site).is_none_or(|own| incarnation >= *own) => {
                page.events.push(event);
            }
            // Skip an event of a deleted site, or an unreadable row, which a retry would not fix. The replay continues,
            // since the observer still needs the later events.
            _ => page.lacks_some = true,
        }
    }

    Ok((page, up_to))
}

#[cfg(test)]
mod tests {
    use twin_core::alarm::{Alarm, Severity};
    use twin_core::ids::{GatewayId, GatewayName};
    use twin_core::limits::EVENT_BYTES_MAX;
    use twin_core::numbers::AlarmNo;
    use twin_storage::limits::ENTRY_BYTES_MAX;

    use super::*;

    fn outbound(kind: TwinEventKind) -> TwinEvent {
        let (twin, site) = (TwinId::new("label").unwrap(), SiteId::default_site());
        let no = Some(EventNo { term: 3, n: 9 });
        TwinEvent { twin, site, incarnation: Incarnation::new(2), at: WallTime::new(7), kind, no }
    }

    #[test]
    fn events_and_alarms_round_trip_and_other_kinds_are_not_stored() {
        let payload = parse(br#"{"a":[1,2.0,-0.5,null,"x\ny"],"b":{}}"#, "test").unwrap();
        let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("bs-1").unwrap() };
        let alarm = Alarm {
            name: "warm".into(),
            severity: Severity::Major,
            raised_at: WallTime::new(1),
            payload: payload.clone(),
        };
        let alarm = Box::new(RecordedAlarm { number: AlarmNo::new(4), gateway, taken_at: WallTime::new(5), alarm });
        let event = |payload| TwinEventKind::Event { name: "button".into(), payload: Payload::Text(payload) };
        let text = |text: &str| JsonText::parse(text.as_bytes(), "test").unwrap();
        // The last two texts are not valid as a `Value`, so they are stored quoted.
        let texts = [r#"{"b":1.10,"a":"x"}"#, r#"{"a":"\n","a":2}"#, "12345678901234567890"];
        let events = texts.map(|of| event(text(of)));
        for kind in events.into_iter().chain([event((&payload).into()), TwinEventKind::Alarm { alarm }]) {
            let event = outbound(kind);
            let row = kept_row(&event, 5).unwrap();
            assert!(kind_of(&event).is_some());
            assert_eq!(read_event(event.no.unwrap(), &row).unwrap(), (event, 5));
        }
        let created = outbound(TwinEventKind::Created);
        assert!(kept_row(&created, 5).is_none() && kind_of(&created).is_none());
    }

    #[test]
    fn largest_event_fits_into_a_log_entry() {
        // Each array element takes nine bytes in MessagePack, and four in JSON.
        let payload = Value::Array(vec![0.5.into(); EVENT_BYTES_MAX / 4 - 1]);
        let row = kept_row(&outbound(TwinEventKind::Event { name: "e".into(), payload: payload.into() }), 0).unwrap();
        let others = (twin_core::limits::TURNS_BYTES_MAX + 100 * 1024) as u64;
        assert!(row.len() as u64 + others < ENTRY_BYTES_MAX, "{}", row.len());
    }
}
