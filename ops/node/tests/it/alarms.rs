//! Alarms end to end, while reports saturate both the node and the gateway's outbox.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use twin_core::ids::TwinId;
use twin_core::value::Value;
use twin_gateway::limits::OUTBOX_BYTES_MIN;
use twin_gateway::{Gateway, Options, Report, ReportError, Severity};
use twin_node::{Node, NodeOptions};
use twin_node_harness::{client_of, start_node};

use crate::http::Client;
use crate::polling::until;

/// The node's admission budget, in bytes. Far less than one gateway keeps in flight, so the node stays saturated.
const TINY_BUDGET_BYTES: usize = 64 * 1024;

struct SaturatedNode {
    node: Node,
    client: Client,
    gateway: Gateway,
    dir: tempfile::TempDir,
}

impl SaturatedNode {
    /// Starts a node with a tiny admission budget, and a gateway with the smallest outbox.
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut options = NodeOptions::local(dir.path().join("data"));
        options.cluster.admitted_bytes_max = TINY_BUDGET_BYTES;
        let node = start_node(options).await;
        let client = client_of(&node);
        client.put("sites/store", json!({"enrolment": "open"})).expect(201);
        let credentials = client.add_gateway("store", "g1");
        let mut options = Options::new(node.quic_addr().to_string(), credentials, dir.path().join("outbox"));
        options.outbox_bytes_max = OUTBOX_BYTES_MIN;
        options.coalesce = false;
        let gateway = Gateway::open(options).unwrap();
        Self { node, client, gateway, dir }
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn alarms_overtake_reports_when_node_and_outbox_are_saturated() {
    let full = SaturatedNode::start().await;
    let freezer = TwinId::new("freezer").unwrap();
    full.gateway.report(&freezer, &json!({"a": 1})).await.unwrap().acked().await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let refused = Arc::new(AtomicU64::new(0));
    let flood = {
        let (gateway, stop, refused) = (full.gateway.clone(), stop.clone(), refused.clone());
        tokio::spawn(async move {
            let mut n = 0_u64;
            while !stop.load(Ordering::Relaxed) {
                let reports = (0..200).map(|_| {
                    n += 1;
                    let twin = TwinId::new(&format!("label-{}", n % 500)).unwrap();
                    let patch = json!({"n": n, "text": "x".repeat(200)});
                    Report::new(twin, serde_json::from_value::<Value>(patch).unwrap())
                });
                let reports = reports.collect();
                match gateway.report_all(reports).await {
                    Ok(_) => {}
                    Err(ReportError::Append(_)) => {
                        refused.fetch_add(1, Ordering::Relaxed);
                        tokio::task::yield_now().await;
                    }
                    Err(other) => panic!("{other}"),
                }
            }
        })
    };
    let deadline = Instant::now() + Duration::from_secs(60);
    while refused.load(Ordering::Relaxed) == 0 {
        assert!(Instant::now() < deadline, "the outbox never filled");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    let mut events = full.client.observe("events?site=store&prefix=freezer");
    let before = refused.load(Ordering::Relaxed);
    let mut overtook = 0;
    for n in 1..=20 {
        let raised = full.gateway.status();
        let payload = json!({"celsius": n});
        let receipt = full.gateway.alarm(&freezer, "too-warm", Severity::Critical, &payload).await.unwrap();
        receipt.acked().await.unwrap();
        let acked = full.gateway.status().counters.acked - raised.counters.acked;
        overtook += u32::from(acked < raised.backlog_messages);
    }
    assert!(refused.load(Ordering::Relaxed) > before, "the outbox was full of reports meanwhile");
    // If alarms queued behind the backlog, no alarm would overtake it. The test requires only 10 of the 20 alarms,
    // because more reports may be acked between an alarm's ack and the status read.
    assert!(overtook >= 10, "{overtook} of 20 alarms were acked before the reports that stood before them");
    assert_eq!(full.client.metric::<u64>("twinmesh_alarms_busy_total"), 0);
    assert!(full.client.metric::<u64>("twinmesh_alarms_total") >= 20);

    // An observer receives each alarm once and in order, and can resume from an event id.
    let mut fifth = String::new();
    for n in 1..=20 {
        let (kind, data) = events.next();
        assert_eq!((kind.as_str(), &data["number"], &data["payload"]["celsius"]), ("alarm", &json!(n), &json!(n)));
        assert_eq!(
            (&data["severity"], &data["name"], &data["gateway"]),
            (&json!("critical"), &json!("too-warm"), &json!("g1"))
        );
        if n == 5 {
            fifth = events.id.clone();
        }
    }
    let mut again = full.client.observe_after("events?site=store&prefix=freezer", &fifth);
    assert_eq!(again.next().1["number"], 6);
    // The earlier filter excluded other sites, so their reports produced no events. An observer that resumes with a
    // wider filter therefore gets a reset, but still receives every alarm.
    let mut wider = full.client.observe_after("events?prefix=freezer", &fifth);
    let (kind, reset) = wider.next();
    assert_eq!((kind.as_str(), &reset["eventsFollow"]), ("reset", &json!(true)));
    assert_eq!(wider.next().1["number"], 6);

    // Alarms can be read, and are not part of the twin's document.
    // A saturated node refuses reads with 429, so they are retried.
    let read = |path: &str| until(|| full.client.get(path), |answer| answer.status != 429);
    let document = || {
        let mut twin = read("twins/freezer").expect(200).json();
        twin.as_object_mut().unwrap().remove("lastActivityTime").expect("the device was heard");
        twin
    };
    let before = document();
    full.gateway.alarm(&freezer, "door", Severity::Info, &json!(null)).await.unwrap().acked().await.unwrap();
    let alarms = read("twins/freezer/alarms").expect(200).json();
    let alarms = alarms["alarms"].as_array().unwrap();
    assert_eq!((alarms.len(), &alarms[0]["number"], &alarms[15]["name"]), (16, &json!(6), &json!("door")));
    assert!(alarms[15]["raisedAt"].is_string() && alarms[15]["at"].is_string());
    assert_eq!(document(), before);
    assert_eq!(read("twins/nothing/alarms").problem(404), "twin-not-found");

    stop.store(true, Ordering::Relaxed);
    flood.await.unwrap();
    tokio::time::timeout(Duration::from_secs(60), full.gateway.drained()).await.expect("everything goes").unwrap();
    let status = full.gateway.status();
    assert_eq!((status.backlog_messages, status.dead_letters, status.backlog_alarms), (0, 0, 0));
    full.gateway.shutdown().await;
    full.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn alarms_survive_a_node_restart_and_are_deleted_with_the_twin() {
    let mut full = SaturatedNode::start().await;
    let door = TwinId::new("door").unwrap();
    full.gateway.alarm(&door, "open", Severity::Warning, &json!({"s": 30})).await.unwrap().acked().await.unwrap();
    full.node.shutdown().await;
    full.node = start_node(NodeOptions::local(full.dir.path().join("data"))).await;
    full.client = client_of(&full.node);
    let alarms = full.client.get("twins/door/alarms").expect(200).json();
    assert_eq!((&alarms["alarms"][0]["name"], &alarms["alarms"][0]["payload"]["s"]), (&json!("open"), &json!(30)));
    full.client.delete("twins/door").expect(204);
    full.client.put("twins/door", json!({"site": "store"})).expect(201);
    assert_eq!(full.client.get("twins/door/alarms").expect(200).json(), json!({"alarms": []}));
    full.gateway.shutdown().await;
    full.node.shutdown().await;
}
