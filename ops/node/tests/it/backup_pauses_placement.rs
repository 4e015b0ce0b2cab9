//! A backup pauses the automatic moves of sites to their nearest cell.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_gateway::{Gateway, Options};
use twin_node::Node;
use twin_node_harness::shut_down;
use twin_wires::{NetworkImpairment, TestNetwork};

use crate::cells::{add_gateway, answered, leader, put, three_with};
use crate::http::Client;

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
/// The address that the nodes advertise to gateways. The test network listens there, and forwards to the nodes.
const FRONT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// The one-way delay to a distant node. Must exceed the noise that a busy machine adds to the minimum of several
/// latency probes.
const FAR: Duration = Duration::from_millis(150);
/// How long the test waits before it restarts automatic placement. A new site's latencies are measured only a few times
/// in quick succession, and elections may have invalidated all those measurements.
const ROUND: Duration = Duration::from_secs(45);

/// Makes the link to the leader of `berlin` fast and all other links slow. If that node also leads the first cell,
/// transfers the first cell's leadership to another node.
async fn bring_berlin_near(nodes: &[Node], client: &Client, lines: &[TestNetwork]) {
    let near = leader(client, "berlin");
    let near = NAMES.iter().position(|name| *name == near).unwrap();
    for (at, line) in lines.iter().enumerate() {
        line.set_weather(NetworkImpairment { delay: if at == near { Duration::ZERO } else { FAR }, lost_every: None });
    }
    if nodes[near].cluster().is_ready() {
        // The leadership transfer is refused while the target node lags behind. The next call retries.
        let _ = nodes[near].cluster().registry().prefer_node(NAMES[(near + 1) % 3]).await;
    }
}

/// Enables automatic placement of the site, starting in the first cell. The changed `reason` makes the cell's leader
/// measure the latencies again.
fn leave_to_rule(client: &Client, round: u32) {
    put(client, "sites/store", &json!({"place": {"cell": "first", "auto": true, "reason": format!("round {round}")}}));
}

/// Waits until the explanation of the site's placement satisfies `is_awaited`.
async fn await_explanation(nodes: &[Node], client: &Client, lines: &[TestNetwork], is_awaited: fn(&Value) -> bool) {
    let mut said = Value::Null;
    for round in 1..=10 {
        let begun = Instant::now();
        while begun.elapsed() < ROUND {
            bring_berlin_near(nodes, client, lines).await;
            said = answered(|| client.get("sites/store/place"), &[200]);
            if is_awaited(&said) {
                return;
            }
            if said["rule"] == "nearest" || said["rule"] == "waiting" {
                // The placement was decided while the cells had other leaders, so start a new round.
                break;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        leave_to_rule(client, round);
        // For a moment the explanation may still be the previous round's.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    panic!("never explained so: {said}");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn backup_hold_delays_a_move_to_the_nearest_cell_and_is_shown_as_the_reason() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |options| options.advertise = Some(FRONT.to_string())).await;
    let n1 = &clients[0];
    let lines: Vec<TestNetwork> = nodes.iter().map(|_| TestNetwork::new().unwrap()).collect();
    for (node, line) in nodes.iter().zip(&lines) {
        line.between((FRONT, node.quic_addr().port()).into(), node.quic_addr()).unwrap();
    }
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| n1.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(n1, "sites/store", &json!({"enrolment": "open", "place": {"cell": "first"}}));
    let options = Options::new(nodes[0].quic_addr().to_string(), add_gateway(n1), folder.path().join("g1"));
    bring_berlin_near(&nodes, n1, &lines).await;
    let gateway = Gateway::open(options).unwrap();

    let hold = loop {
        match nodes[2].cluster().registry().hold_sites().await {
            Ok(hold) => break hold,
            Err(refusal) => tokio::time::sleep(refusal.retry_after().unwrap()).await,
        }
    };
    leave_to_rule(n1, 0);
    await_explanation(&nodes, n1, &lines, |said| {
        assert!(said["place"]["cell"] == "first" && said["place"]["moving"].is_null(), "{said}");
        said["rule"] == "held"
            && said["detail"] == "cell berlin is nearer, but a backup or another read of all cells is in progress"
    })
    .await;
    drop(hold);
    await_explanation(&nodes, n1, &lines, |said| said["place"]["cell"] == "berlin").await;

    gateway.shutdown().await;
    shut_down(nodes).await;
}
