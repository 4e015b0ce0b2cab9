//! Questions that the cells of a cluster ask each other, on whichever nodes lead them.

use std::sync::Weak;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::{CellId, OwnerOrder};
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use super::changes::ChangeTask;
use super::claims::FreedIdFloors;
use super::cluster::{Cluster, ClusterInner};
use super::id_checks::{self, IdCheck};
use super::moves::MoveTask;
use super::nearness::AutoMoveRequest;
use super::site_release::SiteRelease;
use crate::FIRST_CELL;
use crate::directory::ClaimRow;
use crate::directory::moves::PlacedBy;
use crate::gateways::GatewayRow;
use crate::limits::QUESTION_TIMEOUT;
use crate::routing::NodeRole;

/// A request from one member to another. Asked again after an answer was lost, it changes nothing more.
#[derive(Serialize, Deserialize)]
pub(super) enum MemberRequest {
    /// Have earlier releases refuse this node's files.
    RaiseFormat,
    /// The node with this replica stands in this zone. To the leader of the first cell.
    Zone(ReplicaId, String),
    /// Asks one of the cell's voters for the replica that leads it.
    Leader(CellId),
    /// Asks a node for its relation to the group of a further cell.
    Standing(CellId),
    /// Was this group removed or given up? To any node.
    GivenUp(CellId),
    /// The first of these groups is recovered as the second, with floors in this span. To the leader of the first cell.
    Recovered(CellId, CellId, u64),
    /// May these sites of a further cell have twins of these ids? To the leader of the first cell.
    Claims(CellId, Vec<(TwinId, SiteId)>),
    /// Asks a cell's leader which of these ids have no twin there. The cell then makes none by their claims up to these
    /// numbers.
    Free(CellId, Vec<(TwinId, Option<u64>)>),
    /// Begin the site in this cell. To the leader of the first cell.
    Place(SiteId, CellId),
    /// A further cell has deleted all of a site. To the leader of the first cell.
    Release(SiteRelease),
    /// Have the site move to this cell, or stay there, for this reason. To the leader of the first cell.
    Move(SiteId, CellId, String, PlacedBy),
    /// Asks the leader of a cell where gateways reach it, and how far its nearest other voter is.
    Reach(CellId),
    /// Asks the leader of the first cell for a move that the rule of nearness wants.
    MoveNearer(AutoMoveRequest),
    /// A task for the leader of this cell in the move of a site with this number.
    MoveTask(CellId, SiteId, u64, MoveTask),
    /// A task for the leader of this cell in a change of many twins.
    ChangeTask(CellId, ChangeTask),
    /// Asks the leader of the site's cell for the credential that a gateway must prove.
    Credential(GatewayId),
    /// Asks the owner of the site's twins for its position among all owners.
    Owner(SiteId),
    /// How a cell is. To its leader.
    Health(CellId),
    /// See [`Cluster::proven_placement`]. To the leader of the first cell.
    Placement,
    /// The key that keys of MQTT devices are derived from, made if there is none. To the leader of the first cell.
    DeviceMasterKey,
    /// Have this AWS certificate, by the SHA-256 of its public key, stand for things of the site of a further cell. To the leader of the first cell.
    PlaceCertificate(SiteId, [u8; 32]),
    /// The certificate stands for nothing of the site any more. To the leader of the first cell.
    ForgetCertificate(SiteId, [u8; 32]),
    /// Asks a node for its round trips to the others.
    RoundTrips,
    /// Asks a node for the time by its wall clock.
    WallClock,
    /// Do these ids belong to other sites than those that want them? To the leader of this cell.
    CheckIds(CellId, IdCheck, Vec<(TwinId, SiteId)>),
}

/// Outcome of each claim of a question.
pub(super) type ClaimResults = Vec<Result<ClaimRow, Refusal>>;

impl Cluster {
    /// Asks the node that leads a cell, if that is another one.
    pub(super) async fn ask_leader<A: DeserializeOwned>(
        &self,
        cell: CellId,
        question: &MemberRequest,
    ) -> Result<A, Refusal> {
        let NodeRole::Standby { active: Some(leader) } = self.role_in(cell) else { return Err(owner_changed()) };
        self.ask_node(leader.replica, question).await
    }

    /// Asks another node.
    pub(super) async fn ask_node<A: DeserializeOwned>(
        &self,
        node: ReplicaId,
        question: &MemberRequest,
    ) -> Result<A, Refusal> {
        let peers = self.inner.node.peers.as_ref().ok_or_else(owner_changed)?;
        match timeout(QUESTION_TIMEOUT, peers.ask(node, question)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => {
                tracing::debug!(%error, node, "a node does not answer what it is asked about a cell");
                Err(owner_changed())
            }
            Err(_) => Err(owner_changed()),
        }
    }

    async fn answer(&self, question: MemberRequest) -> Vec<u8> {
        match question {
            MemberRequest::RaiseFormat => encoded(&self.raise_format().await),
            MemberRequest::Zone(replica, zone) => encoded(&self.inner.node.registry.set_zone(replica, zone).await),
            MemberRequest::Leader(cell) => encoded(&Ok::<_, Refusal>(self.leader_seen_here(cell))),
            MemberRequest::Standing(group) => encoded(&Ok::<_, Refusal>(self.standing(group))),
            MemberRequest::GivenUp(group) => encoded(&self.is_given_up(group)),
            MemberRequest::Recovered(old, into, span) => {
                encoded(&self.inner.node.registry.replace_group(old, into, span).await)
            }
            MemberRequest::Claims(cell, wanted) => encoded(&self.grant_claims(cell, wanted).await),
            MemberRequest::Free(cell, ids) => encoded::<FreedIdFloors>(&match self.part_of(cell) {
                Some(part) => part.free_ids(ids).await,
                None => Err(owner_changed()),
            }),
            MemberRequest::Place(site, cell) => encoded(&self.inner.node.registry.place_site(&site, cell).await),
            MemberRequest::Move(site, cell, reason, by) => encoded(&self.begin_move(&site, cell, reason, by).await),
            MemberRequest::Reach(cell) => encoded(&self.reach_of(cell)),
            MemberRequest::MoveNearer(wanted) => encoded(&self.grant_nearer_move(wanted).await),
            MemberRequest::Release(release) => encoded(&self.take_release(release).await),
            MemberRequest::MoveTask(cell, site, number, task) => encoded(&match self.part_of(cell) {
                Some(part) => part.carry_out_task(&site, number, task).await,
                None => Err(owner_changed()),
            }),
            MemberRequest::ChangeTask(cell, task) => encoded(&match self.part_of(cell) {
                Some(part) => part.carry_out_change_task(task).await,
                None => Err(owner_changed()),
            }),
            MemberRequest::Credential(gateway) => {
                encoded::<Option<GatewayRow>>(&match self.leads_site(&gateway.site) {
                    Some(cluster) => cluster.credential_row(&gateway).await,
                    None => Err(owner_changed()),
                })
            }
            MemberRequest::Owner(site) => encoded::<OwnerOrder>(&match self.leads_site(&site) {
                Some(cluster) => cluster.proven_owner(&site).await,
                None => Err(owner_changed()),
            }),
            MemberRequest::Health(cell) => encoded(&self.health_of_cell(cell)),
            MemberRequest::RoundTrips => encoded(&self.round_trips_from_here()),
            MemberRequest::WallClock => encoded(&Ok::<_, Refusal>(self.inner.node.clock.wall())),
            MemberRequest::CheckIds(cell, check, ids) => encoded(&id_checks::answer(self, cell, check, ids).await),
            MemberRequest::Placement => encoded(&self.placement_here().await),
            MemberRequest::DeviceMasterKey => encoded(&self.make_device_master_key().await),
            MemberRequest::PlaceCertificate(site, sha256) => {
                encoded(&self.inner.node.registry.place_certificate(&site, &sha256).await)
            }
            MemberRequest::ForgetCertificate(site, sha256) => {
                encoded(&self.inner.node.registry.revoke_aws_certificate(&site, &sha256).await)
            }
        }
    }

    /// Begins a site in a further cell, through whichever node leads the first one.
    pub async fn place_site(&self, site: &SiteId, cell: CellId) -> Result<(), Refusal> {
        if self.role_in(FIRST_CELL).is_active() {
            return self.inner.node.registry.place_site(site, cell).await;
        }
        self.ask_leader(FIRST_CELL, &MemberRequest::Place(site.clone(), cell)).await
    }
}

/// Answers a question of another node, as it came.
pub(super) async fn answer(cluster: Weak<ClusterInner>, question: Vec<u8>) -> Vec<u8> {
    let Some(inner) = cluster.upgrade() else { return encoded::<()>(&Err(owner_changed())) };
    match rmp_serde::from_slice(&question) {
        Ok(question) => Cluster::of(inner).answer(question).await,
        Err(error) => encoded::<()>(&Err(Refusal::Invalid { message: error.to_string() })),
    }
}

fn encoded<T: Serialize>(answer: &Result<T, Refusal>) -> Vec<u8> {
    // Plain records always encode.
    rmp_serde::to_vec(answer).unwrap_or_default()
}
