//! Notifies requests in flight that another node has become the leader, since this node can no longer serve them.

use tokio::time::timeout;
use twin_cluster::CellHandle;
use twin_cluster::membership::ClusterMember;
use twin_cluster::membership::role::NodeRole;

use crate::ClusterAccess;
use crate::limits::NEW_LEADER_TIMEOUT;

/// The leader, if it is known to be another node.
fn other(role: &NodeRole) -> Option<&ClusterMember> {
    match role {
        NodeRole::Standby { active } => active.as_ref(),
        NodeRole::Active | NodeRole::TakingOver => None,
    }
}

/// Whether another node is known to be the leader.
pub(crate) fn another_leads(cluster: &CellHandle) -> bool {
    cluster.with_role(|role| other(role).is_some())
}

/// Resolves once another node is known to be the leader.
pub(crate) async fn until_another_leads(cluster: &CellHandle) {
    // `wait_for` cannot fail, since the role channel's sender lives as long as the cluster handle.
    let _ = cluster.roles().wait_for(|role| other(role).is_some()).await;
}

/// Waits until this node has lost leadership, and returns the new leader. Returns `None` if no leader is known after
/// [`NEW_LEADER_TIMEOUT`].
pub(crate) async fn lead_lost(cluster: &ClusterAccess) -> Option<ClusterMember> {
    let mut roles = cluster.cell.roles();
    loop {
        let _ = roles.wait_for(|role| !role.is_active()).await;
        let is_settled = |role: &NodeRole| role.is_active() || other(role).is_some();
        let settled = timeout(NEW_LEADER_TIMEOUT, roles.wait_for(is_settled)).await;
        let Ok(Ok(role)) = settled else { return None };
        if let Some(member) = other(&role) {
            return Some(member.clone());
        }
    }
}
