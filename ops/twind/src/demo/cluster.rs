//! Three nodes, each a process: one is active, and one is killed to show what becomes of the store.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use parking_lot::Mutex;
use serde_json::json;
use twin_api::cluster::{JoinToken, Nodes};
use twin_client::{ApiPath, Client, Method, Request};
use twin_core::clock::{Clock as _, SystemClock};
use twin_sim::store::rest_client;

use super::process::{NodeAddresses, NodeProcess, NodeStart, read_addresses};
use crate::cli::TracesArgs;

/// The file in the demo's directory that holds the nodes' addresses.
const ADDRESSES_FILE: &str = "nodes.json";
/// Interval at which the cluster's status is polled.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long three nodes may take to become a cluster.
const TOGETHER_WITHIN: Duration = Duration::from_secs(60);

/// The cluster's last known status.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterStatus {
    /// Name of the active node; empty: none is known.
    pub(crate) active: String,
    /// Each node's name, and how it is.
    pub(crate) nodes: Vec<(String, String)>,
    /// Raft entries that the active node has committed.
    pub(crate) entries: u64,
    /// Twins that it has in memory.
    pub(crate) grains: u64,
}

struct DemoMember {
    start: NodeStart,
    process: Option<NodeProcess>,
}

/// The nodes.
pub(crate) struct ThreeNodeCluster {
    members: Mutex<Vec<DemoMember>>,
    rest: Client,
    first_url: String,
    quic: String,
    sink_hosts: String,
    seen: Arc<Mutex<ClusterStatus>>,
}

impl ThreeNodeCluster {
    /// Starts them, or those of an earlier run again. Blocks until writes survive the loss of any of them.
    pub(crate) fn start(
        folder: &Path,
        http: Option<SocketAddr>,
        traces: &TracesArgs,
        sink_hosts: String,
    ) -> anyhow::Result<Self> {
        let known = read_addresses(&folder.join(ADDRESSES_FILE));
        let mut members: Vec<DemoMember> = Vec::new();
        let mut urls = Vec::new();
        let mut rest: Option<Client> = None;
        for number in 1..=3 {
            let name = format!("n{number}");
            let before = known.iter().find(|(known, _)| *known == name).map(|(_, at)| at.clone());
            let is_new = before.is_none();
            let at = before.map_or_else(|| NodeAddresses::reserve(http.filter(|_| number == 1)), Ok)?;
            let join = match &rest {
                Some(rest) if is_new => Some(invitation(rest, folder, &name)?),
                _ => None,
            };
            let traces = traces.clone();
            let mut start = NodeStart { data_dir: folder.join(&name), name, at, join, traces };
            let (process, url) = start.run(&["--sink-hosts", &sink_hosts])?;
            start.join = None;
            urls.push(url);
            members.push(DemoMember { start, process: Some(process) });
            // The first one has the token and the CA, which are the cluster's.
            rest = Some(client(&urls, &folder.join("n1"))?);
        }
        let rest = rest.ok_or_else(|| anyhow!("no node was started"))?;
        until_together(&rest)?;
        let addresses: Vec<(&str, &NodeAddresses)> =
            members.iter().map(|member| (&*member.start.name, &member.start.at)).collect();
        std::fs::write(folder.join(ADDRESSES_FILE), serde_json::to_vec(&addresses)?)?;
        for name in ["admin.token", "ca.pem"] {
            copy_private(&folder.join("n1").join(name), &folder.join(name))?;
        }
        let quic = members.iter().map(|member| &*member.start.at.quic).collect::<Vec<_>>().join(",");
        // The first node serves the console, which should outlive the kill of the active node.
        for step in ["nodes/n1/drain", "nodes/n1/resume"] {
            if let Err(error) = rest.send(&Request::new(Method::POST, ApiPath::new(step)).repeatable()) {
                tracing::warn!(%error, "failed to move leadership away from demo node n1, which serves the console");
            }
        }
        let seen = Arc::new(Mutex::new(ClusterStatus::default()));
        look(rest.clone(), Arc::downgrade(&seen));
        let first_url = urls.swap_remove(0);
        Ok(Self { members: Mutex::new(members), rest, first_url, quic, sink_hosts, seen })
    }

    /// The REST, through whichever node answers.
    pub(crate) fn rest(&self) -> &Client {
        &self.rest
    }

    /// Address of the first node's REST.
    pub(crate) fn http_url(&self) -> &str {
        &self.first_url
    }

    /// The addresses of all nodes, for gateways to connect to.
    pub(crate) fn quic(&self) -> &str {
        &self.quic
    }

    /// How the cluster was when it was last asked.
    pub(crate) fn seen(&self) -> ClusterStatus {
        self.seen.lock().clone()
    }

    /// Kills the active node. Gives its name, if one was known to be active.
    pub(crate) fn kill_active(&self) -> Option<String> {
        let active = self.seen().active;
        let process = {
            let mut members = self.members.lock();
            members.iter_mut().find(|member| member.start.name == active)?.process.take()?
        };
        process.kill();
        Some(active)
    }

    /// Starts those again that do not run. Blocks.
    pub(crate) fn start_missing(&self) -> anyhow::Result<()> {
        let missing: Vec<NodeStart> = {
            let members = self.members.lock();
            members.iter().filter(|member| member.process.is_none()).map(|member| member.start.clone()).collect()
        };
        for start in missing {
            let (process, _) = start.run(&["--sink-hosts", &self.sink_hosts])?;
            let mut members = self.members.lock();
            if let Some(member) = members.iter_mut().find(|member| member.start.name == start.name) {
                member.process = Some(process);
            }
        }
        Ok(())
    }

    /// The name of a node that has ended by itself.
    pub(crate) fn ended(&self) -> Option<String> {
        let mut members = self.members.lock();
        members.iter_mut().find_map(|member| {
            let has_ended = member.process.as_mut().is_some_and(NodeProcess::has_ended);
            has_ended.then(|| member.start.name.clone())
        })
    }

    /// Stops all in order. Blocks.
    pub(crate) fn stop(&self) {
        // The active one last: it would hand the lead over to one that is about to stop.
        let active = self.seen().active;
        let mut members = std::mem::take(&mut *self.members.lock());
        members.sort_by_key(|member| member.start.name == active);
        for process in members.into_iter().filter_map(|member| member.process) {
            process.stop();
        }
    }
}

pub(super) fn client(urls: &[String], first: &Path) -> anyhow::Result<Client> {
    let read = |name: &str| {
        let path = first.join(name);
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    rest_client(urls, &read("admin.token")?, Some(&read("ca.pem")?))
}

/// Invites a node: returns the address to join and the file of a new token.
pub(super) fn invitation(rest: &Client, folder: &Path, name: &str) -> anyhow::Result<(String, PathBuf)> {
    let invite = Request::new(Method::POST, ApiPath::new("nodes:invite")).json(json!({})).repeatable();
    let made: JoinToken = rest.send(&invite).context("failed to invite a node")?.json()?;
    let nodes = read_nodes(rest)?;
    let file = folder.join(format!("{name}.token"));
    std::fs::write(&file, made.token)?;
    Ok((nodes.nodes.into_iter().next().and_then(|node| node.peer).unwrap_or_default(), file))
}

fn read_nodes(rest: &Client) -> anyhow::Result<Nodes> {
    Ok(rest.send(&Request::get(ApiPath::new("nodes"))).context("failed to list the nodes")?.json()?)
}

fn until_together(rest: &Client) -> anyhow::Result<()> {
    let clock = SystemClock::new();
    let begun = clock.monotonic();
    loop {
        match read_nodes(rest) {
            Ok(nodes) if nodes.losses_survived == Some(1) => return Ok(()),
            _ if clock.monotonic().saturating_sub(begun) < TOGETHER_WITHIN => std::thread::sleep(LOOK_EVERY / 5),
            Ok(nodes) => return Err(anyhow!("the nodes did not form a cluster in time: {}", json!(nodes))),
            Err(error) => return Err(error),
        }
    }
}

/// Asks how the cluster is, on a thread of its own, for as long as `seen` is in use.
fn look(rest: Client, seen: std::sync::Weak<Mutex<ClusterStatus>>) {
    let looking = std::thread::Builder::new().name("demo-cluster".into()).spawn(move || {
        while let Some(seen) = seen.upgrade() {
            let now = look_once(&rest).unwrap_or_default();
            *seen.lock() = now;
            drop(seen);
            std::thread::sleep(LOOK_EVERY);
        }
    });
    if let Err(error) = looking {
        tracing::warn!(%error, "failed to start polling the cluster status");
    }
}

fn look_once(rest: &Client) -> Option<ClusterStatus> {
    let all = read_nodes(rest).ok()?;
    let active = all.active?;
    let nodes = all.nodes.iter().map(|node| {
        let state = match (node.state.as_deref().unwrap_or_default(), node.lag_entries) {
            (state @ ("standby" | "learner" | "joining" | "draining"), Some(lag @ 1..)) => {
                format!("{state}, {lag} behind")
            }
            (state, _) => state.to_owned(),
        };
        (node.name.clone(), state)
    });
    let active_url = all.nodes.iter().find(|node| node.name == active)?.http.as_deref()?;
    let metrics = rest.at(active_url.parse().ok()?).send(&Request::get(ApiPath::root("metrics"))).ok()?;
    let metrics = String::from_utf8_lossy(&metrics.body);
    let metric = |name: &str| {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.unwrap_or_default()
    };
    let entries = metric("twinmesh_entries_total");
    let grains = metric("twinmesh_grains_active");
    Some(ClusterStatus { nodes: nodes.collect(), active, entries, grains })
}

/// For the commands that the demo shows: mode 0600, like the file itself.
fn copy_private(from: &Path, to: &Path) -> anyhow::Result<()> {
    std::fs::copy(from, to).map(drop).with_context(|| format!("cannot write {}", to.display()))
}
