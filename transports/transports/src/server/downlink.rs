//! Pushes desired changes and method calls to the gateway.
//!
//! A desired change arrives with its operations. If the session has sent the previous version, these operations are the
//! delta, and are encoded at once for the writer. Otherwise the twin is only marked as changed, and the missing delta
//! is fetched from the twin later. This happens after an attach, while an earlier fetch is in flight, and while the
//! queue of deltas is full.
//!
//! **Deltas have no gaps, and their versions never decrease.** Both paths hold the lock on the attached twins while
//! they queue a delta and update the twin's last sent version.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until};
use twin_core::command::{CommandAnswer, LatestAttachment, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::numbers::{OwnerOrder, Version};
use twin_core::op::Op;
use twin_core::refusal::Refusal;

use super::attached::{AttachedTwins, DesiredAction, DesiredFetch};
use super::backend::{ACTIVE_NODE_CHANGED, Downlink, SessionBackend, SessionGrant, SubmittedMessage};
use super::background::BackgroundAttaches;
use super::collector::{AnswerCollector, AnswerSink};
use super::delivered::{UnrecordedDeliveries, deliver};
use super::deltas::{DeltaFrame, DeltaQueue, DesiredDeltaRef};
use super::ending::SessionShutdown;
use super::outgoing::OutgoingSender;
use super::roamed::RoamedTwins;
use super::serving::{next_node_after, reconnect_delay};
use super::session::ServerSession;
use super::stats::TransportStats;
use super::uplink_notices::UplinkNotices;
use super::weight;
use crate::frames::device::Call;
use crate::frames::session::Notice;
use crate::frames::survey::Survey;
use crate::frames::uplink::{HolderAsked, Uplink};
use crate::limits::{
    CALLS_QUEUED_MAX, DELIVERED_INTERVAL, DESIRED_IN_FLIGHT_MAX, FETCH_RETRY_INTERVAL, SESSION_TWINS_MAX, SITE_SESSIONS,
};
use crate::refuse::{RefusalCode, SessionRefusal};

/// The part of a session that the backend sees.
pub(super) struct SessionDownlink {
    pub(super) ending: SessionShutdown,
    pub(super) twins: Mutex<AttachedTwins>,
    pub(super) undelivered: UnrecordedDeliveries,
    pub(super) background: BackgroundAttaches,
    pub(super) roamed: RoamedTwins,
    pub(super) uplink_notices: UplinkNotices,
    pub(super) out: OutgoingSender,
    pub(super) stats: Arc<TransportStats>,
    /// The deltas queued for the writer. Lock order: taken after `twins`, never before.
    deltas: Mutex<DeltaQueue>,
    /// Wakes the writer when deltas are queued.
    deltas_wake: Notify,
    /// Number of the session; 0 until it is open.
    session: AtomicU64,
    /// The session's site epoch, lineage and term, which every delta carries. Set before the first twin is attached.
    owner: Mutex<OwnerOrder>,
    fetching: AtomicUsize,
    wake: Notify,
    /// Wakes the retry timer after a failed fetch.
    fetch_failed: Notify,
    pub(super) calls: Arc<Semaphore>,
}

impl SessionDownlink {
    pub(super) fn new(out: OutgoingSender, stats: Arc<TransportStats>) -> Self {
        Self {
            ending: SessionShutdown::new(),
            twins: Mutex::new(AttachedTwins::new(SESSION_TWINS_MAX)),
            undelivered: UnrecordedDeliveries::default(),
            background: BackgroundAttaches::default(),
            roamed: RoamedTwins::default(),
            uplink_notices: UplinkNotices::default(),
            out,
            stats,
            deltas: Mutex::default(),
            deltas_wake: Notify::new(),
            session: AtomicU64::new(0),
            owner: Mutex::default(),
            fetching: AtomicUsize::new(0),
            wake: Notify::new(),
            fetch_failed: Notify::new(),
            calls: Arc::new(Semaphore::new(CALLS_QUEUED_MAX)),
        }
    }

    /// Records the session's number, and the leader's site epoch, lineage and term. Called once the session is open,
    /// before any twin is attached.
    pub(super) fn granted(&self, grant: &SessionGrant) {
        self.session.store(grant.session, Ordering::Relaxed);
        *self.owner.lock() = grant.owner;
    }

    /// Wakes the task that starts fetches. `notify_one` stores a permit if the task is not waiting, so no wake-up is
    /// lost.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits until deltas may have been queued.
    pub(super) async fn deltas_wait(&self) {
        self.deltas_wake.notified().await;
    }

    /// Takes the next frame of deltas, and returns whether more are queued.
    pub(super) fn take_deltas(&self) -> (Option<DeltaFrame>, bool) {
        let mut deltas = self.deltas.lock();
        let had_room = deltas.has_room();
        let frame = deltas.take();
        let has_room = deltas.has_room();
        let are_more = !deltas.is_empty();
        drop(deltas);
        if has_room && !had_room {
            self.wake();
        }
        (frame, are_more)
    }

    /// Queues a delta. Returns `false` if it is too large to send.
    fn push(&self, twin: &TwinId, from: Version, to: Version, snapshot: bool, ops: &[Op]) -> bool {
        let owner = *self.owner.lock();
        let mut deltas = self.deltas.lock();
        let is_first = deltas.is_empty();
        let pushed = deltas.push(&DesiredDeltaRef { twin, owner, from, to, snapshot, ops });
        drop(deltas);
        if pushed {
            self.stats.desired_sent.add(1);
            if is_first {
                self.deltas_wake.notify_one();
            }
        }
        pushed
    }

    /// Waits until fetches can start, and returns as many as the limit on fetches in flight allows.
    async fn next_fetches(&self) -> Vec<DesiredFetch> {
        loop {
            let in_flight = self.fetching.load(Ordering::Acquire);
            if in_flight < DESIRED_IN_FLIGHT_MAX && self.deltas.lock().has_room() {
                let mut twins = self.twins.lock();
                let next = std::iter::from_fn(|| twins.next_fetch());
                let fetches: Vec<DesiredFetch> = next.take(DESIRED_IN_FLIGHT_MAX - in_flight).collect();
                if !fetches.is_empty() {
                    self.fetching.fetch_add(fetches.len(), Ordering::AcqRel);
                    return fetches;
                }
            }
            self.wake.notified().await;
        }
    }

    /// Handles the backend's answer to a fetch.
    fn fetched(&self, fetch: &DesiredFetch, result: Result<CommandAnswer, Refusal>) {
        let mut twins = self.twins.lock();
        if !matches!(result, Ok(CommandAnswer::Delta(_))) {
            self.fetch_failed.notify_one();
        }

        match result {
            Ok(CommandAnswer::Delta(delta)) => {
                let has_changes = delta.snapshot || delta.to != delta.from;
                let sent = !has_changes || !twins.wants(fetch) || {
                    self.push(&fetch.twin, delta.from, delta.to, delta.snapshot, &delta.ops)
                };
                if sent {
                    twins.fetched(fetch, delta.to);
                } else {
                    // The delta is too large as operations, so fall back to a snapshot.
                    twins.unsendable(fetch, delta.snapshot);
                    self.stats.frames_unsendable.add(1);
                    tracing::error!(twin = %fetch.twin, snapshot = delta.snapshot, "a change of desired properties is too large to send \
                         to the gateway");
                }
            }
            Ok(_) => twins.failed(fetch, true),
            Err(refusal) => {
                tracing::debug!(twin = %fetch.twin, %refusal, "failed to read desired properties for a gateway");
                twins.failed(fetch, refusal.retry_after().is_some());
            }
        }
    }
}

impl Downlink for SessionDownlink {
    fn has_attached(&self, twin: &TwinId) -> bool {
        self.twins.lock().is_attached(twin)
    }

    fn desired_changed(&self, twin: &TwinId) {
        if self.twins.lock().changed(twin) {
            self.wake();
        }
    }

    fn desired_became(&self, twin: &TwinId, version: Version, ops: &[Op]) {
        let mut twins = self.twins.lock();
        let due = match twins.action_for(twin, version) {
            DesiredAction::Nothing => return self.background.want(twin),
            DesiredAction::Follows { from } => {
                if self.deltas.lock().has_room() && self.push(twin, from, version, false, ops) {
                    twins.sent(twin, version);
                    return;
                }
                twins.changed(twin)
            }
            DesiredAction::Fetch => twins.changed(twin),
        };
        drop(twins);
        if due {
            self.wake();
        }
    }

    fn roamed(&self, twin: &TwinId, held: LatestAttachment) {
        self.twins.lock().lost(twin);
        self.roamed.note(twin, held);
    }

    fn call(&self, call: Call) -> bool {
        if self.ending.is_over() {
            return false;
        }
        let Ok(permit) = self.calls.clone().try_acquire_owned() else { return false };
        let sent = self.out.send(call, permit);
        if sent {
            self.stats.calls_sent.add(1);
        }
        sent
    }

    fn notice(&self, code: &'static str, message: &str) {
        // A notice takes a slot in the queue of calls.
        if let Ok(permit) = self.calls.clone().try_acquire_owned() {
            self.out.send(Notice { code: code.to_owned(), message: message.to_owned() }, permit);
        }
    }

    fn uplink(&self, uplink: Uplink) {
        self.uplink_notices.state(uplink);
    }

    fn ask_holder(&self, asked: HolderAsked) {
        self.uplink_notices.ask(asked);
    }

    fn survey(&self, survey: Survey) -> bool {
        self.calls.clone().try_acquire_owned().is_ok_and(|permit| self.out.send(survey, permit))
    }

    fn close(&self, code: &'static str, message: &str) {
        self.ending.refuse(match RefusalCode::from_code(code) {
            Some(code) => SessionRefusal::new(code, message),
            None => SessionRefusal::new(RefusalCode::Internal, format!("{code}: {message}")),
        });
    }

    fn hand_on(&self, next: Option<&str>) {
        self.hand_on_among(next, SITE_SESSIONS);
    }

    fn hand_on_among(&self, next: Option<&str>, sessions: u64) {
        let session = self.session.load(Ordering::Relaxed);
        let retry_after =
            Some(if next.is_some() { reconnect_delay(session, sessions) } else { next_node_after(session, sessions) });
        let refusal = SessionRefusal::new(RefusalCode::Unavailable, ACTIVE_NODE_CHANGED);
        self.ending.refuse(SessionRefusal { retry_after, next: next.map(str::to_owned), ..refusal });
    }
}

/// Receives the answers to fetches that were submitted together, including replies that were dropped unanswered.
struct FetchAnswerSink {
    downlink: Arc<SessionDownlink>,
    fetches: Vec<DesiredFetch>,
}

impl AnswerSink for FetchAnswerSink {
    fn settle(&self, index: usize, result: Result<CommandAnswer, Refusal>) {
        if let Some(fetch) = self.fetches.get(index) {
            self.downlink.fetched(fetch, result);
            self.downlink.fetching.fetch_sub(1, Ordering::AcqRel);
        }
    }

    fn finish(&self) {
        self.downlink.wake();
    }
}

/// Runs until the session ends: fetches desired changes for a bounded number of twins at a time, retries failed
/// fetches, and records deliveries.
pub(super) async fn fetch_desired<B: SessionBackend>(session: &ServerSession<B>) {
    let downlink = &session.downlink;
    // The timers below run only while there is work, since the timers of thousands of idle sessions would keep the node
    // busy.
    let retries = async {
        loop {
            downlink.fetch_failed.notified().await;
            sleep_until(Instant::now() + FETCH_RETRY_INTERVAL).await;
            downlink.twins.lock().tick();
            downlink.wake();
        }
    };

    let deliveries = async {
        loop {
            downlink.undelivered.wait().await;
            sleep_until(Instant::now() + DELIVERED_INTERVAL).await;
            deliver(session, downlink.undelivered.take());
        }
    };

    tokio::select! {
        biased;
        () = downlink.ending.over() => {}
        () = retries => {}
        () = deliveries => {}
        () = submit_fetches(downlink, &*session.backend) => {}
    }
}

async fn submit_fetches(downlink: &Arc<SessionDownlink>, backend: &impl SessionBackend) {
    loop {
        let fetches = downlink.next_fetches().await;
        let commands: Vec<(TwinId, TwinCommand)> =
            fetches.iter().map(|fetch| (fetch.twin.clone(), TwinCommand::ReadDelta { since: fetch.since })).collect();
        let collector = AnswerCollector::new(FetchAnswerSink { downlink: downlink.clone(), fetches });
        let submission = |(index, (twin, command))| {
            let reply = collector.reply(index);
            SubmittedMessage { twin, command, bytes: weight::command_bytes(), reply }
        };
        backend.submit_all(commands.into_iter().enumerate().map(submission).collect());
        collector.seal();
    }
}
