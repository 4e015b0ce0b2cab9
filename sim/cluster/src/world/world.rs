//! A cluster with its stores, and the clients and checks that workloads have added.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context as _;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use twin_wires::receiver::Receiver;

use super::lines::{Lines, LinkFault};
use super::{Machine, Node, health};
use crate::ledger::{expect_progress, retry};
use crate::office::{Office, items};
use crate::plan::Plan;

/// Checks a restored backup, through the office of the restored node.
pub(crate) type BackupCheck = Box<dyn FnOnce(&Office) + Send>;

/// A running cluster. Its clients run on the main host, which has no faults and the exact time.
pub struct World {
    /// The plan from which the world was built.
    pub plan: Plan,
    /// The back office.
    pub office: Office,
    pub(crate) nodes: Vec<Node>,
    pub(crate) boxes: Mutex<Vec<&'static Machine>>,
    pub(crate) stores: Vec<String>,
    pub(crate) cells: Vec<String>,
    pub(crate) lines: Lines,
    pub(crate) webhook: Receiver,
    has_load: AtomicBool,
    clients: Mutex<Vec<JoinHandle<()>>>,
    final_checks: Mutex<Vec<Box<dyn FnOnce() + Send>>>,
    backup_checks: Mutex<Vec<Box<dyn Fn() -> BackupCheck + Send>>>,
}

impl World {
    pub(crate) fn build(plan: Plan) -> &'static Self {
        let webhook = Receiver::start().expect("cannot start the webhook");
        let mut nodes = vec![Node::start("n1", &plan, webhook.addr, None)];
        let token = nodes[0].admin_token();
        let founder = Office::new(&[nodes[0].url()], &token);
        // The token's file exists before the node accepts it.
        retry("founding the cluster", || founder.attempt("GET", "nodes", Value::Null));
        for number in 2..=plan.nodes {
            nodes.push(Node::start(&format!("n{number}"), &plan, webhook.addr, Some(nodes[0].invite(&founder, None))));
        }
        let world: &'static Self = Box::leak(Box::new(Self {
            office: Office::new(&nodes.iter().map(Node::url).collect::<Vec<_>>(), &token),
            nodes,
            boxes: Mutex::default(),
            stores: (1..=plan.stores).map(|number| format!("store-{number}")).collect(),
            cells: std::iter::once("first".to_owned())
                .chain((2..=plan.cells).map(|number| format!("cell-{number}")))
                .collect(),
            lines: Lines::default(),
            webhook,
            has_load: true.into(),
            clients: Mutex::default(),
            final_checks: Mutex::default(),
            backup_checks: Mutex::default(),
            plan,
        }));
        world.await_health();
        for (cell, node) in world.cells.iter().zip(&world.nodes).skip(1) {
            retry("adding a cell", || {
                world.office.attempt("POST", "cells", json!({"name": cell, "near": node.machine.name()}))
            });
        }
        for (store, cell) in world.stores.iter().zip(world.cells.iter().rev().cycle()) {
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

    /// Waits for the cell `first` to have a leader, and returns that node's index.
    pub fn leader(&self) -> usize {
        retry("finding the leader", || self.leader_of("first").context("no node names a leader"))
    }

    /// Asks one node for the index of a cell's leader.
    pub(crate) fn leader_of(&self, cell: &str) -> Option<usize> {
        let cells = self.office.attempt("GET", "cells", Value::Null).ok()?;
        let leader = &items(&cells["cells"]).iter().find(|listed| listed["name"] == cell)?["leader"];
        self.nodes.iter().position(|node| leader == node.machine.name())
    }

    /// Waits until all nodes are ready and have caught up, all cells have leaders, and no site moves.
    pub fn await_health(&self) {
        health::await_health(self);
    }

    /// Returns the machines of all nodes and boxes.
    pub fn machines(&self) -> Vec<&'static Machine> {
        self.nodes.iter().map(|node| node.machine).chain(self.boxes.lock().iter().copied()).collect()
    }

    /// Cuts the links from each machine of `from` to each of `to`, while `meanwhile` runs. The office still reaches all of them.
    pub fn with_cut<T>(&self, from: &[&Machine], to: &[&Machine], meanwhile: impl FnOnce() -> T) -> T {
        let links = from.iter().flat_map(|from| to.iter().map(|to| (from.host, to.host)));
        let links = links.filter(|(from, to)| from != to).collect();
        self.lines.during(LinkFault { links, change: Box::new(|link| link.is_cut = true) }, meanwhile)
    }

    /// Adds a gateway to a store, and a box that runs `program` with the nodes' addresses and the gateway's credentials.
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

    /// Returns whether clients should still make changes.
    pub(crate) fn has_load(&self) -> bool {
        self.has_load.load(Relaxed)
    }

    /// Starts a client that repeats `step` until the load ends, with random pauses of this mean.
    pub(crate) fn repeat(&'static self, pause_ms: u64, mut step: impl FnMut() + Send + 'static) {
        self.clients.lock().push(std::thread::spawn(move || {
            loop {
                std::thread::sleep(Duration::from_millis(rand::random_range(0..=2 * pause_ms)));
                if !self.has_load() {
                    return;
                }
                step();
            }
        }));
    }

    /// Adds a check that runs once the faults and the clients have ended.
    pub(crate) fn at_end(&self, check: impl FnOnce() + Send + 'static) {
        self.final_checks.lock().push(Box::new(check));
    }

    /// Adds a check of each restored backup. `prepare` runs just before the backup, to note what has been acknowledged.
    pub(crate) fn in_backups<C: FnOnce(&Office) + Send + 'static>(&self, prepare: impl Fn() -> C + Send + 'static) {
        self.backup_checks.lock().push(Box::new(move || Box::new(prepare())));
    }

    pub(crate) fn prepare_backup_checks(&self) -> Vec<BackupCheck> {
        self.backup_checks.lock().iter().map(|prepare| prepare()).collect()
    }

    /// Lets the world settle under load, ends the load, and runs the final checks.
    pub(crate) fn finish(&'static self) {
        expect_progress(true);
        self.await_health();
        self.has_load.store(false, Relaxed);
        let clients = std::mem::take(&mut *self.clients.lock());
        join_all(clients);
        let checks = std::mem::take(&mut *self.final_checks.lock());
        join_all(checks.into_iter().map(std::thread::spawn).collect());
        self.await_health();
        health::compare_replicas(self);
    }
}

pub(crate) fn join_all(threads: Vec<JoinHandle<()>>) {
    for thread in threads {
        // A panic has ended the run already.
        drop(thread.join());
    }
}
