//! Notices that tell a gateway which other gateway now serves a device, after the device roamed away or its attach
//! failed.

use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::Notify;
use twin_core::command::LatestAttachment;
use twin_core::ids::TwinId;

use crate::frames::device::{Roamed, RoamedTwin};
use crate::limits::{ATTACH_ITEMS_MAX, SESSION_TWINS_MAX};

/// Maximum number of pending notices: a session's twin limit, plus the same number for failed attaches. Only a gateway
/// that does not read its control stream reaches this limit. If a notice is dropped, the gateway finds out when its
/// next message for the device is refused.
const WAITING_MAX: usize = 2 * SESSION_TWINS_MAX;

/// Notices of roamed devices not yet sent to the gateway: the latest for each device.
#[derive(Default)]
pub(super) struct RoamedTwins {
    waiting: Mutex<HashMap<TwinId, LatestAttachment>>,
    wake: Notify,
}

impl RoamedTwins {
    /// Queues a notice that another gateway serves the device. `held` is the device's latest attachment.
    pub(super) fn note(&self, twin: &TwinId, held: LatestAttachment) {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= WAITING_MAX && !waiting.contains_key(twin) {
            return;
        }
        let is_older = |noted: &LatestAttachment| noted.last > held.last;
        if !waiting.get(twin).is_some_and(is_older) {
            waiting.insert(twin.clone(), held);
        }
        drop(waiting);
        self.wake.notify_one();
    }

    /// Waits until there may be notices to send. Cancel-safe.
    pub(super) async fn wait(&self) {
        self.wake.notified().await;
    }

    /// Takes the next frame of notices, if any are pending.
    pub(super) fn take(&self) -> Option<Roamed> {
        let mut waiting = self.waiting.lock();
        let some: Vec<TwinId> = waiting.keys().take(ATTACH_ITEMS_MAX).cloned().collect();
        let items = some.into_iter().filter_map(|twin| waiting.remove_entry(&twin));
        let items: Vec<RoamedTwin> =
            items.map(|(twin, held)| RoamedTwin { twin, last: held.last, gateway: held.gateway.name }).collect();
        if !waiting.is_empty() {
            self.wake.notify_one();
        }
        (!items.is_empty()).then_some(Roamed { items })
    }
}

#[cfg(test)]
mod tests {
    use twin_core::ids::{GatewayId, GatewayName, SiteId};
    use twin_core::numbers::AttachmentNo;

    use super::*;

    fn held(last: u64) -> LatestAttachment {
        let gateway = GatewayId { site: SiteId::default_site(), name: GatewayName::new("other").unwrap() };
        LatestAttachment { last: AttachmentNo::new(last), gateway }
    }

    fn twin(number: usize) -> TwinId {
        TwinId::new(&format!("t-{number}")).unwrap()
    }

    #[test]
    fn notices_keep_the_latest_attachment_and_are_split_into_frames() {
        let roamed = RoamedTwins::default();
        assert_eq!(roamed.take(), None);
        roamed.note(&twin(0), held(3));
        roamed.note(&twin(0), held(2));
        assert_eq!(roamed.take().unwrap().items[0].last, AttachmentNo::new(3));
        (0..1000).for_each(|number| roamed.note(&twin(number), held(1)));
        let parts: Vec<usize> = std::iter::from_fn(|| roamed.take()).map(|roamed| roamed.items.len()).collect();
        assert_eq!((parts.iter().sum::<usize>(), parts.len()), (1000, 4));
    }

    #[test]
    fn pending_notices_are_bounded() {
        let roamed = RoamedTwins::default();
        (0..WAITING_MAX + 10).for_each(|number| roamed.note(&twin(number), held(1)));
        assert_eq!(roamed.waiting.lock().len(), WAITING_MAX);
    }
}
