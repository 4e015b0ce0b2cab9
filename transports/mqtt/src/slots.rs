//! Clients that are connected, and those that were not let in.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::limits::TOLD_EVERY;

/// Why a client was not let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionReason {
    /// The limit of connected clients is reached.
    Full,
    /// The process has so many files open that the last are kept for others.
    Files,
    /// The client was evicted while signing in, because too many others were too.
    Crowded,
    /// TLS did not come to be: it distrusts the node, or its certificate is odd.
    Tls,
    /// The client did not prove that it is a registered device.
    Credentials,
    /// No node serves devices now, or it is too busy.
    Unavailable,
}

impl RejectionReason {
    /// All reasons.
    pub const ALL: [Self; 6] =
        [Self::Full, Self::Files, Self::Crowded, Self::Tls, Self::Credentials, Self::Unavailable];

    /// Stable name, for metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Files => "open-files",
            Self::Crowded => "crowded",
            Self::Tls => "tls",
            Self::Credentials => "credentials",
            Self::Unavailable => "unavailable",
        }
    }

    /// Advice for the log, on what no client can mend. Refused credentials and failures of TLS are in the audit log.
    fn advice(self) -> Option<&'static str> {
        match self {
            Self::Full => Some("refusing MQTT clients: connection limit reached"),
            Self::Files => {
                Some("refusing MQTT clients: too many open files; raise the process limit (LimitNOFILE, `ulimit -n`)")
            }
            Self::Crowded => Some("dropping unauthenticated MQTT connections: too many clients are connecting at once"),
            Self::Tls | Self::Credentials | Self::Unavailable => None,
        }
    }
}

/// The MQTT server's counters. Created before the server, and readable at any time.
#[derive(Debug, Default)]
pub struct MqttStats {
    connected: AtomicU64,
    not_let_in: [RejectedConnections; RejectionReason::ALL.len()],
}

#[derive(Debug, Default)]
struct RejectedConnections {
    total: AtomicU64,
    /// The time of the last log line about these rejections, and the total then.
    told: Mutex<Option<(Instant, u64)>>,
}

impl MqttStats {
    /// Clients that are connected now, and have signed in. A standby counts those that it sends on.
    pub fn connected(&self) -> u64 {
        self.connected.load(Ordering::Relaxed)
    }

    /// Clients that were not let in for this reason.
    pub fn not_let_in(&self, why: RejectionReason) -> u64 {
        self.not_let_in[why as usize].total.load(Ordering::Relaxed)
    }

    pub(crate) fn count(&self, why: RejectionReason) {
        if let (Some(clients), Some(advice)) = (self.count_and_tell(why), why.advice()) {
            tracing::warn!(clients, reason = why.name(), "{advice}");
        }
    }

    /// Gives how many there were since the log had them, if they are due there again.
    fn count_and_tell(&self, why: RejectionReason) -> Option<u64> {
        let count = &self.not_let_in[why as usize];
        let total = count.total.fetch_add(1, Ordering::Relaxed) + 1;
        let mut told = count.told.lock();
        let told_of = match *told {
            Some((at, _)) if at.elapsed() < TOLD_EVERY => return None,
            Some((_, total)) => total,
            None => 0,
        };
        *told = Some((Instant::now(), total));
        Some(total.saturating_sub(told_of))
    }
}

/// Places for clients that have signed in.
pub(crate) struct ClientSlots {
    free: Semaphore,
    max: usize,
    stats: Arc<MqttStats>,
}

/// A client's connection slot, freed when dropped.
pub(crate) struct ClientSlot<'a> {
    _permit: SemaphorePermit<'a>,
    stats: &'a MqttStats,
}

impl Drop for ClientSlot<'_> {
    fn drop(&mut self) {
        self.stats.connected.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ClientSlots {
    pub(crate) fn new(max: usize, stats: Arc<MqttStats>) -> Self {
        Self { free: Semaphore::new(max), max, stats }
    }

    /// `None`: there is none, which is counted.
    pub(crate) fn take(&self) -> Option<ClientSlot<'_>> {
        let Ok(permit) = self.free.try_acquire() else {
            self.stats.count(RejectionReason::Full);
            return None;
        };
        self.stats.connected.fetch_add(1, Ordering::Relaxed);
        Some(ClientSlot { _permit: permit, stats: &self.stats })
    }

    /// Resolves when all have left.
    pub(crate) async fn all_free(&self) {
        // Never closed.
        let _ = self.free.acquire_many(self.max as u32).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_finds_no_place_is_counted_and_the_log_tells_of_all_of_them_once_in_a_while() {
        let stats = Arc::<MqttStats>::default();
        let places = ClientSlots::new(2, stats.clone());
        let (first, _second) = (places.take().unwrap(), places.take().unwrap());
        assert!(places.take().is_none() && places.take().is_none());
        assert_eq!((stats.connected(), stats.not_let_in(RejectionReason::Full)), (2, 2));
        drop(first);
        assert!(stats.connected() == 1 && places.take().is_some());
        assert_eq!(stats.count_and_tell(RejectionReason::Full), None, "it has just told of the first");
        tokio::time::advance(TOLD_EVERY).await;
        assert_eq!(stats.count_and_tell(RejectionReason::Full), Some(3), "those since the first");
        assert_eq!(stats.count_and_tell(RejectionReason::Crowded), Some(1));
    }
}
