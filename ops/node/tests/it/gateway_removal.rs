//! Deleting a gateway with its twins.

use serde_json::json;
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};

use crate::batch_stream::Batch;
use crate::gateway::LiveSite;

async fn report(gateway: &Gateway, twin: &str) {
    let twin = TwinId::new(twin).unwrap();
    gateway.report(&twin, &json!({"on": true})).await.unwrap().acked().await.unwrap();
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn cascade_deletes_only_the_twins_that_the_gateway_served_last() {
    let store = LiveSite::open().await;
    let client = &store.client;
    // Import more twins than the cascading delete scans in one batch. No gateway has ever served them, so they must
    // remain.
    let others: String =
        (0..1_000).map(|n| json!({"id": format!("l-{n}"), "site": "store"}).to_string() + "\n").collect();
    assert!(Batch::open_at(client, "imports").exchange(others).iter().all(|result| result["status"] == 201));
    let credentials = client.add_gateway("store", "g2");
    let state = tempfile::tempdir().unwrap();
    let node = store.world.node.quic_addr().to_string();
    let other = Gateway::open(Options::new(node, credentials, state.path())).unwrap();
    for twin in ["first", "moved", "zuletzt"] {
        report(&store.gateway, twin).await;
    }
    // A report through g2 takes the device over from g1.
    report(&other, "moved").await;
    report(&other, "other").await;

    client.delete("sites/store/gateways/g1?cascade=1").problem(400);
    client.delete("sites/store/gateways/g1?cascade=true").expect(204);
    for (twin, status) in
        [("first", 404), ("zuletzt", 404), ("moved", 200), ("other", 200), ("l-0", 200), ("l-999", 200)]
    {
        assert_eq!(client.get(&format!("twins/{twin}")).status, status, "{twin}");
    }
    assert_eq!(client.get("sites/store").expect(200).json()["gateways"].as_array().unwrap().len(), 1);
    // The cascading delete can be repeated, since a node that stopped midway may have left some twins undeleted.
    client.delete("sites/store/gateways/g1?cascade=true").expect(204);
    assert_eq!(client.delete("sites/store/gateways/g1").problem(404), "gateway-not-found");
    assert_eq!(client.delete("sites/store/gateways/never?cascade=true").problem(404), "gateway-not-found");
    other.shutdown().await;
    store.gateway.shutdown().await;
    store.world.node.shutdown().await;
}
