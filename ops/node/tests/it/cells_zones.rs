//! Nodes stand in zones, and a cell is led from its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use twin_core::clock::{Clock, SystemClock};
use twin_core::numbers::WallTime;

use crate::cells::{answered, leader, three_with};
use crate::looks::until;

/// The system's clocks, of which the monotonic one can be put forward.
#[derive(Default)]
struct PutForward {
    clocks: SystemClock,
    by_s: AtomicU64,
}

impl Clock for PutForward {
    fn wall(&self) -> WallTime {
        self.clocks.wall()
    }

    fn monotonic(&self) -> Duration {
        self.clocks.monotonic() + Duration::from_secs(self.by_s.load(Ordering::Relaxed))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cell_gets_the_zone_of_its_node_and_its_lead_returns_there() {
    let (folder, clock) = (tempfile::tempdir().unwrap(), Arc::<PutForward>::default());
    let (nodes, clients) = three_with(folder.path(), |options| {
        options.clock = clock.clone();
        options.cluster.zone = match options.cluster.node_name.as_deref() {
            Some("n2") => "eu/berlin".parse().ok(),
            Some("n3") => "eu/paris".parse().ok(),
            _ => None,
        };
    })
    .await;
    let n1 = &clients[0];
    let zones = || -> Value {
        let listed = answered(|| n1.get("nodes"), &[200]);
        listed["nodes"].as_array().unwrap().iter().map(|node| node["zone"].clone()).collect()
    };
    until(zones, |zones| *zones == json!([null, "eu/berlin", "eu/paris"]));
    answered(|| n1.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    let berlin = answered(|| n1.get("cells"), &[200])["cells"][1].clone();
    assert_eq!((&berlin["zone"], &berlin["nodes"]), (&json!("eu/berlin"), &json!(["n2", "n3", "n1"])));

    answered(|| n1.send("POST", "nodes/n2/drain", &[], None), &[204]);
    until(|| leader(n1, "berlin"), |leader| leader != "n2");
    answered(|| n1.send("POST", "nodes/n2/resume", &[], None), &[204]);
    let later = || {
        std::thread::sleep(Duration::from_millis(100));
        clock.by_s.fetch_add(60, Ordering::Relaxed);
        leader(n1, "berlin")
    };
    until(later, |leader| leader == "n2");
    for node in nodes {
        node.shutdown().await;
    }
}
