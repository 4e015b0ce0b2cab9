//! Builds the controller's model of the cluster, and remembers how long each state has lasted.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use super::model::{CellModel, CellReport, ClusterModel, Fitness, NodeModel};
use super::sites::AUTO_CELL_PREFIX;
use crate::limits::{CELL_HEALTH_TIMEOUT, DRAIN_LIFE, REPLICA_MOVE_TIMEOUT, SETTLE_TIME, VOTE_MOVES_AFTER};
use crate::node::membership::overview::NodeState;
use crate::node::profiles::{MQTT_ABILITY, NodeProfile};
use crate::node::{NodeHandle, member_request};
use crate::registry::directory::CellRow;
use crate::{DiskView, run_blocking};

/// Tracks each key's latest value, and when the key took that value.
struct Ages<K, V>(BTreeMap<K, (V, Duration)>);

impl<K, V> Default for Ages<K, V> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord, V: Copy + PartialEq> Ages<K, V> {
    fn observe(&mut self, key: K, value: V, now: Duration) -> Duration {
        let known = self.0.entry(key).or_insert((value, now));
        if known.0 != value {
            *known = (value, now);
        }
        now.saturating_sub(known.1)
    }
}

/// The controller's observations over time. Discarded when this node stops leading the registry, because a node that
/// was partitioned has seen all other nodes as offline.
#[derive(Default)]
pub(super) struct Observer {
    offline: Ages<ReplicaId, bool>,
    leaders: Ages<CellId, Option<ReplicaId>>,
    targets: Ages<CellId, Option<ReplicaId>>,
    unfit_targets: Ages<CellId, bool>,
    withdrawals: BTreeMap<CellId, (ReplicaId, Duration)>,
}

impl Observer {
    pub(super) async fn observe(&mut self, node: &NodeHandle) -> Result<ClusterModel, Refusal> {
        let cluster = node.registry.cluster()?;

        let registry = node.registry.clone();
        let moving =
            if cluster.balances { run_blocking(move || registry.moves_under_way()).await? } else { Vec::new() };
        let rows = node.registry.cells()?;
        let with_load = cluster.balances && moving.is_empty();
        let reports = join_all(rows.iter().map(|row| fetch_report(node, row.cell, with_load))).await;
        let profiles = node.profiles().await?;

        let now = node.controller.now();
        let nodes = self.nodes(node, profiles, now)?;
        let mut cells: Vec<_> =
            rows.into_iter().zip(reports).map(|(row, report)| self.cell(row, report, &nodes, now)).collect();

        for cell in cells.iter_mut().filter(|cell| cell.report.is_none() && cell.is_settled) {
            let CellRow { name, recovery: None, follows: None, .. } = &cell.row else { continue };
            cell.is_abandoned = name.starts_with(AUTO_CELL_PREFIX) && node.registry.empty_cell(name).is_ok();
        }

        if nodes.iter().any(|node| node.profile.lacks.contains(MQTT_ABILITY)) {
            let ask = async |cell: &mut CellModel| cell.mqtt_sites = node.mqtt_sites(cell.row.cell).await.ok();
            let asked: Vec<_> = cells.iter_mut().filter(|cell| cell.report.is_some()).map(ask).collect();
            join_all(asked).await;
        }

        // A site move pauses balancing only while all cells respond. Otherwise a move that waits for a cell that is
        // down would pause balancing indefinitely.
        let moving = moving.first().filter(|_| cells.iter().all(|cell| cell.report.is_some()));
        let held = node.moves.holds.is_held().then(|| "waiting for a backup or another read of all cells".to_owned());
        Ok(ClusterModel {
            cells,
            nodes,
            preferred: cluster.preferred,
            balances: cluster.balances,
            is_levelling: false,
            pause: held.or_else(|| Some(format!("waiting for site {} to finish its move", moving?))),
        })
    }

    fn cell(&mut self, row: CellRow, report: Option<CellReport>, nodes: &[NodeModel], now: Duration) -> CellModel {
        let is_unfit = nodes.iter().any(|node| Some(node.replica) == row.target() && node.fitness > Fitness::Settling);
        let stays_unfit = self.unfit_targets.observe(row.cell, is_unfit, now) >= SETTLE_TIME && is_unfit;
        self.withdrawals.retain(|_, (_, at)| now < *at + REPLICA_MOVE_TIMEOUT);
        if let Some(target) = row.target().filter(|target| row.leaving == Some(*target)) {
            self.withdrawals.insert(row.cell, (target, now));
        }
        CellModel {
            is_settled: self.leaders.observe(row.cell, report.as_ref().map(|report| report.leader), now) >= SETTLE_TIME,
            is_overdue: self.targets.observe(row.cell, row.target(), now) >= REPLICA_MOVE_TIMEOUT || stays_unfit,
            is_abandoned: false,
            mqtt_sites: None,
            failed_target: self.withdrawals.get(&row.cell).map(|(target, _)| *target),
            report: report.filter(|_| row.recovery.is_none() && row.follows.is_none()),
            row,
        }
    }

    fn nodes(
        &mut self,
        node: &NodeHandle,
        mut profiles: BTreeMap<ReplicaId, NodeProfile>,
        now: Duration,
    ) -> Result<Vec<NodeModel>, Refusal> {
        let rows = node.registry.node_table().nodes()?;
        let overview = node.first_cell().overview()?;
        // `rows` and `overview.nodes` are both ordered by node number. They are paired by position, because names may
        // repeat during a node replacement.
        if overview.active.is_none() || rows != node.registry.node_table().nodes()? {
            return Err(twin_consensus::refusals::owner_changed());
        }

        let mut presences = node.controller.presences.lock();
        let nodes = rows.into_iter().zip(overview.nodes).map(|((_, row), view)| {
            let presence = presences.entry(row.replica).or_default();
            let is_drained = view.draining == Some(true);
            if is_drained {
                presence.plan_outage(now);
            }

            let age = self.offline.observe(row.replica, view.state == NodeState::Away, now);
            let profile =
                profiles.remove(&row.replica).unwrap_or(NodeProfile { is_missing: true, ..NodeProfile::default() });
            let settling = presence.settling(now).or_else(|| profile.is_missing.then(|| "responds slowly".to_owned()));
            let fitness = match view.state {
                _ if row.is_leaving => Fitness::Leaving,
                NodeState::Away if age >= if is_drained { DRAIN_LIFE } else { VOTE_MOVES_AFTER } => Fitness::Lost,
                NodeState::Away => Fitness::Offline,
                NodeState::Joining => Fitness::Unfit,
                _ if is_drained || view.disk.is_some_and(|disk| disk != DiskView::Well) => Fitness::Unfit,
                _ if settling.is_none() && !node.membership.has_slow_disk(row.replica) => Fitness::Ready,
                _ => Fitness::Settling,
            };

            NodeModel { replica: row.replica, name: row.name, zone: row.zone, fitness, settling, profile }
        });

        Ok(nodes.collect())
    }
}

/// Fetches a cell's report from its leader. Returns `None` on failure, including when the leader's release does not
/// support the request.
pub(crate) async fn fetch_report(node: &NodeHandle, cell: CellId, with_load: bool) -> Option<CellReport> {
    if node.role_in(cell).is_active() {
        return node.report_cell(cell, with_load).await.ok();
    }
    timeout(CELL_HEALTH_TIMEOUT, node.ask_leader(cell, member_request::Report { cell, with_load })).await.ok()?.ok()
}
