//! Moves the audit's store, and the register workload's site, from cell to cell for as long as the audit runs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use http::Method;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use twin_wires::{NetworkImpairment, TestNetwork};

use crate::audit::SITE;
use crate::audit::network_paths::ELSEWHERE;
use crate::cluster::name;
use crate::rest::NodeRestClient;

/// The site of the register workload. It is not `default`, because that site never moves.
pub(super) const NUMBER_SITE: &str = "number";
/// Maximum pause between two moves of a site, in milliseconds.
const REST_MS_MAX: u64 = 1000;
/// Maximum pause between two operator-requested moves of the store, in milliseconds. In such runs, gateways cannot
/// reach the address that they are redirected to, so they try the nodes in turn, and would rarely find a store that
/// moved more often.
const STORE_REST_MS_MAX: u64 = 6000;
/// Interval between two polls of a site's placement.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for a move to complete. After it, the mover stops waiting and requests a new move.
const PATIENCE: Duration = Duration::from_secs(30);
/// One-way delay of the links to all nodes except the one that placement should choose as nearest.
const FAR: Duration = Duration::from_millis(20);

/// The numbers of site moves during an audit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SiteMoveCounts {
    /// Completed moves of the store that an operator requested.
    pub(crate) asked: u32,
    /// Moves of the store by automatic placement.
    pub(crate) automatic: u32,
    /// Completed moves of the register workload's site.
    pub(crate) of_number: u32,
}

/// The threads that move sites.
pub(super) struct SiteMover {
    shared: Arc<SiteMoverState>,
    threads: [JoinHandle<u32>; 2],
    is_automatic: bool,
}

struct SiteMoverState {
    nodes: Vec<NodeRestClient>,
    stop: AtomicBool,
    /// Number of polls that found the store moving.
    sightings: AtomicU32,
}

/// Creates a simulated link from the store to each node's advertised address. Automatic placement measures the links'
/// latency.
pub(super) fn lines(nodes: &[SocketAddr]) -> std::io::Result<Vec<TestNetwork>> {
    let line = |node: &SocketAddr| {
        let wires = TestNetwork::new()?;
        wires.between(SocketAddr::from((ELSEWHERE, node.port())), *node)?;
        Ok(wires)
    };
    nodes.iter().map(line).collect()
}

impl SiteMover {
    /// Starts the moves. If `lines` is given, automatic placement moves the store, and a different link gets the lowest
    /// latency after each move.
    pub(super) fn start(nodes: &[NodeRestClient], seed: u64, lines: Option<Vec<TestNetwork>>) -> Self {
        let nodes = nodes.iter().map(NodeRestClient::anew).collect();
        let shared = Arc::new(SiteMoverState { nodes, stop: AtomicBool::default(), sightings: AtomicU32::default() });
        let is_automatic = lines.is_some();
        let threads = [(SITE, seed, lines), (NUMBER_SITE, !seed, None)].map(|(site, seed, lines)| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || {
                let mut random = SmallRng::seed_from_u64(seed);
                let mut moves = 0;
                let rest_ms_max = if site == SITE && !is_automatic { STORE_REST_MS_MAX } else { REST_MS_MAX };
                while !shared.stop.load(Ordering::Relaxed) {
                    std::thread::sleep(Duration::from_millis(random.random_range(0..=rest_ms_max)));
                    moves += u32::from(shared.move_once(site, lines.as_deref(), &mut random).is_some());
                }
                moves
            })
        });
        Self { shared, threads, is_automatic }
    }

    /// Returns a counter that rises while the store is moving.
    pub(super) fn sightings(&self) -> u32 {
        self.shared.sightings.load(Ordering::Relaxed)
    }

    /// Returns the index of the node that leads the store's cell, if any node currently reports it.
    pub(super) fn leader(&self) -> Option<usize> {
        let place = self.shared.place(SITE)?;
        (0..self.shared.nodes.len()).find(|at| place["node"] == name(*at))
    }

    /// Ends the moves.
    pub(super) fn stop(self) -> SiteMoveCounts {
        self.shared.stop.store(true, Ordering::Relaxed);
        // A thread that panicked counts as zero moves.
        let [of_store, of_number] = self.threads.map(|thread| thread.join().unwrap_or_default());
        let (asked, automatic) = if self.is_automatic { (0, of_store) } else { (of_store, 0) };
        SiteMoveCounts { asked, automatic, of_number }
    }
}

impl SiteMoverState {
    /// Tries the nodes in turn, and returns the first response with status 200.
    fn ask(&self, method: &Method, path: &str, body: Option<&Value>) -> Option<Value> {
        self.nodes.iter().find_map(|rest| match rest.ask(method.clone(), &format!("/api/v1/{path}"), body, None) {
            Ok((200, answer)) => Some(answer),
            _ => None,
        })
    }

    fn place(&self, site: &str) -> Option<Value> {
        Some(self.ask(&Method::GET, &format!("sites/{site}"), None)?["place"].take())
    }

    /// Moves a site to another cell. Returns `None` if the move did not complete, for example because of a fault.
    fn move_once(&self, site: &str, lines: Option<&[TestNetwork]>, random: &mut SmallRng) -> Option<()> {
        let from = self.place(site)?;
        let cells = self.ask(&Method::GET, "cells", None)?;
        let is_other = |cell: &&Value| cell["name"] != from["cell"] && (lines.is_none() || cell["name"] != "first");
        let others: Vec<&Value> = cells["cells"].as_array()?.iter().filter(is_other).collect();
        let to = others.get(random.random_range(0..others.len().max(1)))?;

        for (at, line) in lines.into_iter().flatten().enumerate() {
            let delay = if to["leader"] == name(at) { Duration::ZERO } else { FAR };
            line.set_weather(NetworkImpairment { delay, lost_every: None });
        }
        let place = if lines.is_some() { json!({"auto": true}) } else { json!({"cell": to["name"]}) };
        // A PUT replaces all of the site's settings, so the body must include the enrolment again.
        let body = json!({"enrolment": "open", "place": place});
        self.ask(&Method::PUT, &format!("sites/{site}"), Some(&body))?;

        let begun = Instant::now();
        while begun.elapsed() < PATIENCE && !self.stop.load(Ordering::Relaxed) {
            match self.place(site) {
                Some(now) if !now["moving"].is_null() => {
                    self.sightings.fetch_add(u32::from(site == SITE), Ordering::Relaxed);
                }
                Some(now) if now["cell"] != from["cell"] => return Some(()),
                // The move was cancelled, or automatic placement considers the current cell the nearest.
                Some(now) if lines.is_none() || now["why"] == "nearest" => return None,
                _ => {}
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        None
    }
}
