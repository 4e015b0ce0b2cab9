//! Paces the attaches of idle devices, so that after a failover, devices with messages to send do not wait behind
//! millions of idle devices.
//!
//! A gateway asks for a quota before each frame of such attaches, so the pending attaches queue on the gateway. The
//! node never delays an attach that it has received, so a session's commands keep their order.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use twin_core::ids::TwinId;

use super::downlink::SessionDownlink;
use crate::frames::device::{AttachQuota, AttachWanted};
use crate::limits::{
    ATTACH_ITEMS_MAX, ATTACH_QUOTA_DELAY, ATTACH_QUOTA_DELAYS_MAX, ATTACH_QUOTA_TIMEOUT, QUIET_HANDSHAKES_MAX,
    SESSION_TWINS_MAX,
};

/// A session's state for paced attaches.
#[derive(Default)]
pub(super) struct BackgroundAttaches {
    /// The gateway's latest request for a quota, and the permit for the response.
    request: Mutex<Option<(AttachQuota, OwnedSemaphorePermit)>>,
    requested: Notify,
    /// The quota that was granted but not yet used. Dropping the sender tells `grant_quotas` to stop waiting for the
    /// quota to be used.
    granted: Mutex<Option<(OwnedSemaphorePermit, oneshot::Sender<()>)>>,
    /// The unattached devices whose `desired` has changed.
    wanted: Mutex<BTreeSet<TwinId>>,
    has_wanted: Notify,
}

impl BackgroundAttaches {
    pub(super) fn request(&self, quota: AttachQuota, response: OwnedSemaphorePermit) {
        *self.request.lock() = Some((quota, response));
        self.requested.notify_one();
    }

    /// Takes the granted quota. The caller holds it until the attaches that it covers are answered.
    pub(super) fn take_quota(&self) -> Option<OwnedSemaphorePermit> {
        self.granted.lock().take().map(|(quota, _)| quota)
    }

    /// Asks the gateway to attach a device at once, without a quota. If [`SESSION_TWINS_MAX`] such requests are already
    /// pending, the device waits for a quota instead.
    pub(super) fn want(&self, twin: &TwinId) {
        let mut wanted = self.wanted.lock();
        if wanted.len() < SESSION_TWINS_MAX && wanted.insert(twin.clone()) {
            self.has_wanted.notify_one();
        }
    }
}

/// Grants the session's attach quotas, and sends its `AttachWanted` frames, until the future is dropped. Sends nothing
/// to a gateway that never asks for a quota.
pub(super) async fn pace_attaches(downlink: Arc<SessionDownlink>, quotas: Arc<Semaphore>) {
    downlink.background.requested.notified().await;
    tokio::join!(grant_quotas(&downlink, quotas), send_wanted(&downlink));
}

async fn grant_quotas(SessionDownlink { background, stats, out, .. }: &SessionDownlink, quotas: Arc<Semaphore>) {
    loop {
        let Some((request, response)) = background.request.lock().take() else {
            background.requested.notified().await;
            continue;
        };
        let Ok(quota) = quotas.clone().acquire_many_owned(request.devices).await else { return };

        if stats.handshakes_open.get() > QUIET_HANDSHAKES_MAX {
            // Keep delaying the quota while many sessions are opening. Count only opened sessions, so that
            // unauthenticated connections cannot prolong the delay.
            for _ in 0..ATTACH_QUOTA_DELAYS_MAX {
                let before = stats.sessions.get();
                sleep_until(Instant::now() + ATTACH_QUOTA_DELAY).await;
                if stats.sessions.get() - before <= QUIET_HANDSHAKES_MAX {
                    break;
                }
            }
        }

        let (unused, used) = oneshot::channel();
        *background.granted.lock() = Some((quota, unused));
        out.send(request, response);
        let _used_or_late = timeout(ATTACH_QUOTA_TIMEOUT, used).await;
        drop(background.take_quota());
    }
}

async fn send_wanted(SessionDownlink { background, calls, out, .. }: &SessionDownlink) {
    loop {
        background.has_wanted.notified().await;
        while !background.wanted.lock().is_empty() {
            let Ok(permit) = calls.clone().acquire_owned().await else { return };
            let twins = std::iter::from_fn(|| background.wanted.lock().pop_first()).take(ATTACH_ITEMS_MAX).collect();
            out.send(AttachWanted { twins }, permit);
        }
    }
}
