//! The limit on connected clients, and the counters of connected and refused clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use crate::limits::REJECTION_LOG_INTERVAL;

/// Why a client was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionReason {
    /// The limit of connected clients is reached.
    Full,
    /// The process is near its limit of open files, and the remaining file descriptors are reserved for other uses.
    Files,
    /// The client was dropped before it authenticated, because there were too many unauthenticated connections.
    Crowded,
    /// The TLS handshake failed, for example because the client distrusts the node or has an invalid certificate.
    Tls,
    /// The client did not prove that it is a registered device, or its client id or WebSocket upgrade was invalid.
    Credentials,
    /// No node currently serves devices, or the serving node is too busy.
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

    /// The warning to log for problems that only the operator can fix. Refused credentials and TLS failures go to the
    /// audit log instead.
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
    rejected_count: [RejectedConnections; RejectionReason::ALL.len()],
}

#[derive(Debug, Default)]
struct RejectedConnections {
    total: AtomicU64,
    /// The time of the last log line about these rejections, and the value of `total` at that time.
    last_logged: Mutex<Option<(Instant, u64)>>,
}

impl MqttStats {
    /// The number of authenticated clients that are currently connected. On a standby, this counts the connections that
    /// it forwards.
    pub fn connected(&self) -> u64 {
        self.connected.load(Ordering::Relaxed)
    }

    /// The number of clients that were refused for this reason.
    pub fn rejected_count(&self, why: RejectionReason) -> u64 {
        self.rejected_count[why as usize].total.load(Ordering::Relaxed)
    }

    pub(crate) fn count(&self, why: RejectionReason) {
        if let (Some(clients), Some(advice)) = (self.count_for_log(why), why.advice()) {
            tracing::warn!(clients, reason = why.name(), "{advice}");
        }
    }

    /// Counts a rejection. If a log line is due, returns the number of rejections since the last log line.
    fn count_for_log(&self, why: RejectionReason) -> Option<u64> {
        let count = &self.rejected_count[why as usize];
        let total = count.total.fetch_add(1, Ordering::Relaxed) + 1;
        let mut last_logged = count.last_logged.lock();
        let logged_total = match *last_logged {
            Some((at, _)) if at.elapsed() < REJECTION_LOG_INTERVAL => return None,
            Some((_, total)) => total,
            None => 0,
        };
        *last_logged = Some((Instant::now(), total));
        Some(total.saturating_sub(logged_total))
    }
}

/// The slots that limit the number of authenticated clients.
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

    /// Takes a slot. If none is free, counts a rejection and returns `None`.
    pub(crate) fn take(&self) -> Option<ClientSlot<'_>> {
        let Ok(permit) = self.free.try_acquire() else {
            self.stats.count(RejectionReason::Full);
            return None;
        };
        self.stats.connected.fetch_add(1, Ordering::Relaxed);
        Some(ClientSlot { _permit: permit, stats: &self.stats })
    }

    /// Waits until all slots are free.
    pub(crate) async fn all_free(&self) {
        // The semaphore is never closed.
        let _ = self.free.acquire_many(self.max as u32).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn clients_over_the_limit_are_counted_and_logged_periodically() {
        let stats = Arc::<MqttStats>::default();
        let slots = ClientSlots::new(2, stats.clone());
        let (first, _second) = (slots.take().unwrap(), slots.take().unwrap());
        assert!(slots.take().is_none() && slots.take().is_none());
        assert_eq!((stats.connected(), stats.rejected_count(RejectionReason::Full)), (2, 2));
        drop(first);
        assert!(stats.connected() == 1 && slots.take().is_some());
        assert_eq!(stats.count_for_log(RejectionReason::Full), None, "it has just told of the first");
        tokio::time::advance(REJECTION_LOG_INTERVAL).await;
        assert_eq!(stats.count_for_log(RejectionReason::Full), Some(3), "those since the first");
        assert_eq!(stats.count_for_log(RejectionReason::Crowded), Some(1));
    }
}
