//! Requests between nodes, other than Raft's own.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use twin_consensus::boxed_future;
use twin_consensus::refusals::owner_changed;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::{CellId, OwnerOrder, WallTime};
use twin_core::refusal::Refusal;
use twin_core::request::TypedRequest;
use twin_storage::consensus::{LogId, ReplicaId};

use super::handle::NodeHandle;
use super::profiles::Announcement;
use super::relay::RelayRequest;
use crate::cell::gateways::GatewayRow;
use crate::cell::sites::SiteRelease;
use crate::cell::{CellReplica, FreedIdFloors, IdCheck, IdCheckResults, answer_id_check};
use crate::feature::{answer_feature_request, response_to};
use crate::limits::PEER_REQUEST_TIMEOUT;
use crate::node::routing::NodeRole;
use crate::registry::auto_placement::{AutoMoveAnswer, AutoMoveRequest, CellLeaderInfo};
use crate::registry::cell_recovery::{NewestVoters, ReplicaStanding};
use crate::registry::controller::CellReport;
use crate::registry::directory::ClaimRow;
use crate::registry::directory::moves::PlacedBy;
use crate::registry::health::CellHealth;
use crate::registry::moves::{self, MoveTaskOutcome};

twin_core::requests! {
    /// A request from one member to another. Requests are idempotent, so they can be retried after a lost response.
    #[derive(Serialize, Deserialize)]
    pub(crate) enum MemberRequest, mod member_request {
        /// Sent by 0.4.0 before it adds a cell. Needs no work.
        RaiseFormat -> (),
        /// Asks the first cell's leader to record the zone of the node with this replica id.
        Zone { replica: ReplicaId, zone: String } -> (),
        /// Asks one of the cell's voters for the leader's replica id.
        Leader(CellId) -> Option<ReplicaId>,
        /// Asks a node for the state of its replica of a further cell's group.
        Standing(CellId) -> ReplicaStanding,
        /// Asks any node whether this group was removed or abandoned.
        GivenUp(CellId) -> bool,
        /// Tells the first cell's leader that the group `old` was recovered as the group `into`. `span` is the level of
        /// the new group's version floors, in multiples of `LINEAGE_SPAN`.
        Recovered { old: CellId, into: CellId, span: u64 } -> (),
        /// Asks the first cell's leader to grant claims on twin ids to sites of the further cell `cell`. Each id is
        /// paired with the site that wants it.
        Claims { cell: CellId, wanted: Vec<(TwinId, SiteId)> } -> ClaimResults,
        /// Asks a cell's leader to confirm that its cell has no twins with these ids, and to return their version
        /// floors. The cell first voids its claims on each id, up to the given claim number, so that it creates no more
        /// twins under those claims.
        Free { cell: CellId, ids: Vec<(TwinId, Option<u64>)> } -> FreedIdFloors,
        /// Asks the first cell's leader to place a new site in this cell.
        Place { site: SiteId, cell: CellId } -> (),
        /// Tells the first cell's leader that a further cell has deleted all of a site's data.
        Release(SiteRelease) -> (),
        /// Asks the first cell's leader to move `site` to the cell `to`, or to keep the site there, and to record
        /// `reason`.
        Move { site: SiteId, to: CellId, reason: String, by: PlacedBy } -> (),
        /// Asks a cell's leader for its gateway address, and for the round-trip time to its nearest other voter.
        Reach(CellId) -> CellLeaderInfo,
        /// Asks the first cell's leader to start a site move that automatic placement has chosen.
        MoveNearer(AutoMoveRequest) -> AutoMoveAnswer,
        /// Asks the leader of `cell` to run one task of a site move. `number` identifies the move.
        MoveTask { cell: CellId, site: SiteId, number: u64, task: moves::MoveTask } -> MoveTaskOutcome,
        /// Asks the leader of the site's cell for the credential that a gateway must authenticate with.
        Credential(GatewayId) -> Option<GatewayRow>,
        /// Asks the leader of the site's cell for its `OwnerOrder`, which ranks that leader among all past owners of
        /// the site's twins.
        Owner(SiteId) -> OwnerOrder,
        /// Asks a cell's leader for the cell's health.
        Health(CellId) -> CellHealth,
        /// Asks the first cell's leader for the number of completed site moves; see
        /// [`crate::RegistryHandle::proven_placement`].
        Placement -> Option<u64>,
        /// Asks the first cell's leader for the master key from which MQTT device keys are derived. Creates the key if
        /// there is none.
        DeviceMasterKey -> [u8; 32],
        /// Asks the first cell's leader to register this AWS certificate, identified by the SHA-256 of its public key,
        /// for a site of a further cell.
        PlaceCertificate { site: SiteId, sha256: [u8; 32] } -> (),
        /// Asks the first cell's leader to unregister this AWS certificate from the site.
        ForgetCertificate { site: SiteId, sha256: [u8; 32] } -> bool,
        /// Asks a node for its round-trip times to the other nodes.
        RoundTrips -> Vec<(String, Duration)>,
        /// Asks a node for its wall-clock time.
        WallClock -> WallTime,
        /// Asks the first cell's leader for the row of a [named feature](super::bridge).
        EnableFeature(String) -> Result<(), ()>,
        /// Asks the leader of `cell` whether each twin id belongs to a site other than the site it is paired with.
        CheckIds { cell: CellId, check: IdCheck, ids: Vec<(TwinId, SiteId)> } -> IdCheckResults,
        /// Tells the leader of a gateway's cell that the node with this replica id has redirected the gateway.
        Redirected { gateway: GatewayId, by: ReplicaId } -> (),
        /// Asks the first cell's leader to acquire or release the hold `id`, which blocks site moves.
        HoldSites { id: u64, is_held: bool } -> bool,
        /// Asks a cell's leader for its report to the controller, optionally including the cell's load.
        Report { cell: CellId, with_load: bool } -> CellReport,
        /// Asks a cell's leader to transfer leadership to this voter.
        HandOver { cell: CellId, to: ReplicaId } -> (),
        /// Asks a cell's leader to confirm that `replica` is not a member, and to return the replica's fence: the id of
        /// a committed entry at which it was not a member.
        Fence { cell: CellId, replica: ReplicaId } -> LogId,
        /// Tells every node that the node with this replica id is stopping on purpose.
        Stopping(ReplicaId) -> (),
        /// Asks a node for its capabilities, and its lowest round-trip time to each zone.
        Profile -> Announcement,
        /// Asks a cell's leader which of its sites have had MQTT devices.
        MqttSites(CellId) -> BTreeSet<SiteId>,
        /// Asks a node for the newest Raft membership in its replica of a further cell.
        Voters(CellId) -> NewestVoters,
        /// Asks a node to confirm that it runs this release, and optionally to raise its state file's format.
        PrepareVersion { raises_format: bool } -> (),
        /// Asks a node for the sites in its replica of a further cell, each with its epoch.
        Sites(CellId) -> BTreeSet<(SiteId, u64)>,
    }
}

/// One of the requests in [`member_request`].
pub(crate) trait TypedMemberRequest: TypedRequest<Wire = MemberRequest, WireResponse: DeserializeOwned> {}

impl<R: TypedRequest<Wire = MemberRequest, WireResponse: DeserializeOwned>> TypedMemberRequest for R {}

/// The outcome of each claim in a `Claims` request.
pub(crate) type ClaimResults = Vec<Result<ClaimRow, Refusal>>;

impl NodeHandle {
    /// Sends a request to a cell's leader. Fails if this node is the leader.
    pub(crate) async fn ask_leader<R: TypedMemberRequest>(
        &self,
        cell: CellId,
        request: R,
    ) -> Result<R::Response, Refusal> {
        let question = &request.into_wire();
        if self.is_cell_down(cell)
            && let Some(answer) = Box::pin(self.ask_through_others(cell, question)).await
        {
            return response_to::<R>(answer?);
        }
        let NodeRole::Standby { active: Some(leader) } = self.role_in(cell) else { return Err(owner_changed()) };
        if self.is_cell_down(cell) && self.is_node_silent(leader.replica) {
            return Err(owner_changed());
        }
        response_to::<R>(self.exchange(leader.replica, question).await?)
    }

    /// Sends a request to another node, and waits for the response.
    pub(crate) async fn ask_node<R: TypedMemberRequest>(
        &self,
        node: ReplicaId,
        request: R,
    ) -> Result<R::Response, Refusal> {
        response_to::<R>(self.exchange(node, &request.into_wire()).await?)
    }

    pub(super) async fn exchange<A: DeserializeOwned>(
        &self,
        node: ReplicaId,
        question: &(impl Serialize + Sync),
    ) -> Result<A, Refusal> {
        let peers = self.peers.as_ref().ok_or_else(owner_changed)?;
        match timeout(PEER_REQUEST_TIMEOUT, peers.ask(node, question)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => {
                tracing::debug!(%error, node, "request to a replica of a cell (Raft group) on another node failed");
                Err(owner_changed())
            }
            Err(_) => Err(owner_changed()),
        }
    }

    #[boxed_future]
    pub(super) async fn answer(&self, question: MemberRequest) -> Vec<u8> {
        match question {
            MemberRequest::RaiseFormat => respond::<member_request::RaiseFormat>(&Ok(())),
            MemberRequest::PrepareVersion { raises_format } => {
                respond::<member_request::PrepareVersion>(&self.prepare_version(raises_format).await)
            }
            MemberRequest::Zone { replica, zone } => {
                respond::<member_request::Zone>(&self.registry.node_table().set_zone(replica, zone).await)
            }
            MemberRequest::Leader(cell) => respond::<member_request::Leader>(&Ok(self.known_leader(cell))),
            MemberRequest::Standing(group) => {
                respond::<member_request::Standing>(&Ok(self.cell_recovery().standing(group)))
            }
            MemberRequest::Voters(group) => {
                respond::<member_request::Voters>(&self.cell_recovery().newest_voters(group))
            }
            MemberRequest::Sites(group) => respond::<member_request::Sites>(&self.cell_recovery().sites(group).await),
            MemberRequest::GivenUp(group) => {
                respond::<member_request::GivenUp>(&self.cell_recovery().is_given_up(group))
            }
            MemberRequest::Recovered { old, into, span } => {
                respond::<member_request::Recovered>(&self.registry.replace_group(old, into, span).await)
            }
            MemberRequest::Claims { cell, wanted } => {
                respond::<member_request::Claims>(&self.first_cell().grant_claims(cell, wanted).await)
            }
            MemberRequest::Free { cell, ids } => respond::<member_request::Free>(&match self.cell(cell) {
                Some(part) => part.free_ids(ids).await,
                None => Err(owner_changed()),
            }),
            MemberRequest::Place { site, cell } => {
                respond::<member_request::Place>(&self.registry.place_site(&site, cell).await)
            }
            MemberRequest::Move { site, to: cell, reason, by } => {
                respond::<member_request::Move>(&self.registry().begin_move(&site, cell, reason, by).await)
            }
            MemberRequest::Reach(cell) => {
                respond::<member_request::Reach>(&self.first_cell().auto_placement().reach_of(cell))
            }
            MemberRequest::MoveNearer(wanted) => respond::<member_request::MoveNearer>(
                &self.first_cell().auto_placement().grant_nearer_move(wanted).await,
            ),
            MemberRequest::Release(release) => {
                respond::<member_request::Release>(&self.first_cell().sites().take_release(release).await)
            }
            MemberRequest::MoveTask { cell, site, number, task } => {
                respond::<member_request::MoveTask>(&match self.cell(cell) {
                    Some(part) => part.site_moves().run_task(&site, number, task).await,
                    None => Err(owner_changed()),
                })
            }
            MemberRequest::EnableFeature(_) => {
                respond::<member_request::EnableFeature>(&self.first_cell().committed_before().await.map(Ok))
            }
            MemberRequest::Credential(gateway) => {
                respond::<member_request::Credential>(&match self.led_cell_of_site(&gateway.site) {
                    Some(cell) => cell.gateway_backend().credential_row(&gateway).await,
                    None => Err(owner_changed()),
                })
            }
            MemberRequest::Owner(site) => respond::<member_request::Owner>(&match self.led_cell_of_site(&site) {
                Some(cell) => cell.gateway_backend().proven_owner(&site).await,
                None => Err(owner_changed()),
            }),
            MemberRequest::Redirected { gateway, by } => {
                if let Some(cell) = self.led_cell_of_site(&gateway.site) {
                    cell.auto_placement().note_redirect(&gateway, by);
                }
                respond::<member_request::Redirected>(&Ok(()))
            }
            MemberRequest::Health(cell) => respond::<member_request::Health>(&self.registry().health_of_cell(cell)),
            MemberRequest::RoundTrips => respond::<member_request::RoundTrips>(&self.round_trips_from_here()),
            MemberRequest::Profile => respond::<member_request::Profile>(&self.announcement()),
            MemberRequest::MqttSites(cell) => respond::<member_request::MqttSites>(&self.own_mqtt_sites(cell).await),
            MemberRequest::WallClock => respond::<member_request::WallClock>(&Ok(self.clock.wall())),
            MemberRequest::CheckIds { cell, check, ids } => {
                respond::<member_request::CheckIds>(&answer_id_check(self, cell, check, ids).await)
            }
            MemberRequest::Placement => respond::<member_request::Placement>(&self.registry().placement_here().await),
            MemberRequest::HoldSites { id, is_held } => {
                respond::<member_request::HoldSites>(&Ok(self.moves.holds.set(id, is_held)))
            }
            MemberRequest::Report { cell, with_load } => {
                respond::<member_request::Report>(&self.report_cell(cell, with_load).await)
            }
            MemberRequest::HandOver { cell, to } => {
                respond::<member_request::HandOver>(&self.hand_over_cell(cell, to).await)
            }
            MemberRequest::Fence { cell, replica } => {
                respond::<member_request::Fence>(&self.fence_for(cell, replica).await)
            }
            MemberRequest::Stopping(replica) => {
                self.controller.note_stop(replica);
                respond::<member_request::Stopping>(&Ok(()))
            }
            MemberRequest::DeviceMasterKey => {
                respond::<member_request::DeviceMasterKey>(&self.registry().make_device_master_key().await)
            }
            MemberRequest::PlaceCertificate { site, sha256 } => respond::<member_request::PlaceCertificate>(
                &self.registry.aws_clients().place_certificate(&site, &sha256).await,
            ),
            MemberRequest::ForgetCertificate { site, sha256 } => respond::<member_request::ForgetCertificate>(
                &self.registry.aws_clients().revoke_aws_certificate(&site, &sha256).await,
            ),
        }
    }
}

/// Encodes the response to a request of type `R`.
fn respond<R: TypedRequest<WireResponse: Serialize>>(response: &Result<R::WireResponse, Refusal>) -> Vec<u8> {
    encode_response(response)
}

/// Handles an encoded request from another node.
pub(super) async fn answer_peer(first: Weak<CellReplica>, request: Vec<u8>) -> Vec<u8> {
    let Some(node) = first.upgrade().map(|first| NodeHandle { first }) else {
        return encode_response::<()>(&Err(owner_changed()));
    };
    if let Some(response) = answer_feature_request(&node, &request).await {
        return response;
    }
    if let Ok(RelayRequest::Relay(cell, request)) = rmp_serde::from_slice(&request) {
        return Box::pin(node.relay(cell, request)).await;
    }
    match rmp_serde::from_slice(&request) {
        Ok(request) => node.answer(request).await,
        Err(error) => encode_response::<()>(&Err(Refusal::Invalid { message: error.to_string() })),
    }
}

/// Encodes the response to a request.
pub(crate) fn encode_response<T: Serialize>(response: &Result<T, Refusal>) -> Vec<u8> {
    rmp_serde::to_vec(response).expect("plain data always encodes")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        let site = SiteId::default_site;
        let gateway = || GatewayId { site: SiteId::default_site(), name: "box".parse().unwrap() };

        twin_core::assert_encoded_as_tuples! {
            MemberRequest::Zone { replica: 1, zone: "a".to_owned() },
            MemberRequest::Recovered { old: CellId::new(3), into: CellId::new(4), span: 5 },
            MemberRequest::Claims { cell: CellId::new(3), wanted: Vec::new() },
            MemberRequest::Free { cell: CellId::new(3), ids: Vec::new() },
            MemberRequest::Place { site: site(), cell: CellId::new(3) },
            MemberRequest::Move { site: site(), to: CellId::new(3), reason: "why".to_owned(), by: PlacedBy::Pinned },
            MemberRequest::MoveTask { cell: CellId::new(3), site: site(), number: 7, task: moves::MoveTask::Seal },
            MemberRequest::PlaceCertificate { site: site(), sha256: [1; 32] },
            MemberRequest::ForgetCertificate { site: site(), sha256: [1; 32] },
            MemberRequest::CheckIds { cell: CellId::new(3), check: IdCheck::Listed, ids: Vec::new() },
            MemberRequest::Redirected { gateway: gateway(), by: 1 },
            MemberRequest::HoldSites { id: 1, is_held: true },
            MemberRequest::Report { cell: CellId::new(3), with_load: true },
            MemberRequest::HandOver { cell: CellId::new(3), to: 1 },
            MemberRequest::Fence { cell: CellId::new(3), replica: 1 },
        }
    }
}
