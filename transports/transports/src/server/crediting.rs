//! The node's side of credit-based flow control: grants credit to a stream, and periodically rechecks a starved stream,
//! which has no credit and no batch in flight.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};
use twin_core::limits::ALARM_RESERVE_PART;

use super::backend::SessionBackend;
use super::stats::TransportStats;
use crate::credit::{CreditExceeded, CreditGranter, NodeLoad};
use crate::frames::session::{FirstCredit, StreamClass};
use crate::limits::CREDIT_CHECK_INTERVAL;

/// The initial credit of a new session's streams. Each stream gets its credit window, or 1 byte if the node is full; 1
/// byte of credit allows one batch.
pub(super) fn first_credit<B: SessionBackend>(backend: &B, stats: &TransportStats) -> FirstCredit {
    let window = |class| window_bytes(class, backend, stats).max(1);
    FirstCredit {
        state: window(StreamClass::State),
        telemetry: window(StreamClass::Telemetry),
        alarms: window(StreamClass::Alarms),
    }
}

/// The number of sessions to plan for: the number of registered gateways or of open sessions, whichever is greater.
pub(super) fn expected_sessions<B: SessionBackend>(backend: &B, stats: &TransportStats) -> u64 {
    backend.registered_gateways().max(stats.sessions_open.get())
}

/// The current window of a stream of this class. Granted credit cannot be revoked, so the budget is also divided among
/// expected sessions that have not opened yet.
///
/// **Invariant:** the node's load never shrinks the alarm window, which comes from the share of the budget that is
/// reserved for alarms.
fn window_bytes<B: SessionBackend>(class: StreamClass, backend: &B, stats: &TransportStats) -> u64 {
    let load = backend.load();
    let load = match class {
        StreamClass::Alarms => NodeLoad { budget_bytes: load.budget_bytes / ALARM_RESERVE_PART, fill_permille: 0 },
        StreamClass::Telemetry => load.of_events(),
        _ => load,
    };
    load.window_bytes(expected_sessions(backend, stats))
}

/// The result of checking the node's load again for a starved stream.
enum CreditCheck {
    /// The node is still full.
    StillStarved,
    /// An ack has granted credit in the meantime.
    AlreadyGranted,
    /// Credit was granted up to this total.
    Credit(u64),
}

/// Credit of one stream.
pub(super) struct StreamCredit {
    granter: Mutex<CreditGranter>,
    window_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    stats: Arc<TransportStats>,
    starved: Notify,
    begun: Instant,
}

impl StreamCredit {
    pub(super) fn new<B: SessionBackend>(
        class: StreamClass,
        first: FirstCredit,
        backend: &Arc<B>,
        stats: &Arc<TransportStats>,
    ) -> Arc<Self> {
        let first = match class {
            StreamClass::Alarms => first.alarms,
            StreamClass::Telemetry => first.telemetry,
            _ => first.state,
        };
        let backend = backend.clone();
        let counters = stats.clone();
        Arc::new(Self {
            granter: Mutex::new(CreditGranter::new(first)),
            window_bytes: Box::new(move || window_bytes(class, &*backend, &counters)),
            stats: stats.clone(),
            starved: Notify::new(),
            begun: Instant::now(),
        })
    }

    /// Counts a received batch. Fails if the stream had no credit left.
    pub(super) fn receive(&self, cost: u64) -> Result<(), CreditExceeded> {
        self.granter.lock().receive(cost)
    }

    /// Counts a batch as answered, and returns the total credit to send in the batch's ack.
    pub(super) fn answer(&self, cost: u64) -> u64 {
        let window_bytes = (self.window_bytes)();
        let mut granter = self.granter.lock();
        granter.answer(cost);
        let total = granter.grant(window_bytes, self.begun.elapsed());
        if granter.is_starved() {
            self.stats.credit_withheld.add(1);
            self.starved.notify_one();
        }
        total
    }

    /// Checks whether a starved stream can be granted credit now.
    fn recheck(&self) -> CreditCheck {
        let window_bytes = (self.window_bytes)();
        let mut granter = self.granter.lock();
        if !granter.is_starved() {
            return CreditCheck::AlreadyGranted;
        }
        let total = granter.grant(window_bytes, self.begun.elapsed());
        if granter.is_starved() { CreditCheck::StillStarved } else { CreditCheck::Credit(total) }
    }

    /// Whenever the stream is starved, polls the node's load until credit can be granted, and sends the new total to
    /// `credits`. This is needed because a starved stream has no ack due that could carry credit. Returns if the
    /// channel's senders are gone.
    pub(super) async fn watch<T>(&self, credits: mpsc::WeakSender<T>, to_reply: impl Fn(u64) -> T) {
        loop {
            self.starved.notified().await;
            let total = loop {
                sleep_until(Instant::now() + CREDIT_CHECK_INTERVAL).await;
                match self.recheck() {
                    CreditCheck::StillStarved => {}
                    CreditCheck::AlreadyGranted => break None,
                    CreditCheck::Credit(total) => break Some(total),
                }
            };
            let Some(total) = total else { continue };
            let Some(sender) = credits.upgrade() else { return };
            self.stats.credit_frames.add(1);
            // The channel is never full, since it has one slot more than the acks need. If it is closed, the session is
            // over.
            let _over = sender.try_send(to_reply(total));
        }
    }
}
