//! Observers receive a cell's committed events in commit order, and the connects and disconnects of its gateways.
//!
//! Without observers this costs nothing, since reports then emit no events. The ring starts recording when the first
//! observer subscribes, and stops [`RESUMABLE_FOR`] after the last observer leaves, which allows time to reconnect.
//! Device events and alarms are also [stored in rows](super::replay), which are retained longer. Reports emit events
//! only for the twins that observers [select](super::ReportSelection).
//!
//! **Invariant:** an observer that holds an event id has received every stored event up to the id's cursor, or
//! subscribed after that cursor. So every stored event that the observer missed comes after the cursor.
//!
//! Report events stay packed until an observer's filter accepts them, since unpacking all of them would halve the
//! update rate.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::broadcast;
use twin_core::clock::Clock;
use twin_core::command::LatestAttachment;
use twin_core::event::{EventNo, TwinEvent, TwinEventKind};
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::Version;
use twin_core::op::Op;
use twin_core::trace::delivery;

use super::arrival::SiteArrival;
use super::event_ring::{
    EventId, EventRing, EventWithId, GatewayChange, ObserverEvent, StoredEventCursor, StreamResetReason,
};
use super::event_stream::EventStream;
use super::followers::TwinFollowers;
use super::wanted_reports::{ReportSelection, WantedReports};
use super::watchers::TwinWatchers;
use crate::limits::{OBSERVER_BACKLOG_MAX, RESUMABLE_FOR, WANTED_REPORTS_SWEEP_EVENTS};

/// The gateway sessions on this node, as seen by the code that delivers committed events.
pub(crate) trait ConnectedGateways: Send + Sync {
    /// Notifies a gateway that `ops` changed `desired` of one of its twins to `version`.
    fn desired_became(&self, gateway: &GatewayId, twin: &TwinId, version: Version, ops: &[Op]);

    /// Notifies a gateway that another gateway has attached one of its twins.
    fn roamed(&self, gateway: &GatewayId, twin: &TwinId, held: LatestAttachment);

    /// Notifies a gateway that a twin that it served was deleted.
    fn deleted(&self, gateway: &GatewayId, twin: &TwinId);

    /// Called when a twin has been created in `site`.
    fn created(&self, site: &SiteId) {
        let _ = site;
    }

    /// Whether the gateway has had no session for [`TAKEOVER_AFTER`](twin_core::limits::TAKEOVER_AFTER), or has a
    /// session that does not serve this device. Time without a session counts only from `since`, the start of this
    /// node's leadership.
    fn is_away(&self, gateway: &GatewayId, twin: &TwinId, since: Duration) -> bool;

    /// Whether the gateway `taker` must delay its takeover of a device, because the device's current gateway, `holder`,
    /// may still have reports queued from an outage. `since` is the start of this node's leadership.
    fn awaits_backlog(&self, holder: &GatewayId, taker: &GatewayId, since: Duration) -> bool;
}

/// Delivers committed events to gateways, followers, watchers and observers.
pub(crate) struct EventBroadcaster {
    kept: Mutex<BroadcasterState>,
    followers: Arc<TwinFollowers>,
    watchers: Arc<TwinWatchers>,
    sessions: Arc<dyn ConnectedGateways>,
    clock: Arc<dyn Clock>,
    /// The observers' report subscriptions. Modified only while `kept` is locked.
    reports: WantedReports,
    /// Whether there is an observer, or recently was one. Read for every event, so it is an atomic instead of the
    /// channel's receiver count, which needs a lock.
    watched: AtomicBool,
}

struct BroadcasterState {
    events: broadcast::Sender<Weak<EventWithId>>,
    ring: EventRing,
    /// The time of the first event since the last observer left, from which the [`RESUMABLE_FOR`] timeout is measured.
    /// `None` until that event.
    unobserved_since: Option<Duration>,
    /// The event id that [`EventId::BEGINNING`] resolves to. `None` unless this node led the cell when the cell was
    /// created.
    beginning: Option<EventId>,
}

/// An observer's subscription: the events that it missed, and the live stream.
#[derive(Debug)]
pub struct EventSubscription {
    /// The reason why the missed events cannot be returned. If set, `missed` is empty, and the observer must reread the
    /// current state.
    pub reset: Option<StreamResetReason>,
    /// The number of the last stored event that a resuming observer has received. `None` if the observer's event id has
    /// no cursor, or refers to an event that this cluster does not have.
    pub heard: Option<EventNo>,
    /// The id of the newest event when the subscription began. The `missed` events bring the observer up to this id.
    pub begun_at: EventId,
    /// The events that the observer missed, oldest first.
    pub missed: VecDeque<Arc<EventWithId>>,
    /// The live events after `begun_at`. An observer that lags by more than `OBSERVER_BACKLOG_MAX` events is told how
    /// many events it missed.
    pub events: EventStream,
}

impl EventBroadcaster {
    /// Creates a broadcaster without observers. `start` is a random number that differs at each start of the node.
    pub(crate) fn new(sessions: Arc<dyn ConnectedGateways>, clock: Arc<dyn Clock>, start: u64) -> Self {
        Self {
            kept: Mutex::new(BroadcasterState {
                events: broadcast::Sender::new(OBSERVER_BACKLOG_MAX),
                ring: EventRing::new(start),
                unobserved_since: None,
                beginning: None,
            }),
            followers: Arc::default(),
            watchers: Arc::default(),
            sessions,
            clock,
            reports: WantedReports::default(),
            watched: AtomicBool::new(false),
        }
    }

    /// Whether an observer, follower or watcher wants this twin's reports.
    ///
    /// An observer that subscribes and then reads the twin misses no later report: the read and the report both take
    /// the twin's lock after the subscription's flag was set.
    pub(crate) fn wants_reports_of(&self, twin: &TwinId, site: Option<&SiteId>) -> bool {
        self.reports.include(twin, site) || self.followers.is_followed(twin) || self.watchers.is_watched(twin)
    }

    /// Whether there is an observer, or recently was one.
    pub(crate) fn has_observers(&self) -> bool {
        self.watched.load(Ordering::Relaxed)
    }

    /// The number of the last stored event that was committed and delivered.
    pub(crate) fn kept_up_to(&self) -> EventNo {
        self.kept.lock().ring.newest().kept.unwrap_or_default().no
    }

    /// The followers: clients that wait for a change of one twin.
    pub(crate) fn followers(&self) -> &Arc<TwinFollowers> {
        &self.followers
    }

    /// Clients that watch single twins.
    pub(crate) fn watchers(&self) -> &Arc<TwinWatchers> {
        &self.watchers
    }

    /// See [`ConnectedGateways::awaits_backlog`].
    pub(crate) fn awaits_backlog(&self, holder: &GatewayId, taker: &GatewayId, since: Duration) -> bool {
        self.sessions.awaits_backlog(holder, taker, since)
    }

    /// See [`ConnectedGateways::is_away`].
    pub(crate) fn is_away(&self, gateway: &GatewayId, twin: &TwinId, since: Duration) -> bool {
        self.sessions.is_away(gateway, twin, since)
    }

    /// Subscribes an observer, which resumes after the event id `after` if one is given. `life` identifies the cluster
    /// and cell in event ids.
    pub(crate) fn observe(
        &self,
        after: Option<Result<EventId, StreamResetReason>>,
        life: u64,
        reports: &ReportSelection,
    ) -> EventSubscription {
        // Hold the lock throughout, so that each event is either in `missed` or in the live stream.
        let mut kept = self.kept.lock();
        let newest = kept.ring.newest().kept.unwrap_or_default().no;
        // A cursor beyond the newest committed event means that the disk was rolled back after the cursor was issued.
        // Such a cursor does not apply to the current events.
        let is_of_here = |heard: &StoredEventCursor| heard.life == life && heard.no <= newest;

        let (after, heard) = match after {
            Some(Ok(EventId::BEGINNING)) => {
                (Some(kept.beginning.ok_or(StreamResetReason::Restarted)), Some(StoredEventCursor::default()))
            }
            _ => (after, after.and_then(Result::ok).and_then(|id| id.kept).filter(is_of_here)),
        };

        kept.unobserved_since = None;
        kept.ring.live(life);
        let is_first = !self.watched.swap(true, Ordering::Relaxed);
        if is_first {
            kept.ring.begin();
        }

        self.reports.sweep(self.clock.monotonic());
        let (hold, since) = self.reports.add(reports, || {
            if !is_first {
                let mark = kept.ring.push(ObserverEvent::MoreReports);
                let _ = kept.events.send(Arc::downgrade(&mark));
            }
            kept.ring.newest().number
        });
        let events = EventStream::new(kept.events.subscribe(), hold);

        let missed_after = |id: EventId| {
            let missed = kept.ring.after(id)?;
            if id.number < since { Err(StreamResetReason::TooOld) } else { Ok(missed) }
        };
        let (missed, reset) = match after.map(|id| missed_after(id?)) {
            None => (VecDeque::new(), None),
            Some(Ok(missed)) => (missed.into(), None),
            Some(Err(reset)) => (VecDeque::new(), Some(reset)),
        };
        EventSubscription { reset, heard: heard.map(|kept| kept.no), begun_at: kept.ring.newest(), missed, events }
    }

    /// Records a new cell's events in the ring from the start, as if an observer had disconnected before the first
    /// event.
    pub(crate) fn observe_from_beginning(&self, life: u64) {
        let begun_at = self.observe(None, life, &ReportSelection::All).begun_at;
        self.kept.lock().beginning = Some(begun_at);
    }

    /// See [`EventRing::first_after`].
    pub(crate) fn first_after(&self, id: EventId, count: usize) -> Result<Vec<Arc<EventWithId>>, StreamResetReason> {
        self.kept.lock().ring.first_after(id, count)
    }

    /// Id of the newest event.
    pub(crate) fn newest(&self) -> EventId {
        self.kept.lock().ring.newest()
    }

    /// Restarts the event stream, since another node may have led and committed events meanwhile. Open subscriptions
    /// end, and an observer that resumes gets a reset.
    pub(crate) fn reset_streams(&self) {
        self.restart(None);
    }

    /// Starts a leadership epoch. All stored events up to `before` were committed before this epoch.
    ///
    /// Like `reset_streams`, this ends open subscriptions: changes that were in flight when the commit chain broke
    /// emitted no events, even if they were committed.
    pub(crate) fn begin(&self, before: EventNo) {
        self.restart(Some(before));
    }

    fn restart(&self, before: Option<EventNo>) {
        let mut kept = self.kept.lock();
        kept.ring.restart();
        self.reports.clear();
        if let Some(before) = before {
            kept.ring.pass(before);
        }
        kept.events = broadcast::Sender::new(OBSERVER_BACKLOG_MAX);
        drop(kept);
        self.followers.wake_all();
    }

    /// Delivers committed events: notifies gateways of changes to the twins that they serve, wakes each twin's
    /// followers and watchers, and sends all events to observers.
    pub(crate) fn notify(&self, events: Vec<TwinEvent>) {
        for event in events {
            match &event.kind {
                TwinEventKind::Desired { gateway: Some(gateway), version, ops } => {
                    delivery::committed(&event.twin, *version, gateway);
                    self.sessions.desired_became(gateway, &event.twin, *version, ops);
                }
                TwinEventKind::Attached { gateway, attachment, before: Some(before) } if before != gateway => {
                    let held = LatestAttachment { last: *attachment, gateway: gateway.clone() };
                    self.sessions.roamed(before, &event.twin, held);
                }
                TwinEventKind::Deleted { gateway: Some(gateway) } => self.sessions.deleted(gateway, &event.twin),
                TwinEventKind::Created => self.sessions.created(&event.site),
                _ => {}
            }
            self.followers.wake(&event.twin);
            self.watchers.tell(&event.twin);
            if event.no.is_some() || self.watched.load(Ordering::Relaxed) {
                self.spread(ObserverEvent::Twin(event));
            }
        }
    }

    /// Sends observers a change of a gateway's session.
    pub(crate) fn gateway_changed(&self, change: GatewayChange) {
        if self.watched.load(Ordering::Relaxed) {
            self.spread(ObserverEvent::Gateway(change));
        }
    }

    /// Sends observers the committed marker of a site's arrival.
    pub(crate) fn site_arrived(&self, arrival: SiteArrival) {
        self.spread(ObserverEvent::Arrival(arrival));
    }

    /// Marks the end of a site's events in this cell.
    pub(crate) fn site_departed(&self, site: &SiteId, is_deleted: bool) {
        self.spread(ObserverEvent::Departure { site: site.clone(), is_deleted });
    }

    fn spread(&self, event: ObserverEvent) {
        let mut kept = self.kept.lock();

        // Check `watched` again, since it changes only under this lock.
        if !self.watched.load(Ordering::Relaxed) {
            if let Some(no) = event.kept_no() {
                kept.ring.pass(no);
            }
            return;
        }

        let observed = kept.ring.push(event);
        if observed.id.number.is_multiple_of(WANTED_REPORTS_SWEEP_EVENTS) {
            self.reports.sweep(self.clock.monotonic());
        }
        if kept.events.send(Arc::downgrade(&observed)).is_ok() {
            kept.unobserved_since = None;
            return;
        }

        let now = self.clock.monotonic();
        let since = *kept.unobserved_since.get_or_insert(now);
        if now.saturating_sub(since) >= RESUMABLE_FOR {
            kept.ring.forget();
            self.reports.clear();
            self.watched.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::broadcast::error::TryRecvError;
    use twin_core::clock::ManualClock;
    use twin_core::numbers::{Incarnation, WallTime};

    use super::*;
    use crate::cell::gateways::GatewaySessions;
    use crate::limits::EVENT_RING_BYTES_MAX;

    fn observers() -> (EventBroadcaster, Arc<ManualClock>) {
        let clock = Arc::new(ManualClock::new(WallTime::new(0)));
        (EventBroadcaster::new(Arc::new(GatewaySessions::new(clock.clone())), clock.clone(), 7), clock)
    }

    fn twin() -> TwinId {
        TwinId::new("label").unwrap()
    }

    fn event() -> Vec<TwinEvent> {
        let (site, incarnation) = (SiteId::default_site(), Incarnation::new(1));
        vec![TwinEvent {
            twin: twin(),
            site,
            incarnation,
            at: WallTime::new(1),
            kind: TwinEventKind::Created,
            no: None,
        }]
    }

    #[test]
    fn resumed_observer_gets_missed_events_and_then_live_ones() {
        let (observers, _) = observers();
        let mut first = observers.observe(None, 1, &ReportSelection::All);
        observers.notify(event());
        let heard = first.events.try_recv().unwrap().id;
        assert_eq!(heard.number, first.begun_at.number + 1);
        drop(first);
        observers.notify(event());
        let mut again = observers.observe(Some(Ok(heard)), 1, &ReportSelection::All);
        observers.notify(event());
        let missed: Vec<u64> = again.missed.iter().map(|observed| observed.id.number).collect();
        assert_eq!((again.reset, missed), (None, vec![heard.number + 1]));
        assert_eq!(again.events.try_recv().unwrap().id.number, heard.number + 2);
        assert_eq!(again.begun_at.number, heard.number + 1);
    }

    #[test]
    fn slow_observer_retains_no_events_and_learns_how_many_it_missed() {
        let (observers, _) = observers();
        let mut slow = observers.observe(None, 1, &ReportSelection::All).events;
        let large = || {
            let [event] = event().try_into().unwrap();
            let payload = "x".repeat(EVENT_RING_BYTES_MAX / 4).as_str().into();
            vec![TwinEvent { kind: TwinEventKind::Event { name: "picture".into(), payload }, ..event }]
        };
        for _ in 0..9 {
            observers.notify(large());
        }
        assert_eq!(slow.try_recv(), Err(TryRecvError::Lagged(6)));
        let heard = std::iter::from_fn(|| slow.try_recv().ok()).map(|observed| observed.id.number).collect::<Vec<_>>();
        let newest = observers.observe(None, 1, &ReportSelection::All).begun_at.number;
        assert_eq!(heard, [newest - 2, newest - 1, newest]);
    }

    #[test]
    fn ring_expires_without_observers_and_a_late_resume_gets_a_reset() {
        let (observers, clock) = observers();
        assert!(!observers.wants_reports_of(&twin(), None));
        let first = observers.observe(None, 1, &ReportSelection::All);
        let last = first.begun_at;
        drop(first);
        observers.notify(event());
        clock.advance(RESUMABLE_FOR / 2);
        observers.notify(event());
        assert!(observers.wants_reports_of(&twin(), None));
        assert_eq!(observers.observe(Some(Ok(last)), 1, &ReportSelection::All).missed.len(), 2);
        // The resumed observer was dropped at once, so the `RESUMABLE_FOR` timeout restarts.
        observers.notify(event());
        clock.advance(RESUMABLE_FOR);
        observers.notify(event());
        assert!(!observers.wants_reports_of(&twin(), None), "nobody came back");
        observers.notify(event());
        // The id of the last recorded event. One more event followed, which was not recorded.
        let newest = EventId { number: last.number + 4, ..last };
        for id in [last, newest] {
            let late = observers.observe(Some(Ok(id)), 1, &ReportSelection::All);
            assert_eq!(late.reset, Some(StreamResetReason::TooOld), "{id}");
        }
        assert_eq!(
            observers.observe(Some(Err(StreamResetReason::Unknown)), 1, &ReportSelection::All).reset,
            Some(StreamResetReason::Unknown)
        );
    }

    #[test]
    fn stored_event_cursor_is_ignored_if_from_another_cluster_or_ahead_of_the_log() {
        let (observers, _) = observers();
        let newest = EventNo { term: 3, n: 7 };
        observers.begin(newest);
        let begun_at = observers.observe(None, 1, &ReportSelection::All).begun_at;
        let heard = |life, no| {
            let id = EventId { kept: Some(StoredEventCursor { life, no }), ..begun_at };
            observers.observe(Some(Ok(id)), 1, &ReportSelection::All).heard
        };
        for no in [EventNo { term: 2, n: 900 }, newest] {
            assert_eq!(heard(1, no), Some(no));
            assert_eq!(heard(2, no), None);
        }
        for no in [EventNo { term: 3, n: 8 }, EventNo { term: 4, n: 1 }] {
            assert_eq!(heard(1, no), None, "{no:?}");
        }
    }

    #[test]
    fn resuming_after_the_report_subscription_expired_gets_a_reset() {
        let (observers, clock) = observers();
        let site = SiteId::default_site();
        let of_site = ReportSelection::Site(site.clone());
        let _stays = observers.observe(None, 1, &ReportSelection::None);
        assert!(!observers.wants_reports_of(&twin(), Some(&site)));
        let last = observers.observe(None, 1, &of_site).begun_at;
        assert!(observers.wants_reports_of(&twin(), Some(&site)));
        assert_eq!(observers.observe(Some(Ok(last)), 1, &of_site).reset, None);
        for _ in 0..2 {
            clock.advance(RESUMABLE_FOR);
            observers.observe(None, 1, &ReportSelection::None);
        }
        assert!(!observers.wants_reports_of(&twin(), Some(&site)));
        // No event has been recorded since `last`, and another observer subscribes to the site before the first
        // observer resumes.
        let other = observers.observe(None, 1, &of_site);
        assert_eq!(observers.observe(Some(Ok(last)), 1, &of_site).reset, Some(StreamResetReason::TooOld));
        assert_eq!(observers.observe(Some(Ok(last)), 1, &ReportSelection::None).reset, None);
        assert_eq!(observers.observe(Some(Ok(other.begun_at)), 1, &of_site).reset, None);
    }

    #[test]
    fn single_twin_subscriber_enables_report_events_only_for_its_twin() {
        let (observers, _) = observers();
        let _follower = observers.followers().follow(&twin()).unwrap();
        assert!(observers.wants_reports_of(&twin(), None));
        assert!(!observers.wants_reports_of(&TwinId::new("other").unwrap(), None));
    }
}
