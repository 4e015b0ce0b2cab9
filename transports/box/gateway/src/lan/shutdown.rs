//! A gateway that others go through stops. If it holds the uplink it gives that back first; then it carries the others until they have another way.

use tokio::time::timeout;
use twin_transports::frames::uplink::{Release, Uplink};

use super::neighbourhood::Neighbourhood;
use crate::limits::{LEAVE_TIMEOUT, PASSENGERS_LEAVE_WITHIN};
use crate::shared::GatewayShared;

impl Neighbourhood {
    /// Returns when nobody goes through this gateway any more, or when it was long enough. Nothing depends on it: who is left finds another way.
    pub(crate) async fn leave(&self, shared: &GatewayShared) {
        let mut released = None;
        self.change(|state| {
            let Uplink { one, takes_release, holder, epoch, .. } = &state.uplink;
            let holds = *one && *takes_release && holder.as_ref() == Some(&self.me) && state.carrier().is_some();
            released = holds.then_some(*epoch);
            (state.is_leaving, state.released) = (true, released);
            true
        });
        if let Some(epoch) = released {
            self.say(Release { epoch });
            shared.control_wake.notify_one();
        }
        let mut changes = self.watch();
        let left = async {
            // The others hear from the node when it does.
            drop(changes.wait_for(|state| state.sends_others_away() || state.carrier().is_none()).await);
            self.until_empty().await;
        };
        drop(timeout(LEAVE_TIMEOUT, left).await);
    }

    /// Waits until nobody goes through this gateway any more, or long enough.
    pub(super) async fn until_empty(&self) {
        let mut passengers = self.passengers.subscribe();
        drop(timeout(PASSENGERS_LEAVE_WITHIN, passengers.wait_for(|passengers| *passengers == 0)).await);
    }
}
