//! Node profiles: each node's capabilities and its round-trip time to each zone. Nodes report their profiles from
//! memory, so nothing is persisted.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_consensus::boxed_future;
use twin_consensus::peers::PeerLinks;
use twin_core::ids::{GatewayId, SiteId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use super::handle::NodeHandle;
use super::peer_requests::member_request;
use super::voter_rule::Distances;
use crate::limits::{CELL_HEALTH_TIMEOUT, NODE_OFFLINE_AFTER};
use crate::run_blocking;

/// The capability to serve MQTT devices. Only sites with MQTT devices need it; every other capability is needed by all
/// sites.
pub const MQTT_ABILITY: &str = "--mqtt";

/// A node's capabilities, each named by the flag that enables it.
pub(crate) type Abilities = BTreeSet<String>;

/// A node's answer to [`member_request::Profile`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Announcement {
    abilities: Abilities,
    distances: Distances,
}

/// A node's missing capabilities and its round-trip times to the zones. A node that has announced no profile is assumed
/// to lack nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeProfile {
    /// The capabilities that another node has and this node lacks.
    pub(crate) lacks: Abilities,
    pub(crate) distances: Distances,
    /// True if the node did not respond. Its capabilities are then unknown, so it may have a capability that other
    /// nodes lack.
    pub(crate) is_missing: bool,
}

impl NodeProfile {
    /// A capability that a site would lose if leadership moved from this node to `other`.
    pub(crate) fn lost_on<'a>(&'a self, other: &'a Self, uses_mqtt: bool) -> Option<&'a String> {
        other.lacks.difference(&self.lacks).find(|ability| uses_mqtt || *ability != MQTT_ABILITY)
    }
}

impl NodeHandle {
    pub(super) fn announcement(&self) -> Result<Announcement, Refusal> {
        let distances = self.membership.distances(&self.registry.node_table().nodes()?);
        Ok(Announcement { abilities: self.options.abilities.clone(), distances })
    }

    /// Collects the profiles of this node and of the other nodes that respond.
    #[boxed_future]
    pub(crate) async fn profiles(&self) -> Result<BTreeMap<ReplicaId, NodeProfile>, Refusal> {
        let mut silences = self.peers.as_ref().map_or_default(PeerLinks::silences);
        silences.retain(|_, silence| *silence < NODE_OFFLINE_AFTER);
        let ask = async |replica| {
            let asked = timeout(CELL_HEALTH_TIMEOUT, self.ask_node(replica, member_request::Profile));
            Some((replica, asked.await.ok()?.ok()?))
        };
        let others = self.other_nodes().into_iter().map(|other| other.replica);
        let asked: Vec<_> = others.filter(|other| silences.contains_key(other)).map(ask).collect();
        let mut answers: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        answers.push((self.membership.own.replica, self.announcement()?));

        let all: Abilities = answers.iter().flat_map(|(_, answer)| answer.abilities.clone()).collect();
        let profile = |Announcement { abilities, distances }| NodeProfile {
            lacks: &all - &abilities,
            distances,
            is_missing: false,
        };
        Ok(answers.into_iter().map(|(replica, answer)| (replica, profile(answer))).collect())
    }

    /// The sites of a cell that have had MQTT devices, according to its leader.
    #[boxed_future]
    pub(crate) async fn mqtt_sites(&self, cell: CellId) -> Result<BTreeSet<SiteId>, Refusal> {
        if self.role_in(cell).is_active() {
            return self.own_mqtt_sites(cell).await;
        }
        self.ask_leader(cell, member_request::MqttSites(cell)).await
    }

    pub(super) async fn own_mqtt_sites(&self, cell: CellId) -> Result<BTreeSet<SiteId>, Refusal> {
        let cell = self.led_cell(cell)?;
        let Some((name, _)) = self.options.mqtt_gateway.clone() else { return Ok(BTreeSet::new()) };

        run_blocking(move || {
            let mut sites = BTreeSet::new();
            for site in cell.node.registry.sites_in(cell.id)?.into_keys() {
                let gateway = GatewayId { site, name: name.clone() };
                sites.extend(cell.gateways.get(&gateway)?.map(|_| gateway.site));
            }
            Ok(sites)
        })
        .await
    }
}
