//! A cluster with its stores, on simulated hosts.

use anyhow::Context as _;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::net::SocketAddr;
use std::process::ExitCode;
use tokio_util::sync::CancellationToken;
use twin_node::JoinOptions;
use twin_wires::receiver::Receiver;
use twin_workloads::escalations::delivery::Routes;
use twin_workloads::json::items;
use twin_workloads::ledger::retry;
use twin_workloads::{Office, Testbed};

use super::lines::{Lines, LinkFault};
use super::{Machine, Node, health};
use crate::plan::Plan;
use crate::run::expect_progress;

/// A running cluster. Its clients run on the main host, whose clock is exact and whose only fault is a reset of its TCP
/// connections.
pub struct World {
    /// The plan from which the world was built.
    pub plan: Plan,
    /// The REST client that acts as the back office.
    pub office: Office,
    pub(crate) testbed: &'static Testbed,
    token: String,
    pub(crate) nodes: Vec<Node>,
    /// The nodes that were added during the run and have not been removed. Clients do not know their addresses.
    pub(super) added_nodes: Mutex<Vec<&'static Machine>>,
    pub(crate) boxes: Mutex<Vec<&'static Machine>>,
    pub(crate) cells: Vec<String>,
    pub(crate) lines: Lines,
    pub(crate) webhook: Receiver,
    /// The notification destinations: the mail server and the heartbeat monitor.
    pub routes: Routes,
    /// The addresses of the webhook and of the servers in `routes`.
    pub(crate) sink_hosts: Vec<SocketAddr>,
}

impl World {
    pub(crate) fn build(plan: Plan) -> &'static Self {
        let webhook = Receiver::start().expect("cannot start the webhook");
        let routes = Routes::start().expect("cannot start the routes of notifications");
        let sink_hosts: Vec<_> = routes.hosts().into_iter().chain([webhook.addr]).collect();

        let mut nodes = vec![Node::start("n1", &plan, &sink_hosts, None)];
        let token = nodes[0].admin_token();
        let founder = Office::new(&[nodes[0].url()], &token);
        // The admin token's file exists before the node accepts the token, so retry.
        retry("founding the cluster", || founder.attempt("GET", "nodes", Value::Null));

        for number in 2..=plan.nodes {
            nodes.push(Node::start(&format!("n{number}"), &plan, &sink_hosts, Some(nodes[0].invite(&founder, None))));
        }

        let office = Office::new(&nodes.iter().map(Node::url).collect::<Vec<_>>(), &token);
        let stores = (1..=plan.stores).map(|number| format!("store-{number}")).collect();
        let world: &'static Self = Box::leak(Box::new(Self {
            testbed: Testbed::new(office.clone(), stores),
            office,
            token,
            nodes,
            boxes: Mutex::default(),
            added_nodes: Mutex::default(),
            cells: std::iter::once("first".to_owned())
                .chain((2..=plan.cells).map(|number| format!("cell-{number}")))
                .collect(),
            lines: Lines::default(),
            webhook,
            routes,
            sink_hosts,
            plan,
        }));
        world.await_health();

        for (cell, node) in world.cells.iter().zip(&world.nodes).skip(1) {
            retry("adding a cell", || {
                world.office.attempt("POST", "cells", json!({"name": cell, "near": node.machine.name()}))
            });
        }

        for (store, cell) in world.testbed.stores.iter().zip(world.cells.iter().rev().cycle()) {
            let mode = if world.plan.shared_uplink { "one" } else { "each" };
            world.office.put(&format!("sites/{store}"), json!({"place": {"cell": cell}, "uplink": {"mode": mode}}));
        }

        world.await_health();
        health::watch_leaders(world);
        world
    }

    /// Returns the machine of the node with this index: 0 for `n1`.
    pub fn node(&self, index: usize) -> &'static Machine {
        self.nodes[index].machine
    }

    /// Starts a node that joins the cluster.
    pub fn add_node(&self, name: &str) -> &'static Machine {
        self.start_node(name, self.nodes[0].invite(&self.office, None))
    }

    pub(crate) fn start_node(&self, name: &str, invitation: JoinOptions) -> &'static Machine {
        let node = Node::start(name, &self.plan, &self.sink_hosts, Some(invitation));
        self.added_nodes.lock().push(node.machine);
        node.machine
    }

    pub(crate) fn added_nodes(&self) -> Vec<&'static Machine> {
        self.added_nodes.lock().clone()
    }

    /// Removes an added node from the cluster, retrying until the cluster lets it leave.
    pub fn remove_node(&self, machine: &Machine) {
        let name = machine.name();
        // A removed node stops with an error.
        machine.excuse_failures(true);
        retry("removing a node", || match self.office.attempt("POST", &format!("nodes/{name}/leave"), json!({})) {
            Err(error) if !error.is("node-not-found") => Err(error.into()),
            Ok(leaving) if !leaving.is_null() => Err(anyhow::anyhow!("{leaving}")),
            _ => Ok(()),
        });
        self.discard_node(machine);
    }

    /// Kills and forgets an added node that is no longer a member.
    pub(crate) fn discard_node(&self, machine: &Machine) {
        machine.kill();
        self.added_nodes.lock().retain(|other| other.name() != machine.name());
    }

    /// Waits for the cell `first` to have a leader, and returns that node's index.
    pub fn leader(&self) -> usize {
        retry("finding the leader", || self.leader_of("first").context("no node names a leader"))
    }

    /// Returns the index of a cell's leader, as one node reports it, or `None` if no leader is found.
    pub(crate) fn leader_of(&self, cell: &str) -> Option<usize> {
        let cells = self.office.attempt("GET", "cells", Value::Null).ok()?;
        let leader = &items(&cells["cells"]).iter().find(|listed| listed["name"] == cell)?["leader"];
        self.nodes.iter().position(|node| leader == node.machine.name())
    }

    /// Waits until all nodes are ready and have caught up, all cells have leaders, and no site moves.
    pub fn await_health(&self) {
        health::await_health(self);
    }

    /// Runs `twinctl` as the administrator. Returns whether it has succeeded.
    pub fn twinctl(&self, arguments: &[&str]) -> bool {
        let file = std::env::temp_dir().join("twinctl.token");
        std::fs::write(&file, &self.token).expect("cannot write the token");

        let urls = self.nodes.iter().map(Node::url).collect::<Vec<_>>().join(",");
        let common = ["twinctl", "--url", &urls, "--token-file", &file.to_string_lossy()].map(OsString::from);
        twinctl::run(common.into_iter().chain(arguments.iter().map(OsString::from)).collect()) == ExitCode::SUCCESS
    }

    /// Returns the machines of all nodes and boxes.
    pub fn machines(&self) -> Vec<&'static Machine> {
        let others = [self.added_nodes.lock().clone(), self.boxes.lock().clone()].concat();
        self.nodes.iter().map(|node| node.machine).chain(others).collect()
    }

    /// Cuts the links from each machine in `from` to each machine in `to` while `meanwhile` runs. The back office can
    /// still reach all machines.
    pub fn with_cut<T>(&self, from: &[&Machine], to: &[&Machine], meanwhile: impl FnOnce() -> T) -> T {
        let links = from.iter().flat_map(|from| to.iter().map(|to| (from.host, to.host)));
        let links = links.filter(|(from, to)| from != to).collect();
        self.lines.during(LinkFault { links, change: Box::new(|link| link.is_cut = true) }, meanwhile)
    }

    /// Adds a gateway to a store, and a box that runs `program` with the nodes' addresses and the gateway's
    /// credentials.
    pub(crate) fn add_box(
        &self,
        store: &str,
        name: &str,
        program: impl AsyncFn(&'static Machine, &str, &str, CancellationToken) -> anyhow::Result<()> + Send + Sync + 'static,
    ) -> &'static Machine {
        let credentials =
            self.office.must("POST", &format!("sites/{store}/gateways"), json!({ "name": name })).to_string();
        let nodes = self.nodes.iter().map(Node::gateway_address).collect::<Vec<_>>().join(",");
        let machine =
            Machine::start(name, 1, async move |machine, stop| program(machine, &nodes, &credentials, stop).await);
        self.boxes.lock().push(machine);
        machine
    }

    /// Lets the world settle under load, ends the load, and runs the final checks.
    pub(crate) fn finish(&'static self) {
        expect_progress();
        self.await_health();
        self.testbed.end_load();
        self.testbed.run_final_checks();
        for phase in self.testbed.take_phases() {
            expect_progress();
            phase();
        }
        self.await_health();
        health::compare_replicas(self);
        health::ask_doctor(self);
    }
}
