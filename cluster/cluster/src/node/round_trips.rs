//! Queries the round-trip times between nodes, and the other nodes' wall clocks. QUIC measures the round-trip times on
//! the connections that carry Raft traffic.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use super::handle::NodeHandle;
use super::peer_requests::member_request;
use crate::limits::{CELL_HEALTH_TIMEOUT, NODE_OFFLINE_AFTER};

/// The round-trip time from one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoundTrip {
    /// Name of the node that measured the round trip.
    pub from: String,
    /// Name of the other node.
    pub to: String,
    /// The typical round-trip time.
    pub time: Duration,
}

impl NodeHandle {
    /// Asks each node for its round-trip times. Omits nodes that do not respond.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`]: the local registry cannot be read.
    pub async fn round_trips(&self) -> Result<Vec<RoundTrip>, Refusal> {
        let Some(peers) = &self.peers else { return Ok(Vec::new()) };
        let members = self.registry.node_table().members()?;
        let silences = peers.silences();

        let mut asked = Vec::new();
        for member in &members {
            let is_here = member.replica == peers.replica();
            let is_heard = silences.get(&member.replica).is_some_and(|silence| *silence < NODE_OFFLINE_AFTER);
            asked.push(async move {
                if is_here {
                    self.round_trips_from_here().ok()
                } else if is_heard {
                    timeout(CELL_HEALTH_TIMEOUT, self.ask_node(member.replica, member_request::RoundTrips))
                        .await
                        .ok()?
                        .ok()
                } else {
                    None
                }
            });
        }

        let answers = members.iter().zip(join_all(asked).await);
        let trips = answers.flat_map(|(member, trips)| {
            trips.into_iter().flatten().map(|(to, time)| RoundTrip { from: member.name.clone(), to, time })
        });
        Ok(trips.collect())
    }

    /// Queries the other nodes' wall clocks. Omits nodes that are offline or respond too slowly.
    pub(crate) async fn other_wall_clocks(&self) -> Result<Vec<WallTime>, Refusal> {
        let Some(peers) = &self.peers else { return Ok(Vec::new()) };
        let members = self.registry.node_table().members()?;
        let silences = peers.silences();
        let is_online = |replica: &_| silences.get(replica).is_some_and(|silence| *silence < NODE_OFFLINE_AFTER);
        let others = members.iter().map(|member| member.replica).filter(|replica| *replica != peers.replica());
        let ask = async |replica| {
            timeout(CELL_HEALTH_TIMEOUT, self.ask_node(replica, member_request::WallClock)).await.ok()?.ok()
        };
        let asked: Vec<_> = others.filter(is_online).map(ask).collect();
        Ok(join_all(asked).await.into_iter().flatten().collect())
    }

    /// This node's round-trip times, by the other node's name. Omits silent nodes, because a connection stays open for
    /// a while after its peer has died.
    pub(crate) fn round_trips_from_here(&self) -> Result<Vec<(String, Duration)>, Refusal> {
        let Some(peers) = &self.peers else { return Ok(Vec::new()) };
        let members = self.registry.node_table().members()?;
        let silences = peers.silences();
        let heard = members
            .into_iter()
            .filter(|member| silences.get(&member.replica).is_some_and(|silence| *silence < NODE_OFFLINE_AFTER));
        Ok(heard.filter_map(|member| Some((member.name, peers.round_trip(member.replica)?))).collect())
    }
}
