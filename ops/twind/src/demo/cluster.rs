//! The demo's cluster of three node processes. The node in Frankfurt leads the cell `first`; the two nodes in Madrid
//! serve the stores.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use parking_lot::Mutex;
use serde_json::json;
use twin_api::cluster::{JoinToken, Nodes};
use twin_client::{ApiPath, Client, Method, Request};
use twin_sim::store::rest_client;

use super::distance::Distance;
use super::process::{ChildProcess, NodeAddresses, NodeStart, read_addresses};
use super::retry::insist;
use crate::cli::TracesArgs;

/// The file in the demo's directory that holds the nodes' addresses.
const ADDRESSES_FILE: &str = "nodes.json";
/// The node in Frankfurt, which serves the console.
pub(super) const FAR_NODE: &str = "n1";
/// The nodes and their zones.
const NODES: [(&str, &str); 3] = [(FAR_NODE, "eu/frankfurt"), ("n2", "eu/madrid"), ("n3", "eu/madrid")];
/// Timeout for each step of forming the cluster.
const TOGETHER_WITHIN: Duration = Duration::from_secs(60);

struct DemoMember {
    start: NodeStart,
    process: Option<ChildProcess>,
}

/// The three node processes.
pub(crate) struct ThreeNodeCluster {
    members: Mutex<Vec<DemoMember>>,
    rest: Client,
    first_url: String,
    quic: String,
    /// Whether the cluster was created in this run.
    pub(crate) is_new: bool,
    pub(crate) wires: Distance,
}

impl ThreeNodeCluster {
    /// Starts the nodes, or restarts those of an earlier run. Blocks until writes survive the loss of any one node.
    pub(crate) fn start(
        folder: &Path,
        http: Option<SocketAddr>,
        traces: &TracesArgs,
        sink_hosts: String,
    ) -> anyhow::Result<Self> {
        let known = read_addresses(&folder.join(ADDRESSES_FILE));
        let wires = Distance::new()?;
        let mut members: Vec<DemoMember> = Vec::new();
        let mut urls = Vec::new();
        let mut rest: Option<Client> = None;
        for (name, zone) in NODES {
            let before = known.iter().find(|(known, _)| known == name).map(|(_, at)| at.clone());
            let join = match &rest {
                Some(rest) if before.is_none() => Some(insist(TOGETHER_WITHIN, || invitation(rest, folder, name))?),
                _ => None,
            };
            let at = before.map_or_else(|| new_addresses(members.is_empty(), http), Ok)?;
            let mut flags = wires.connect(&at)?;
            flags.extend([format!("--zone={zone}"), format!("--sink-hosts={sink_hosts}")]);

            let traces = traces.clone();
            let mut start = NodeStart { data_dir: folder.join(name), name: name.to_owned(), at, join, traces, flags };
            let (process, url) = start.run()?;
            start.join = None;
            urls.push(url);
            members.push(DemoMember { start, process: Some(process) });
            // The first node holds the cluster's admin token and CA.
            rest = Some(client(&urls, &folder.join("n1"))?);
        }

        let rest = rest.ok_or_else(|| anyhow!("no node was started"))?;
        insist(TOGETHER_WITHIN, || check_redundancy(&rest))?;

        let addresses: Vec<(&str, &NodeAddresses)> =
            members.iter().map(|member| (&*member.start.name, &member.start.at)).collect();
        std::fs::write(folder.join(ADDRESSES_FILE), serde_json::to_vec(&addresses)?)?;
        for name in ["admin.token", "ca.pem"] {
            copy_private(&folder.join("n1").join(name), &folder.join(name))?;
        }

        let is_new = known.is_empty();
        if !is_new {
            // Move leadership off the first node: it serves the console, which must survive when the store's leader is
            // killed.
            relieve_far_node(&rest, false);
        }

        let quic: Vec<String> = members.iter().map(|member| member.start.at.for_gateways().to_string()).collect();
        let first_url = urls.swap_remove(0);
        Ok(Self { members: Mutex::new(members), rest, first_url, quic: quic.join(","), is_new, wires })
    }

    /// A REST client that fails over between the nodes.
    pub(crate) fn rest(&self) -> &Client {
        &self.rest
    }

    /// The first node's REST URL.
    pub(crate) fn http_url(&self) -> &str {
        &self.first_url
    }

    /// The addresses of all nodes, for gateways to connect to.
    pub(crate) fn quic(&self) -> &str {
        &self.quic
    }

    /// Kills a node, and returns whether it was running.
    pub(crate) fn kill(&self, name: &str) -> bool {
        let mut members = self.members.lock();
        let process =
            members.iter_mut().find(|member| member.start.name == name).and_then(|member| member.process.take());
        process.map(ChildProcess::kill).is_some()
    }

    /// Restarts the nodes that were killed. Does blocking I/O.
    pub(crate) fn start_missing(&self) -> anyhow::Result<()> {
        let missing: Vec<NodeStart> = {
            let members = self.members.lock();
            members.iter().filter(|member| member.process.is_none()).map(|member| member.start.clone()).collect()
        };
        for start in missing {
            let (process, _) = start.run()?;
            let mut members = self.members.lock();
            if let Some(member) = members.iter_mut().find(|member| member.start.name == start.name) {
                member.process = Some(process);
            }
        }
        Ok(())
    }

    /// The name of a node that has exited unexpectedly.
    pub(crate) fn ended(&self) -> Option<String> {
        let mut members = self.members.lock();
        members.iter_mut().find_map(|member| {
            let has_ended = member.process.as_mut().is_some_and(ChildProcess::has_ended);
            has_ended.then(|| member.start.name.clone())
        })
    }

    /// Stops all nodes gracefully, in parallel. Blocks until they have exited.
    pub(crate) fn stop(&self) {
        let members = std::mem::take(&mut *self.members.lock());
        std::thread::scope(|scope| {
            for process in members.into_iter().filter_map(|member| member.process) {
                scope.spawn(|| process.stop());
            }
        });
    }
}

pub(super) fn client(urls: &[String], first: &Path) -> anyhow::Result<Client> {
    let read = |name: &str| {
        let path = first.join(name);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    rest_client(urls, &read("admin.token")?, Some(&read("ca.pem")?))
}

/// Creates a join token for node `name`. Returns the peer address to join, and the path of the token file.
pub(super) fn invitation(rest: &Client, folder: &Path, name: &str) -> anyhow::Result<(String, PathBuf)> {
    let invite = Request::new(Method::POST, ApiPath::new("nodes:invite")).json(json!({})).repeatable();
    let made: JoinToken = rest.send(&invite).context("failed to invite a node")?.json()?;
    let nodes = read_nodes(rest)?;
    let file = folder.join(format!("{name}.token"));
    std::fs::write(&file, made.token)?;
    Ok((nodes.nodes.into_iter().next().and_then(|node| node.peer).unwrap_or_default(), file))
}

/// Moves the leadership of all cells from the first node to the nodes in Madrid. The placement controller would take a
/// minute or more to do so. If `keeps_first` is true, the first node then leads the cell `first` again. Does blocking
/// I/O.
pub(super) fn relieve_far_node(rest: &Client, keeps_first: bool) {
    for step in ["drain", "resume"].into_iter().chain(keeps_first.then_some("prefer")) {
        let path = ApiPath::new(&format!("nodes/{FAR_NODE}/{step}"));
        if let Err(error) = rest.send(&Request::new(Method::POST, path).repeatable()) {
            tracing::warn!(%error, "failed to move leadership away from demo node {FAR_NODE}");
        }
    }
}

/// Lists the nodes. Does blocking I/O.
pub(super) fn read_nodes(rest: &Client) -> anyhow::Result<Nodes> {
    Ok(rest.send(&Request::get(ApiPath::new("nodes"))).context("failed to list the nodes")?.json()?)
}

fn new_addresses(is_first: bool, http: Option<SocketAddr>) -> anyhow::Result<NodeAddresses> {
    let mut at = NodeAddresses::reserve(http.filter(|_| is_first))?;
    if Distance::is_available() {
        Distance::locate(&mut at, is_first)?;
    }
    Ok(at)
}

/// Fails unless every cell would survive the loss of a node.
pub(super) fn check_redundancy(rest: &Client) -> anyhow::Result<()> {
    let nodes = read_nodes(rest)?;
    ensure!(nodes.losses_survived == Some(1), "the nodes have not formed a cluster: {}", json!(nodes));
    Ok(())
}

/// Copies a file that the demo's printed example commands use. The copy keeps the original's mode, such as 0600.
fn copy_private(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::copy(from, to).map(drop).with_context(|| format!("cannot write {}", to.display()))
}
