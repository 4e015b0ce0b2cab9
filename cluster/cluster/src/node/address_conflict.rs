//! Detects nodes of another cluster at this cluster's addresses, and describes the conflict to operators.

use std::fmt;
use std::net::IpAddr;

use twin_storage::families::Family;

use super::handle::NodeHandle;

/// Evidence that two clusters claim the same peer address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressConflict {
    /// Nodes of another cluster connect to this node as if it were a member of their cluster.
    Callers {
        /// The callers' addresses.
        from: Vec<IpAddr>,
        /// Whether this node has no twins, which suggests that it lost its disk or was set up by mistake.
        is_empty: bool,
    },
    /// Nodes of another cluster respond at the addresses of these members, listed by name.
    InPlaceOf(Vec<String>),
}

impl fmt::Display for AddressConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Callers { from, .. } => {
                let from: Vec<String> = from.iter().map(ToString::to_string).collect();
                write!(
                    f,
                    "nodes of another cluster, at {}, treat this node as their member, but it runs as a separate cluster",
                    from.join(", ")
                )
            }
            Self::InPlaceOf(names) => {
                write!(f, "a node of another cluster responds at the address of {}", names.join(", "))
            }
        }
    }
}

impl AddressConflict {
    /// Advice to the operator.
    pub fn remedy(&self) -> String {
        match self {
            Self::Callers { .. } => {
                "if this node lost its disk, stop it and start it on an empty directory with --join and a join token \
                 from that cluster (`twinctl node invite --replace NAME --out FILE`); if it should stay separate, \
                 give it another --peer address"
                    .to_owned()
            }
            Self::InPlaceOf(names) => {
                let name = names.first().map_or("NAME", String::as_str);
                format!(
                    "that node lost its disk and was started without --join: stop it, and start it on an empty \
                     directory with --join and a token from `twinctl node invite --replace {name} --out FILE`"
                )
            }
        }
    }
}

impl NodeHandle {
    /// Returns the current address conflict with another cluster, if any.
    pub fn address_conflict(&self) -> Option<AddressConflict> {
        let membership = &self.membership;
        let from = membership.called_by_foreign_nodes();
        if !from.is_empty() {
            let twins = self.first.store.reader().scan(Family::SiteTwin, &[], None, 1);
            let is_empty = twins.is_ok_and(|twins| twins.rows.is_empty());
            return Some(AddressConflict::Callers { from: from.into_iter().collect(), is_empty });
        }
        let displaced = membership.displaced();
        (!displaced.is_empty())
            .then(|| AddressConflict::InPlaceOf(displaced.into_iter().map(|member| member.name).collect()))
    }

    /// Whether this node has no twins, and another cluster treats it as a member. In that case the node knows none of
    /// that cluster's devices, and must not refuse these devices as unknown.
    pub fn is_mistaken_for_member(&self) -> bool {
        matches!(self.address_conflict(), Some(AddressConflict::Callers { is_empty: true, .. }))
    }
}
