//! The cluster's known nodes, stored in `nodes.json` beside the outbox.
//!
//! The file holds the nodes listed in the last welcome, so that a gateway that starts while its configured node is down
//! can find the others. The list is valid only for the CA that it was stored with, so a gateway that has moved to
//! another cluster stops trying the old cluster.
//!
//! The file also holds the highest `OwnerOrder` seen, so that even after a restart the gateway does not report to a
//! cluster that was abandoned in favour of a recovered cluster. That value is valid only for the credentials' site and
//! product key.
//!
//! The gateway works without the file: a failure to read or write it is only logged.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use twin_core::ids::SiteId;
use twin_core::numbers::OwnerOrder;
use twin_small_file::{SmallFileError, read_small_file};
use twin_transports::auth::Credentials;
use twin_transports::private_file;

use crate::limits::{NODES_FILE_BYTES_MAX, NODES_MAX};
use crate::nodes::is_node;

/// Name of the file in the state directory.
const NODES_FILE: &str = "nodes.json";
/// The file's format version.
const VERSION: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredNodes {
    version: u32,
    /// PEM text of the CA.
    ca: String,
    nodes: Vec<String>,
    /// The highest owner order seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<StoredOwner>,
}

/// The highest owner order seen, and the site and product key that it applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredOwner {
    site: SiteId,
    product_key: String,
    order: OwnerOrder,
}

/// The node addresses and the highest owner order (site epoch, lineage and Raft term) learned from the nodes' welcomes.
#[derive(Debug)]
pub(crate) struct KnownNodes {
    /// The path of `nodes.json`; `None` if there is no state directory.
    path: Option<PathBuf>,
    kept: StoredNodes,
}

impl KnownNodes {
    /// Loads the nodes and the owner order that earlier runs saved.
    pub(crate) fn load(state_dir: Option<&Path>, ca: &str) -> Self {
        let path = state_dir.map(|dir| dir.join(NODES_FILE));
        let kept = path.as_deref().and_then(read).filter(|kept| kept.version == VERSION);
        let (nodes, owner) = match kept {
            Some(kept) if kept.ca == ca => (usable(kept.nodes), kept.owner),
            Some(kept) => (Vec::new(), kept.owner),
            None => (Vec::new(), None),
        };
        Self { path, kept: StoredNodes { version: VERSION, ca: ca.to_owned(), nodes, owner } }
    }

    /// Returns the highest owner order seen with the site and product key of these credentials.
    pub(crate) fn owner(&self, credentials: &Credentials) -> OwnerOrder {
        let mut kept = self.kept.owner.iter();
        let its = kept.find(|owner| owner.site == credentials.site && owner.product_key == credentials.product_key);
        its.map_or_default(|owner| owner.order)
    }

    pub(crate) fn nodes(&self) -> &[String] {
        &self.kept.nodes
    }

    /// Records the nodes and the owner order from a welcome. If `nodes` is empty, as it is from a node that advertises
    /// no addresses, the known nodes are kept. Returns whether anything changed and must be [saved](Self::save). A
    /// welcome with a stale owner order changes nothing.
    pub(crate) fn update_known_nodes(
        &mut self,
        nodes: Vec<String>,
        order: OwnerOrder,
        credentials: &Credentials,
    ) -> bool {
        if order < self.owner(credentials) {
            return false;
        }
        let before = self.kept.clone();
        let nodes = usable(nodes);
        if !nodes.is_empty() {
            (self.kept.ca, self.kept.nodes) = (credentials.ca.clone(), nodes);
        }
        let site = credentials.site.clone();
        let product_key = credentials.product_key.clone();
        self.kept.owner = Some(StoredOwner { site, product_key, order });
        self.kept != before
    }

    /// Saves the known nodes to their file.
    pub(crate) fn save(&self) {
        let Some(path) = &self.path else { return };
        let written =
            serde_json::to_vec(&self.kept).map_err(Into::into).and_then(|json| private_file::write(path, &json));
        if let Err(error) = written {
            tracing::info!(path = %path.display(), %error, "failed to save nodes.json; the cluster's node addresses and latest leader term will be lost on restart");
        }
    }
}

fn read(path: &Path) -> Option<StoredNodes> {
    let read = match read_small_file(path, NODES_FILE_BYTES_MAX) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
        Err(SmallFileError::Io(error)) if error.kind() == std::io::ErrorKind::NotFound => return None,
        Err(error) => Err(error.to_string()),
    };
    read.inspect_err(|error| tracing::info!(path = %path.display(), error, "ignoring unreadable nodes.json")).ok()
}

/// Keeps only valid node addresses, at most `NODES_MAX`, because the list is external input.
fn usable(mut nodes: Vec<String>) -> Vec<String> {
    nodes.retain(|node| is_node(node));
    nodes.truncate(NODES_MAX);
    nodes
}

#[cfg(test)]
mod tests {
    use twin_core::ids::GatewayName;
    use twin_transports::auth::GatewaySecret;
    use twin_transports::entropy::SystemEntropy;

    use super::*;

    fn list(nodes: &[&str]) -> Vec<String> {
        nodes.iter().map(ToString::to_string).collect()
    }

    fn credentials(site: &str, product_key: &str, ca: &str) -> Credentials {
        Credentials {
            site: SiteId::new(site).unwrap(),
            name: GatewayName::new("g").unwrap(),
            product_key: product_key.into(),
            identity: GatewaySecret::generate(&SystemEntropy::new()).unwrap().into(),
            ca: ca.into(),
            server_name: "node".into(),
            file: None,
        }
    }

    fn owner(lineage: u64) -> OwnerOrder {
        OwnerOrder { site_epoch: 1, lineage, term: 7 }
    }

    #[test]
    fn owner_order_survives_a_restart_for_the_same_site_and_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let (mine, renewed) = (credentials("s", "pk", "ca"), credentials("s", "pk", "another"));
        let mut known = KnownNodes::load(Some(dir.path()), "ca");
        assert_eq!(known.owner(&mine), OwnerOrder::default());
        assert!(known.update_known_nodes(list(&["n1:1"]), owner(2), &mine));
        assert!(
            !known.update_known_nodes(list(&["old:1"]), owner(1), &mine),
            "nothing of an owner from the past is kept"
        );
        known.save();
        let known = KnownNodes::load(Some(dir.path()), "another");
        assert_eq!((known.owner(&mine), known.owner(&renewed), known.nodes().len()), (owner(2), owner(2), 0));
        for other in [credentials("t", "pk", "ca"), credentials("s", "of another cluster", "ca")] {
            assert_eq!(known.owner(&other), OwnerOrder::default());
        }
    }

    #[test]
    fn a_file_without_an_owner_order_is_read() {
        let (dir, mine) = (tempfile::tempdir().unwrap(), credentials("s", "pk", "ca"));
        let stored = serde_json::json!({"version": VERSION, "ca": "ca", "nodes": ["n1:1"]});
        std::fs::write(dir.path().join(NODES_FILE), stored.to_string()).unwrap();
        let known = KnownNodes::load(Some(dir.path()), "ca");
        assert_eq!((known.nodes(), known.owner(&mine)), (&*list(&["n1:1"]), OwnerOrder::default()));
    }

    #[test]
    fn node_list_survives_a_restart_for_the_same_ca() {
        let dir = tempfile::tempdir().unwrap();
        let mut known = KnownNodes::load(Some(dir.path()), "ca");
        assert!(known.nodes().is_empty());
        let mine = credentials("s", "pk", "ca");
        assert!(known.update_known_nodes(list(&["n1:1", "n2:1"]), owner(1), &mine));
        known.save();
        assert!(
            !known.update_known_nodes(list(&["n1:1", "n2:1"]), owner(1), &mine),
            "nothing new is not written again"
        );
        assert!(!known.update_known_nodes(Vec::new(), owner(1), &mine), "an empty list changes nothing");
        assert_eq!(KnownNodes::load(Some(dir.path()), "ca").nodes(), ["n1:1", "n2:1"]);
        assert!(KnownNodes::load(Some(dir.path()), "another").nodes().is_empty());
    }

    #[test]
    fn invalid_addresses_are_dropped_and_a_corrupt_file_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let mut known = KnownNodes::load(Some(dir.path()), "ca");
        let mut many = list(&["", "n1", "a,b:1", "n1:1"]);
        many.extend((0..1000).map(|n| format!("m{n}:1")));
        assert!(known.update_known_nodes(many, owner(1), &credentials("s", "pk", "ca")));
        assert_eq!((known.nodes().len(), known.nodes()[0].as_str()), (NODES_MAX, "n1:1"));
        known.save();
        let path = dir.path().join(NODES_FILE);
        let whole = std::fs::read(&path).unwrap();
        let long = [whole.as_slice(), &vec![b' '; NODES_FILE_BYTES_MAX as usize]].concat();
        for damaged in [&whole[..whole.len() / 2], b"", b"[]", &long] {
            std::fs::write(&path, damaged).unwrap();
            assert!(KnownNodes::load(Some(dir.path()), "ca").nodes().is_empty());
        }
        std::fs::remove_file(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
        assert!(KnownNodes::load(Some(dir.path()), "ca").nodes().is_empty());
        known.save();
        assert_eq!(known.nodes().len(), NODES_MAX, "they are known in this run");
    }
}
