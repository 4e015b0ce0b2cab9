//! The hold that a backup has on moves by the rule of nearness.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_gateway::{Gateway, Options};
use twin_node::Node;
use twin_wires::{NetworkImpairment, TestNetwork};

use crate::cells::{add_gateway, answered, leader, put, three_with};
use crate::http::Client;

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
/// Address of this machine that the nodes advertise to gateways, and at which the store's lines end.
const FRONT: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// The one-way delay of a distant link: more than a busy machine adds to the shortest of several probes.
const FAR: Duration = Duration::from_millis(150);
/// Time after which the rule is asked anew, as elections may have used up the quick surveys of a new site.
const ROUND: Duration = Duration::from_secs(45);

/// Makes the line to the leader of `berlin` short and all others long. That node is not to lead the first cell as well.
async fn bring_berlin_near(nodes: &[Node], client: &Client, lines: &[TestNetwork]) {
    let near = leader(client, "berlin");
    let near = NAMES.iter().position(|name| *name == near).unwrap();
    for (at, line) in lines.iter().enumerate() {
        line.set_weather(NetworkImpairment { delay: if at == near { Duration::ZERO } else { FAR }, lost_every: None });
    }
    if nodes[near].cluster().is_ready() {
        // Refused while the other node lacks something.
        let _ = nodes[near].cluster().registry().prefer_node(NAMES[(near + 1) % 3]).await;
    }
}

/// Leaves the store to the rule as a new one in the first cell. Another reason makes its leader measure anew.
fn leave_to_rule(client: &Client, round: u32) {
    put(client, "sites/store", &json!({"place": {"cell": "first", "auto": true, "reason": format!("round {round}")}}));
}

/// Waits for an explanation of the store's place that `is_awaited`.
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
                // Judged while a lead was elsewhere.
                break;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        leave_to_rule(client, round);
        // The explanation may be of the round before for a moment.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    panic!("never explained so: {said}");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn the_hold_of_a_backup_keeps_a_store_from_its_nearest_cell_and_its_explanation_says_so() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three_with(folder.path(), |options| options.advertise = Some(FRONT.to_string())).await;
    let n1 = &clients[0];
    let lines: Vec<TestNetwork> = nodes.iter().map(|_| TestNetwork::new().unwrap()).collect();
    for (node, line) in nodes.iter().zip(&lines) {
        line.between((FRONT, node.quic_addr().port()).into(), node.quic_addr()).unwrap();
    }
    // 400: it was added, and the answer was lost.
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
    for node in nodes {
        node.shutdown().await;
    }
}
