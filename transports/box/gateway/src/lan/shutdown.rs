//! Graceful shutdown of a relaying gateway. If it is the proxy, it first releases the uplink. It then keeps relaying
//! until the other gateways have another route.

use tokio::time::timeout;
use twin_transports::frames::uplink::{Release, Uplink};

use super::neighbourhood::Neighbourhood;
use crate::limits::{LEAVE_TIMEOUT, PASSENGERS_LEAVE_WITHIN};
use crate::shared::GatewayShared;

impl Neighbourhood {
    /// Returns once this gateway relays no more sessions, or after `LEAVE_TIMEOUT`. The handover is best effort: any
    /// gateway that is still relayed finds another route by itself.
    pub(crate) async fn leave(&self, shared: &GatewayShared) {
        let mut released = None;
        self.change(|state| {
            let Uplink { one, holder, epoch, .. } = &state.uplink;
            let holds = *one && holder.as_ref() == Some(&self.me) && state.carrier().is_some();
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
            // Wait until the node announces the next proxy. The relayed gateways get that announcement at the same
            // time, and then switch routes.
            drop(changes.wait_for(|state| state.has_stopped_relaying() || state.carrier().is_none()).await);
            self.until_none_relayed().await;
        };
        drop(timeout(LEAVE_TIMEOUT, left).await);
    }

    /// Waits until no session is relayed any more, for at most `PASSENGERS_LEAVE_WITHIN`.
    pub(super) async fn until_none_relayed(&self) {
        let mut passengers = self.passengers.subscribe();
        drop(timeout(PASSENGERS_LEAVE_WITHIN, passengers.wait_for(|passengers| *passengers == 0)).await);
    }
}
