//! Stale reads: one twin whose desired state holds a rising number, written and read through every node.
//!
//! Each node has a client that reads the number there, and writes the next one there with the read's etag. So a number is written
//! once, and a change that comes late cannot bring an old one back. **The law:** an answer 200 has a number that is no lower than any that
//! was acknowledged, or read, before the request was sent. Refusals, and connections that break, are fine.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use http::Method;
use parking_lot::Mutex;
use serde_json::json;

use crate::cluster::name;
use crate::rest::NodeRestClient;

/// The site of the twin. Not `default`, which never moves.
pub(super) const NUMBER_SITE: &str = "number";
const TWIN: &str = "/api/v1/twins/rising-number";
/// Pause between two requests of a client: they should take little from the load.
const PAUSE: Duration = Duration::from_millis(5);
/// Requests that wait at a node which is about to wake.
const KNOCKS: usize = 8;
/// Stale reads that are described in words; the count goes on.
const FINDINGS_MAX: usize = 10;

/// The results of the reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct StaleReadCounts {
    /// Answers with a number, by node.
    pub(crate) answered: Vec<u64>,
    /// Of them, those with an old one.
    pub(crate) stale: u64,
    pub(crate) findings: Vec<String>,
}

/// The clients.
pub(super) struct StaleReadChecker {
    shared: Arc<ReadCheckerState>,
    nodes: Vec<NodeRestClient>,
    clients: Vec<JoinHandle<()>>,
}

struct ReadCheckerState {
    begun: Instant,
    stop: AtomicBool,
    /// The highest number that was acknowledged or read.
    known: AtomicU64,
    reads: Mutex<StaleReadCounts>,
}

impl StaleReadChecker {
    /// Makes the twin, and starts a client for each node. `begun`: where the audit's time is 0.
    pub(super) fn start(nodes: &[NodeRestClient], begun: Instant) -> anyhow::Result<Self> {
        nodes[0].open_site(NUMBER_SITE)?;
        nodes[0].insist(&Method::PUT, TWIN, |_| Some(json!({"site": NUMBER_SITE, "desired": {"number": 0}})))?;
        let reads = StaleReadCounts { answered: vec![0; nodes.len()], ..StaleReadCounts::default() };
        let shared = Arc::new(ReadCheckerState {
            begun,
            stop: AtomicBool::default(),
            known: AtomicU64::default(),
            reads: Mutex::new(reads),
        });
        let clients = nodes.iter().cloned().enumerate().map(|(at, rest)| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || {
                while !shared.stop.load(Ordering::Relaxed) {
                    if let Some((number, etag)) = shared.read(&rest, at) {
                        shared.write(&rest, number + 1, &etag);
                    }
                    std::thread::sleep(PAUSE);
                }
            })
        });
        let clients = clients.collect();
        Ok(Self { shared, nodes: nodes.to_vec(), clients })
    }

    /// The highest number that is known to be written.
    pub(super) fn known(&self) -> u64 {
        self.shared.known.load(Ordering::SeqCst)
    }

    /// Sends reads to a node that is paused: they are the first that it sees when it wakes.
    pub(super) fn knock(&mut self, at: usize) {
        self.clients.retain(|client| !client.is_finished());
        for _ in 0..KNOCKS {
            // A connection each, so that none waits for another.
            let (shared, rest) = (Arc::clone(&self.shared), self.nodes[at].anew());
            self.clients.push(std::thread::spawn(move || drop(shared.read(&rest, at))));
        }
    }

    /// Ends the clients.
    pub(super) fn stop(self) -> StaleReadCounts {
        self.shared.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            // A panic in it is shown by its lack of reads.
            let _ = client.join();
        }
        self.shared.reads.lock().clone()
    }
}

impl ReadCheckerState {
    /// Number and etag, if the node answers with them.
    fn read(&self, rest: &NodeRestClient, at: usize) -> Option<(u64, String)> {
        let known = self.known.load(Ordering::SeqCst);
        let asked = self.begun.elapsed();
        let (status, twin) = rest.ask(Method::GET, TWIN, None, None).ok()?;
        if status != 200 {
            return None;
        }
        let number = twin["properties"]["desired"]["number"].as_u64()?;
        self.reads.lock().answered(at, number, known, asked, self.begun.elapsed());
        self.known.fetch_max(number, Ordering::SeqCst);
        Some((number, twin["etag"].as_str()?.to_owned()))
    }

    fn write(&self, rest: &NodeRestClient, number: u64, etag: &str) {
        let body = json!({ "desired": { "number": number } });
        if let Ok((200, _)) = rest.ask(Method::PATCH, TWIN, Some(&body), Some(etag)) {
            self.known.fetch_max(number, Ordering::SeqCst);
        }
    }
}

impl StaleReadCounts {
    fn answered(&mut self, at: usize, number: u64, known: u64, asked: Duration, answered: Duration) {
        self.answered[at] += 1;
        if number < known {
            self.stale += 1;
            if self.findings.len() < FINDINGS_MAX {
                let (asked, answered, name) = (asked.as_secs_f64(), answered.as_secs_f64(), name(at));
                self.findings.push(format!(
                    "{name} was asked at {asked:.3} s, when {known} was known, and answered {number} at {answered:.3} s"
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_number_below_what_was_known_before_is_stale() {
        let mut reads = StaleReadCounts { answered: vec![0; 2], ..StaleReadCounts::default() };
        for (at, number) in [(0, 7), (1, 8), (1, 6)] {
            reads.answered(at, number, 7, Duration::ZERO, Duration::ZERO);
        }
        assert_eq!((reads.answered, reads.stale, reads.findings.len()), (vec![1, 2], 1, 1));
    }
}
