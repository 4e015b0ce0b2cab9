//! Tracks how long each node has been up, and whether its last outage was planned. Every node tracks this, so that the
//! history is available on whichever node runs the controller next.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use twin_consensus::peers::wire::DiskCondition;

use crate::limits::{CONTROLLER_INTERVAL, SETTLE_AFTER_FAILURE, SETTLE_TIME, STOP_NOTICE_TIMEOUT};
use crate::node::{NodeHandle, member_request};

/// One node's uptime and outages, by the controller's clock.
#[derive(Debug, Default)]
pub(crate) struct Presence {
    /// When the node came up; `None` if it is silent or its disk does not accept writes.
    up_since: Option<Duration>,
    has_failed: bool,
    /// When the node last announced a stop, or was seen drained.
    planned_at: Option<Duration>,
}

impl Presence {
    pub(super) fn observe(&mut self, is_up: bool, now: Duration) {
        if is_up {
            self.up_since.get_or_insert(now);
        } else if self.up_since.take().is_some() {
            self.has_failed = self.planned_at.is_none_or(|at| now > at + SETTLE_TIME);
        }
    }

    pub(super) fn plan_outage(&mut self, now: Duration) {
        self.planned_at = Some(now);
    }

    /// Describes why the node is not given work yet, and for how much longer; `None` once it has settled.
    pub(super) fn settling(&self, now: Duration) -> Option<String> {
        let (cause, wait) = if self.has_failed {
            ("was silent or could not write, without notice", SETTLE_AFTER_FAILURE)
        } else {
            ("has recently started or resumed", SETTLE_TIME)
        };

        let until = (self.up_since.unwrap_or(now) + wait).max(self.planned_at.map_or(now, |at| at + SETTLE_TIME));
        let minutes = until.saturating_sub(now).as_millis().div_ceil(60_000);
        (now < until).then(|| format!("{cause}, and gets work again within {minutes} min"))
    }
}

impl NodeHandle {
    /// Updates each node's `Presence` from the disk status that the node reports periodically. Runs until this node
    /// stops.
    pub(crate) async fn watch_presence(self) {
        let Some(peers) = &self.peers else { return };
        let me = self.membership.own.replica;
        while self.first_cell().pause(CONTROLLER_INTERVAL).await {
            let conditions = peers.conditions();
            let members = self.membership.roster().members();
            let mut presences = self.controller.presences.lock();
            presences.retain(|replica, _| members.iter().any(|member| member.replica == *replica));
            for member in members {
                let is_up =
                    member.replica == me || conditions.get(&member.replica).is_some_and(DiskCondition::takes_writes);
                presences.entry(member.replica).or_default().observe(is_up, self.controller.now());
            }
        }
    }

    /// Tells the other nodes that this stop is planned. The only effect of a missed notice is a longer wait before this
    /// node is given work again.
    pub(crate) async fn announce_stop(&self) {
        if self.registry.has_further_cells() {
            let sent = self
                .other_nodes()
                .into_iter()
                .map(|other| self.ask_node(other.replica, member_request::Stopping(self.membership.own.replica)));
            drop(timeout(STOP_NOTICE_TIMEOUT, join_all(sent)).await);
        }
    }
}
