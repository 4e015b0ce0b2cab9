//! One node stays sick for a long time, while clients write more than the logs' budgets. The other nodes are healthy
//! and connected, so two laws must hold: [`WRITES_GO_ON`] and [`FILES_STAY_SMALL`].

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use rand::{random_bool, random_range};
use serde_json::{Value, json};
use twin_sim_kernel::now;
use twin_workloads::ledger::{Deadline, check, set_deadline};
use twin_workloads::pick;

use super::Fault;
use super::schedule::Injection;
use crate::limits::{
    BULK_PAUSE, BULK_TWIN_BYTES, BULK_TWINS, BUSY_STATE_GROWTH_BYTES_MAX, LAG_TIME, SICKNESS_TIME,
    STATE_GROWTH_BYTES_MAX, WRITE_GAP_MAX,
};
use crate::run::expect_progress;
use crate::world::World;

const WRITES_GO_ON: &str = "a healthy majority acknowledges writes";
const FILES_STAY_SMALL: &str = "a healthy node's files stay within a bound of its data";

/// A lasting fault of one node, in a world of at least three.
#[derive(Clone, Copy, Debug)]
pub struct Sickness {
    /// The index of the sick node.
    pub node: usize,
    /// The node's fault.
    pub fault: Fault,
    /// Whether the node is cut off first, so that it needs a snapshot when its fault begins.
    pub lags: bool,
    /// Whether the operator moves the leadership to another healthy node during the fault.
    pub moves_leader: bool,
}

impl Sickness {
    pub(crate) fn random(world: &World) -> Self {
        use Fault::{Cut, FullDisk, HangingDisk, OneWayCut, Pause, SlowDisk};

        Self {
            node: random_range(0..world.nodes.len()),
            fault: pick(&[HangingDisk, HangingDisk, HangingDisk, FullDisk, FullDisk, SlowDisk, Cut, OneWayCut, Pause]),
            lags: random_bool(0.5),
            moves_leader: random_bool(0.5),
        }
    }

    /// Waits until the world is healthy, and then injects the fault under load. Returns when the fault has ended.
    pub fn inject(self, world: &'static World) {
        world.await_health();
        for twin in 0..BULK_TWINS {
            let (path, body) = bulk_twin(world, twin);
            expect_progress();
            world.office.put(&path, body);
        }
        set_deadline(Deadline::Never);

        let healthy: Vec<usize> = (0..world.nodes.len()).filter(|node| *node != self.node).collect();
        let bytes_before = healthy.iter().map(|node| state_bytes(world, *node)).max().unwrap_or_default();
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for store in 0..world.testbed.stores.len() {
                let (healthy, is_over) = (&healthy, &is_over);
                scope.spawn(move || write_until(world, store, healthy, is_over));
            }

            let inject = |fault, duration| Injection::alone(world, world.node(self.node), fault, duration).run();
            if self.lags {
                scope.spawn(move || inject(Fault::Cut, LAG_TIME));
                sleep(LAG_TIME.saturating_sub(Duration::from_secs(1)));
            }
            if self.moves_leader {
                scope.spawn(|| {
                    sleep(random_range(Duration::ZERO..SICKNESS_TIME / 2));
                    let path = format!("nodes/{}/prefer", world.node(pick(&healthy)).name());
                    drop(world.office.at(pick(&healthy)).attempt("POST", &path, Value::Null));
                });
            }
            inject(self.fault, SICKNESS_TIME);
            is_over.store(true, Relaxed);
        });

        let growth_max =
            if world.plan.workloads.is_empty() { STATE_GROWTH_BYTES_MAX } else { BUSY_STATE_GROWTH_BYTES_MAX };
        for node in healthy {
            let bytes = state_bytes(world, node);
            // The file grows by doubling.
            check(FILES_STAY_SMALL, bytes <= 2 * (bytes_before + growth_max), || {
                format!("state.redb of {} has grown from {bytes_before} to {bytes} bytes", world.node(node).name())
            });
        }
        expect_progress();
    }
}

/// Returns the path of a large twin, and new content for it. The twins are spread over the stores round-robin.
fn bulk_twin(world: &World, twin: usize) -> (String, Value) {
    let stores = &world.testbed.stores;
    let text = || format!("{:016x}", rand::random::<u64>()).repeat(BULK_TWIN_BYTES / 64);
    let desired = json!({"a": text(), "b": text(), "c": text(), "d": text()});
    (format!("twins/bulk-{twin}"), json!({"site": stores[twin % stores.len()], "desired": desired}))
}

/// Rewrites one store's large twins through the healthy nodes, and checks the time between acknowledgements.
fn write_until(world: &World, store: usize, healthy: &[usize], is_over: &AtomicBool) {
    let stores = world.testbed.stores.len();
    let mut acknowledged_at = now();

    for twin in (store..BULK_TWINS).step_by(stores).cycle().take_while(|_| !is_over.load(Relaxed)) {
        let (path, body) = bulk_twin(world, twin);
        let result = world.office.at(pick(healthy)).attempt("PUT", &path, body);

        let gap = now().saturating_sub(acknowledged_at);
        check(WRITES_GO_ON, gap < WRITE_GAP_MAX, || {
            format!("no write for {gap:?}: {path}: {:?}", result.as_ref().err())
        });
        if result.is_ok() {
            acknowledged_at = now();
        }
        sleep(BULK_PAUSE * stores as u32);
    }
}

/// The size of a node's state file. The log needs no check, since a log at its budget stops the writes.
fn state_bytes(world: &World, node: usize) -> u64 {
    std::fs::metadata(world.node(node).folder().join("state.redb")).expect("a node has its files").len()
}
