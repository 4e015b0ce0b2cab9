//! The controller's loop, its balancing setting and its status.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use twin_consensus::{LeaderHandle, boxed_future};
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use super::model::{Action, Step};
use super::observer::Observer;
use super::plan::next_step;
use super::presence::Presence;
use crate::cell::CellHandle;
use crate::limits::{CONTROLLER_INTERVAL, SETTLE_AFTER_FAILURE, SETTLE_TIME};
use crate::node::{NodeHandle, member_request};
use crate::registry::RegistryHandle;

/// The controller's state on each node.
pub(crate) struct ControllerState {
    started: Instant,
    speedup: u32,
    pub(super) presences: Mutex<BTreeMap<ReplicaId, Presence>>,
    activity: Mutex<Option<String>>,
    cells_needed: Mutex<Option<u64>>,
    /// Held during the removal of a node.
    pub(crate) removals: tokio::sync::Mutex<()>,
}

impl ControllerState {
    pub(crate) fn new(speedup: u32) -> Self {
        Self {
            started: Instant::now(),
            speedup,
            presences: Mutex::default(),
            activity: Mutex::default(),
            cells_needed: Mutex::default(),
            removals: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.started.elapsed() * self.speedup
    }

    pub(crate) fn note_stop(&self, replica: ReplicaId) {
        self.presences.lock().entry(replica).or_default().plan_outage(self.now());
    }
}

/// The controller's settings and current activity.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BalanceStatus {
    /// Whether the controller adds cells, and moves sites to balance load.
    pub is_enabled: bool,
    /// The current step and its reason, or the reason for waiting; `None` if there is nothing to do.
    pub activity: Option<String>,
    /// The number of further cells that the nodes and their load require. Known only while balancing is on.
    pub cells_needed: Option<u64>,
    /// The capability flags that each node lacks and other nodes have, by node name. Omits nodes that lack none.
    pub lacking: BTreeMap<String, Vec<String>>,
}

impl RegistryHandle {
    /// Returns the controller's status, which is available only on the registry's leader.
    pub async fn balance_status(&self) -> Result<BalanceStatus, Refusal> {
        self.node.first_cell().committed_before().await?;
        let mut profiles = self.node.profiles().await?;
        let lacking = self.node.registry.node_table().members()?.into_iter().filter_map(|member| {
            let lacks = profiles.remove(&member.replica)?.lacks;
            (!lacks.is_empty()).then(|| (member.name, Vec::from_iter(lacks)))
        });

        Ok(BalanceStatus {
            lacking: lacking.collect(),
            is_enabled: self.node.registry.cluster()?.balances,
            activity: self.node.controller.activity.lock().clone(),
            cells_needed: *self.node.controller.cells_needed.lock(),
        })
    }

    /// Enables or disables balancing, which adds cells and moves sites to even out load.
    pub async fn set_balance(&self, is_enabled: bool) -> Result<(), Refusal> {
        self.node.registry.edit_cluster(|cluster| cluster.balances = is_enabled).await?;
        *self.node.controller.activity.lock() = Some(STARTING.to_owned());
        Ok(())
    }
}

const STARTING: &str = "checking the nodes and cells";

#[derive(Default)]
struct Controller {
    observer: Observer,
    is_levelling: bool,
    /// When the controller last began to move each site out of a cell. Used to delay retries, since a move that keeps
    /// failing would keep its site unavailable.
    sent: BTreeMap<(CellId, SiteId), Duration>,
    /// The last step that failed, and when.
    failure: Option<(String, Duration)>,
}

/// Runs the controller while this node leads the registry.
#[boxed_future]
pub(crate) async fn run_controller(first: CellHandle, _lead: LeaderHandle) {
    let node = first.node();
    let mut controller = Controller::default();
    *node.controller.activity.lock() = node.registry.has_further_cells().then(|| STARTING.to_owned());
    while first.pause(CONTROLLER_INTERVAL).await {
        let activity = controller.round(node).await.unwrap_or_else(|refusal| Some(refusal.to_string()));
        *node.controller.activity.lock() = activity;
    }
}

impl Controller {
    /// Carries out at most one step of the plan. Returns a description of the current activity, or `None` if there is
    /// nothing to do.
    async fn round(&mut self, node: &NodeHandle) -> Result<Option<String>, Refusal> {
        if !node.registry.has_further_cells() && !node.registry.cluster()?.balances {
            return Ok(None);
        }

        let mut cluster = self.observer.observe(node).await?;
        *node.controller.cells_needed.lock() = super::sites::cells_needed(&cluster);

        let now = node.controller.now();
        self.failure.take_if(|(_, at)| now > *at + SETTLE_TIME);
        self.sent.retain(|_, at| now < *at + SETTLE_AFTER_FAILURE);
        cluster.is_levelling = self.is_levelling;
        cluster.pause = cluster.pause.or_else(|| Some(self.failure.clone()?.0));
        for cell in &mut cluster.cells {
            if let Some(load) = cell.report.as_mut().and_then(|report| report.load.as_mut()) {
                load.movable.retain(|site| !self.sent.contains_key(&(cell.row.cell, site.id.clone())));
            }
        }

        let Step { action, text } = match next_step(&cluster) {
            Ok(Some(step)) => step,
            Ok(None) => {
                self.is_levelling = false;
                return Ok(None);
            }
            Err(reason) => return Ok(Some(reason)),
        };

        tracing::info!("controller: {text}");
        *node.controller.activity.lock() = Some(text.clone());
        if let Err(refusal) = self.carry_out(node, action).await {
            tracing::info!(%refusal, "the controller's step failed, and will be planned again");
            self.failure =
                Some((format!("{text}; this failed, and will be retried: {refusal}"), node.controller.now()));
        }
        Ok(Some(text))
    }

    #[boxed_future]
    async fn carry_out(&mut self, node: &NodeHandle, action: Action) -> Result<(), Refusal> {
        match action {
            Action::SetVoters { seen, voters, leaving } => {
                node.registry.set_voters_of_cell(&seen, voters, leaving).await
            }
            Action::MoveLeader { cell, to } if node.role_in(cell).is_active() => node.hand_over_cell(cell, to).await,
            Action::MoveLeader { cell, to } => node.ask_leader(cell, member_request::HandOver { cell, to }).await,
            Action::AddCell { name, near } => Ok(node.registry().add_cell(&name, Some(&near), None).await.map(drop)?),
            Action::RemoveCell { name } => {
                node.registry.remove_cell(&name).await.map_err(|error| Refusal::Invalid { message: error.to_string() })
            }
            Action::MoveSite { site, from, to } => {
                self.is_levelling = true;
                let seen = node.registry.latest_move(&site)?;
                if node
                    .registry
                    .begin_auto_move(&site, seen.as_ref(), (from, to), "to balance the load".to_owned())
                    .await?
                {
                    self.sent.insert((from, site), node.controller.now());
                    node.moves.wake.notify_one();
                }
                Ok(())
            }
        }
    }
}
