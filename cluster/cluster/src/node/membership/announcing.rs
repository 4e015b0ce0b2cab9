//! Announces this node's name and addresses to the cluster, and checks that it is still a member.
//!
//! A node that was removed while offline still has rows that list it as a member, and the other nodes refuse its
//! messages without giving a reason. So a node asks the cluster whether it is still a member whenever no leader
//! responds, including at startup.

use std::sync::Arc;
use std::time::Duration;

use twin_consensus::boxed_future;
use twin_consensus::limits::RETRY_UNAVAILABLE_MS;
use twin_consensus::peers::{ClusterMember, MemberLookup as _};
use twin_storage::FORMAT_VERSION;

use super::joining::{JoinAnswer, JoinError, JoinRequest, ask};
use super::participant::Membership;
use super::peers_options::PeersOptions;
use super::stop_reason::NodeStopReason;
use crate::limits::{COPY_CHECK_INTERVAL, LEADERLESS_AFTER};
use crate::node::routing::NodeRole;

/// The cluster's answer to a member's announcement.
enum AnnouncementAnswer {
    /// The cluster did not report that the node was removed.
    Well,
    /// The node is no longer a member.
    Removed(String),
}

impl Membership {
    /// Announces this node's name and addresses, and checks its membership, whenever needed. Runs until the node stops,
    /// is removed from the cluster, or finds that another process runs with its identity. On a standalone node, returns
    /// once the registry has the node's name and addresses.
    pub(crate) async fn announce(self: Arc<Self>) {
        tokio::select! {
            biased;
            Some(why) = self.copied() => drop(self.given_up.send_replace(Some(why))),
            () = self.announce_periodically() => {}
        }
    }

    #[boxed_future]
    async fn announce_periodically(&self) {
        let mut turn = 0;
        let mut unanswered = 0;

        loop {
            // Reread this node's member record on each iteration, since the node may learn its name only from the local
            // registry.
            let me = self.own_member();
            let is_known = self.directory.node_table().knows(&me);
            if is_known && self.own.peers.is_none() {
                return;
            }
            // A leader responds only to members, so a recent response proves membership.
            let has_leader = self.route.staleness().is_some_and(|age| age < LEADERLESS_AFTER);

            let mut pause = COPY_CHECK_INTERVAL;
            if !is_known || !has_leader {
                turn += 1;
                let announced = self.announce_once(&me, turn, unanswered).await;
                unanswered = if announced.is_ok() { 0 } else { unanswered.saturating_add(1) };
                match announced {
                    Ok(AnnouncementAnswer::Well) => {}
                    Ok(AnnouncementAnswer::Removed(why)) => {
                        self.given_up.send_replace(Some(NodeStopReason::Removed { why }));
                        return;
                    }
                    Err(error) if is_known => {
                        tracing::debug!(%error, "no leader has confirmed that this node is a cluster member");
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to announce this node's addresses to the cluster; retrying");
                        pause = Duration::from_millis(RETRY_UNAVAILABLE_MS);
                    }
                }
            }

            if !self.pause(pause).await {
                return;
            }
        }
    }

    async fn announce_once(
        &self,
        me: &ClusterMember,
        turn: usize,
        unanswered: u32,
    ) -> Result<AnnouncementAnswer, String> {
        let to = match self.route.role() {
            NodeRole::Active => {
                let settled = self.directory.node_table().settle(me, [0; 16], <_>::default()).await;
                return settled.map(|()| AnnouncementAnswer::Well).map_err(|refusal| refusal.to_string());
            }
            NodeRole::Standby { active: Some(active) } if unanswered == 0 => Some(active.peer),
            // No node is active, or the last known leader does not respond. Try the other nodes round-robin, and also
            // the configured join address, since all nodes may have restarted at new addresses.
            NodeRole::Standby { .. } | NodeRole::TakingOver => {
                let told_of = self.own.options.as_ref().and_then(|options| options.join_at.clone());
                let others: Vec<String> = self.others().into_iter().map(|other| other.peer).chain(told_of).collect();
                others.get(turn % others.len().max(1)).cloned()
            }
        };
        let (Some(to), Some(options)) = (to, &self.own.options) else { return Ok(AnnouncementAnswer::Well) };
        self.announce_to(me, to, options, unanswered).await.map_err(|error| error.to_string())
    }

    async fn announce_to(
        &self,
        me: &ClusterMember,
        to: String,
        options: &PeersOptions,
        unanswered: u32,
    ) -> Result<AnnouncementAnswer, JoinError> {
        let request = JoinRequest {
            secret: None,
            name: me.name.clone(),
            replica: me.replica,
            peer: me.peer.clone(),
            http: me.http.clone(),
            quic: me.quic.clone(),
            seals: options.seals,
            state_format: FORMAT_VERSION,
            encrypts: Some(options.encrypts),
            renewed: None,
            features: crate::announced_features(),
        };

        let (mut answer, key) = ask(&to, &options.tls, &request, unanswered).await?;
        if let Some(key) = key {
            self.roster.note_peer_address(key, &to);
        }
        if let JoinAnswer::Elsewhere { peer } = answer {
            (answer, _) = ask(&peer, &options.tls, &request, unanswered).await?;
        }

        match answer {
            // Accept a removal notice only from this node's own cluster incarnation. Another incarnation, such as a
            // restored backup or a recovered node, may be running at a member's address.
            JoinAnswer::Removed { life, why } if life == self.roster.life() => Ok(AnnouncementAnswer::Removed(why)),
            JoinAnswer::Refused { why } => Err(JoinError::Refused(why)),
            JoinAnswer::Member { joined, .. } => {
                let known = joined.members.iter().find(|member| member.replica == me.replica);
                if let Some(known) = known.filter(|known| known.name != me.name) {
                    tracing::warn!(
                        given = me.name,
                        name = known.name,
                        "the requested node name is taken by another node; keeping the current name"
                    );
                }

                self.roster.update_from_leader(joined);
                Ok(AnnouncementAnswer::Well)
            }
            _ => Ok(AnnouncementAnswer::Well),
        }
    }
}
