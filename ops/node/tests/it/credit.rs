//! Back-pressure end to end: gateways keep messages in their outboxes while the node has no capacity for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use serde_json::json;
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options, Report};
use twin_node::NodeOptions;
use twin_node_harness::{client_of, start_node};

const BUDGET_BYTES: usize = 64 * 1024;
const GATEWAYS: usize = 4;
const REPORTS: u64 = 2_000;
const DEVICES: u64 = 20;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn credit_keeps_refusals_rare_when_backlogs_exceed_the_nodes_admission_budget() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::local(dir.path().join("data"));
    options.cluster.admitted_bytes_max = BUDGET_BYTES;
    let node = start_node(options).await;
    let client = client_of(&node);
    client.put("sites/store", json!({"enrolment": "open"})).expect(201);
    let registered: Vec<_> = (0..GATEWAYS).map(|n| client.add_gateway("store", &format!("g{n}"))).collect();
    let gateways: Vec<Gateway> = registered
        .into_iter()
        .enumerate()
        .map(|(n, credentials)| {
            let outbox = dir.path().join(format!("outbox-{n}"));
            let mut options = Options::new(node.quic_addr().to_string(), credentials, outbox);
            options.coalesce = false;
            Gateway::open(options).unwrap()
        })
        .collect();
    // Attach all devices first, so that later refusals can only concern messages in batches.
    let twin = |gateway: usize, device: u64| TwinId::new(&format!("g{gateway}-{device}")).unwrap();
    for (n, gateway) in gateways.iter().enumerate() {
        for device in 0..DEVICES {
            gateway.report(&twin(n, device), &json!({"n": 0})).await.unwrap().acked().await.unwrap();
        }
    }
    let first = gateways[0].status().credit.expect("the node gives credit");
    assert!(first.state_bytes <= (BUDGET_BYTES / 2 / GATEWAYS) as u64, "{first:?}");
    let before = client.metric::<u64>("twinmesh_messages_refused_total");
    let (messages, acks) =
        (client.metric::<u64>("twinmesh_messages_total"), client.metric::<u64>("twinmesh_batch_acks_total"));
    let floods = gateways.iter().cloned().enumerate().map(|(n, gateway)| {
        tokio::spawn(async move {
            let reports = (1..=REPORTS).map(|number| {
                let patch: twin_core::value::Value = serde_json::from_value(json!({"n": number})).unwrap();
                Report::new(twin(n, number % DEVICES), patch)
            });
            gateway.report_all(reports.collect()).await.unwrap();
            gateway.drained().await.unwrap();
        })
    });
    let floods = futures_util::future::try_join_all(floods);
    let (peak, stopped) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let sampling = {
        let (peak, stopped, client) = (peak.clone(), stopped.clone(), client_of(&node));
        tokio::spawn(async move {
            while !stopped.load(Ordering::Relaxed) {
                peak.fetch_max(client.metric::<u64>("twinmesh_admitted_bytes"), Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
    };
    tokio::time::timeout(Duration::from_secs(120), floods).await.expect("everything is acked at last").unwrap();
    stopped.store(true, Ordering::Relaxed);
    sampling.await.unwrap();
    let peak = peak.load(Ordering::Relaxed);
    let refused = client.metric::<u64>("twinmesh_messages_refused_total") - before;
    let messages = client.metric::<u64>("twinmesh_messages_total") - messages;
    let acks = client.metric::<u64>("twinmesh_batch_acks_total") - acks;
    println!("{messages} messages in {acks} batches, {refused} refused, at most {peak} bytes admitted");
    assert!(refused * 100 <= messages, "{refused} of {messages} refused");
    assert!(peak <= 2 * BUDGET_BYTES as u64, "{peak}");
    for (n, gateway) in gateways.iter().enumerate() {
        let read = client.get(&format!("twins/g{n}-7")).expect(200).json();
        assert_eq!(read["properties"]["reported"]["n"], REPORTS - DEVICES + 7);
        assert!(gateway.status().counters.credit_waits > 0, "its outbox held what the node had no room for");
        assert_eq!(gateway.status().dead_letters, 0);
        gateway.shutdown().await;
    }
    node.shutdown().await;
}
