//! Runs a cluster of node processes, three by default, optionally connected by simulated links that can be cut.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use http::Method;
use serde_json::{Value, json};
use twin_cluster::limits::CAUGHT_UP_ENTRIES;
use twin_wires::TestNetwork;

use crate::cluster::NodeFault;
use crate::member::ClusterMemberArgs;
use crate::node_process::{NodeProcess, NodeSpec};
use crate::planted_disk::DiskCondition;
use crate::rest::NodeRestClient;

/// The default size of a cluster.
pub(crate) const NODES: usize = 3;
/// Timeout for the nodes to agree on the cluster's state. Generous, since an overloaded machine delays their
/// heartbeats, which causes repeated elections.
pub(crate) const AGREE_TIMEOUT: Duration = Duration::from_secs(300);
/// Time for which a node keeps running after its disk image is taken. Restoring the image loses the writes made in this
/// time.
const WRITES_BEHIND_IMAGE: Duration = Duration::from_secs(1);
/// Interval at which the nodes are polled until they agree.
const ASK_INTERVAL: Duration = Duration::from_millis(20);

/// The name of the node at this index.
pub(crate) fn name(at: usize) -> String {
    format!("n{}", at + 1)
}

/// The nodes of a cluster.
pub(crate) struct ClusterNodes {
    specs: Vec<NodeSpec>,
    processes: Vec<Option<NodeProcess>>,
    rests: Vec<NodeRestClient>,
    /// The simulated links between the nodes, which can be cut; `None` if the nodes reach each other directly.
    wires: Option<TestNetwork>,
}

impl ClusterNodes {
    /// Founds a cluster on the stopped node `founder`, adds two more nodes, and waits until they are voters. `wires`
    /// allow partitions, but cost CPU time for each packet.
    pub(crate) fn start(founder: NodeSpec, wires: Option<TestNetwork>) -> anyhow::Result<Self> {
        let mut members = Self::found(founder, wires)?;
        for _ in 1..NODES {
            members.add()?;
        }
        members.wait_until_whole()?;
        Ok(members)
    }

    /// Founds a single-node cluster on a stopped node, which may already have twins.
    pub(crate) fn found(founder: NodeSpec, wires: Option<TestNetwork>) -> anyhow::Result<Self> {
        let mut members = Self { specs: Vec::new(), processes: Vec::new(), rests: Vec::new(), wires };
        members.start_first(founder, None)?;
        Ok(members)
    }

    /// Starts a standalone node, which is not a member of a cluster.
    pub(crate) fn alone(mut spec: NodeSpec) -> anyhow::Result<Self> {
        let processes = vec![Some(spec.start()?)];
        Ok(Self { processes, rests: vec![spec.rest()?], specs: vec![spec], wires: None })
    }

    /// Starts another node, which joins the cluster. On return the node is ready, but may not have its copy of the data
    /// yet.
    pub(crate) fn add(&mut self) -> anyhow::Result<()> {
        let (founder, rest) = (self.specs.first()).zip(self.rests.first()).context("a cluster without a node")?;
        let invitation = rest.insist(&Method::POST, "/api/v1/nodes:invite", |_| Some(json!({})))?;
        let token = invitation["token"].as_str().with_context(|| format!("no token in {invitation}"))?;
        let file = founder.data_dir.with_file_name("join.token");
        std::fs::write(&file, token)?;
        let mut spec = NodeSpec::new(founder.twind.clone(), founder.data_dir.with_file_name(name(self.specs.len())));
        (spec.plant, spec.sink_host) = (founder.plant, founder.sink_host);
        spec.member.advertise = founder.member.advertise;
        let at = founder.member.advertise_peer.or(founder.member.peer);
        self.start_first(spec, at.map(|at| (at, file)))
    }

    /// Starts further nodes, each with a copy of the first cell, until there are `nodes` in total.
    pub(crate) fn grow_to(&mut self, nodes: usize) -> anyhow::Result<()> {
        while self.rests.len() < nodes {
            self.add()?;
            self.wait_until_current(self.rests.len() - 1)?;
        }
        Ok(())
    }

    /// Starts a node for the first time. `join` is the address to join, and the file of the join token.
    fn start_first(&mut self, mut spec: NodeSpec, join: Option<(SocketAddr, PathBuf)>) -> anyhow::Result<()> {
        // The peer address must be known before the node starts.
        let own = twin_ports::reserve()?;
        let advertise_peer = self.wires.as_ref().map(|wires| wires.to(own)).transpose()?;
        let (join, join_token_file) = join.unzip();
        let node_name = Some(name(self.specs.len()));
        let advertise = spec.member.advertise;
        spec.member =
            ClusterMemberArgs { node_name, peer: Some(own), advertise, advertise_peer, join, join_token_file };
        self.processes.push(Some(spec.start()?));
        // The node is a member now, and restarts without joining.
        (spec.member.join, spec.member.join_token_file) = (None, None);
        let rest = match self.rests.first() {
            Some(rest) => rest.at(spec.http)?,
            None => spec.rest()?,
        };
        self.rests.push(rest);
        self.specs.push(spec);
        Ok(())
    }

    /// Each node's REST client.
    pub(crate) fn rests(&self) -> &[NodeRestClient] {
        &self.rests
    }

    /// All nodes' REST URLs, in the format that `twinctl` takes.
    pub(crate) fn urls(&self) -> String {
        let urls: Vec<String> = self.specs.iter().map(|spec| format!("http://{}", spec.http)).collect();
        urls.join(",")
    }

    /// Returns the process ids of all running nodes, starting at index `first` and wrapping around.
    pub(crate) fn pids(&self, first: usize) -> Vec<u32> {
        let (before, after) = self.processes.split_at(first);
        after.iter().chain(before).flatten().map(NodeProcess::pid).collect()
    }

    /// The addresses that gateways connect to, separated by commas.
    pub(crate) fn quic(&self) -> String {
        let addrs: Vec<String> = self.quic_addrs().iter().map(ToString::to_string).collect();
        addrs.join(",")
    }

    /// A node's REST address.
    pub(crate) fn http_addr(&self, at: usize) -> SocketAddr {
        self.specs[at].http
    }

    /// Each node's address for gateways.
    pub(crate) fn quic_addrs(&self) -> Vec<SocketAddr> {
        self.specs.iter().map(|spec| spec.quic).collect()
    }

    /// Fails if a node has exited unexpectedly.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        for (process, spec) in self.processes.iter_mut().zip(&self.specs) {
            if let Some(process) = process {
                ensure!(process.runs(), "a node ended by itself; see {}", spec.log.display());
            }
        }
        Ok(())
    }

    /// Polls each node's view of the cluster until one view satisfies `good`, and returns that view.
    fn nodes(&self, what: &str, good: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        self.nodes_but(None, what, good)
    }

    /// Like `nodes`, without asking the node `lost`.
    fn nodes_but(&self, lost: Option<usize>, what: &str, good: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        let deadline = Instant::now() + AGREE_TIMEOUT;
        loop {
            let mut said = Vec::new();
            for (_, rest) in self.rests.iter().enumerate().filter(|(at, _)| Some(*at) != lost) {
                match rest.ask(Method::GET, "/api/v1/nodes", None, None) {
                    Ok((200, nodes)) if good(&nodes) => return Ok(nodes),
                    other => said.push(format!("{other:?}")),
                }
            }
            if Instant::now() > deadline {
                bail!("{what}: not within {AGREE_TIMEOUT:?}; the nodes say {said:?}");
            }
            std::thread::sleep(ASK_INTERVAL);
        }
    }

    /// Waits until the cluster can tolerate the loss of one node.
    pub(crate) fn wait_until_whole(&self) -> anyhow::Result<()> {
        self.nodes("a cluster that survives a loss", |nodes| nodes["lossesSurvived"] == 1).map(drop)
    }

    /// Waits until a standby's copy has nearly caught up.
    pub(crate) fn wait_until_current(&self, at: usize) -> anyhow::Result<()> {
        let is_current = |nodes: &Value| {
            let node = nodes["nodes"].as_array().into_iter().flatten().find(|node| node["name"] == name(at));
            // `lagMs` is absent until the node's copy has been complete at least once.
            node.is_some_and(|node| {
                node["state"] != "away"
                    && node["lagMs"].is_u64()
                    && node["lagEntries"].as_u64().is_some_and(|entries| entries <= CAUGHT_UP_ENTRIES)
            })
        };
        self.nodes(&format!("{} has caught up", name(at)), |nodes| nodes["active"].is_string() && is_current(nodes))
            .map(drop)
    }

    /// Waits until a node is active, and returns its index.
    pub(crate) fn active(&self) -> anyhow::Result<usize> {
        let position = |nodes: &Value| (0..self.specs.len()).find(|at| nodes["active"] == name(*at));
        let nodes = self.nodes("an active node", |nodes| position(nodes).is_some())?;
        position(&nodes).context("an active node")
    }

    /// Waits until a node other than `lost` leads, and returns its term. The node `lost` is not queried.
    pub(crate) fn term_without(&self, lost: usize) -> anyhow::Result<u64> {
        let term = |nodes: &Value| {
            let mut all = nodes["nodes"].as_array()?.iter();
            let active = all.find(|node| node["name"] == nodes["active"] && node["name"] != name(lost))?;
            active["groups"][0]["term"].as_u64()
        };
        let nodes = self.nodes_but(Some(lost), "another active node", |nodes| term(nodes).is_some())?;
        term(&nodes).context("a term")
    }

    /// Injects a fault into a node.
    pub(crate) fn strike(&mut self, at: usize, fault: NodeFault) -> anyhow::Result<()> {
        match fault {
            NodeFault::Kill => self.kill(at),
            NodeFault::Pause => self.processes[at].as_ref().context("a node that does not run")?.pause(),
            NodeFault::Cut(how) => {
                self.wires()?.cut(self.specs[at].member.peer.context("a node without peers")?, how);
                Ok(())
            }
            NodeFault::Unread => self.process(at)?.leave_unread(true),
            NodeFault::Disk(is) => self.process(at)?.tell(is.word()),
            NodeFault::SetBack => self.set_back(at),
            NodeFault::Moved => self.kill_all(),
        }
    }

    /// Ends a node's fault.
    pub(crate) fn restore(&mut self, at: usize, fault: NodeFault) -> anyhow::Result<()> {
        match fault {
            NodeFault::Kill | NodeFault::SetBack => self.processes[at] = Some(self.specs[at].start()?),
            NodeFault::Pause => self.processes[at].as_ref().context("a node that does not run")?.resume()?,
            NodeFault::Cut(_) => self.wires()?.heal(),
            NodeFault::Unread => self.process(at)?.leave_unread(false)?,
            NodeFault::Disk(_) => self.process(at)?.tell(DiskCondition::Well.word())?,
            NodeFault::Moved => self.start_elsewhere()?,
        }
        Ok(())
    }

    fn process(&mut self, at: usize) -> anyhow::Result<&mut NodeProcess> {
        self.processes[at].as_mut().context("a node that does not run")
    }

    /// Takes an image of a node's disk, lets the node run for a while, then kills it and restores the image.
    fn set_back(&mut self, at: usize) -> anyhow::Result<()> {
        let data_dir = self.specs[at].data_dir.clone();
        let image = data_dir.with_extension("image");
        self.kill(at)?;
        let copied = Command::new("cp").arg("-a").args([&data_dir, &image]).status().context("a copy of the disk")?;
        ensure!(copied.success(), "the disk of {} was not copied", name(at));
        self.processes[at] = Some(self.specs[at].start()?);
        self.wait_until_whole()?;
        std::thread::sleep(WRITES_BEHIND_IMAGE);
        self.kill(at)?;
        std::fs::remove_dir_all(&data_dir)?;
        Ok(std::fs::rename(&image, &data_dir)?)
    }

    /// Kills a node and deletes its data directory.
    pub(crate) fn wipe(&mut self, at: usize) -> anyhow::Result<()> {
        self.kill(at)?;
        std::fs::remove_dir_all(&self.specs[at].data_dir).context("wiping a node's data directory")
    }

    /// Replaces a wiped node by a new one with the same name and addresses, as an operator does.
    pub(crate) fn replace(&mut self, at: usize) -> anyhow::Result<()> {
        let other = (at + 1) % self.specs.len();
        let begun = Instant::now();
        let body = json!({ "replace": name(at) });
        // The invitation is refused until the leader counts the node as offline.
        let invitation = loop {
            match self.rests[other].ask(Method::POST, "/api/v1/nodes:invite", Some(&body), None) {
                Ok((201, invitation)) => break invitation,
                refused => ensure!(begun.elapsed() < AGREE_TIMEOUT, "no invitation to replace a node: {refused:?}"),
            }
            std::thread::sleep(ASK_INTERVAL);
        };
        let file = self.specs[at].data_dir.with_file_name("join.token");
        std::fs::write(&file, invitation["token"].as_str().context("an invitation without a token")?)?;
        let join = self.specs[other].member.advertise_peer.or(self.specs[other].member.peer);
        let spec = &mut self.specs[at];
        (spec.member.join, spec.member.join_token_file) = (join, Some(file));
        self.processes[at] = Some(spec.start()?);
        (spec.member.join, spec.member.join_token_file) = (None, None);
        Ok(())
    }

    /// Starts all nodes, which must be stopped, at new peer addresses. Each is given another node's address.
    fn start_elsewhere(&mut self) -> anyhow::Result<()> {
        let token = self.specs[0].data_dir.with_file_name("join.token");
        for spec in &mut self.specs {
            let own = twin_ports::reserve()?;
            spec.member.peer = Some(own);
            spec.member.advertise_peer = self.wires.as_ref().map(|wires| wires.to(own)).transpose()?;
        }
        let addrs: Vec<_> = self.specs.iter().map(|spec| spec.member.advertise_peer.or(spec.member.peer)).collect();
        for at in 0..self.specs.len() {
            let spec = &mut self.specs[at];
            (spec.member.join, spec.member.join_token_file) = (addrs[usize::from(at == 0)], Some(token.clone()));
            self.processes[at] = Some(spec.start()?);
            (spec.member.join, spec.member.join_token_file) = (None, None);
        }
        Ok(())
    }

    fn wires(&self) -> anyhow::Result<&TestNetwork> {
        self.wires.as_ref().context("there are no wires that could be cut")
    }

    fn kill(&mut self, at: usize) -> anyhow::Result<()> {
        self.processes[at].take().map_or(Ok(()), NodeProcess::kill)
    }

    /// Kills all nodes, which loses their in-memory state.
    pub(crate) fn kill_all(&mut self) -> anyhow::Result<()> {
        (0..self.specs.len()).try_for_each(|at| self.kill(at))
    }

    /// Restarts all nodes after [`Self::kill_all`]. In a cluster, waits until it can tolerate the loss of one node.
    pub(crate) fn start_all(&mut self) -> anyhow::Result<()> {
        for at in 0..self.specs.len() {
            self.restore(at, NodeFault::Kill)?;
        }
        if self.specs.len() > 1 { self.wait_until_whole() } else { Ok(()) }
    }
}
