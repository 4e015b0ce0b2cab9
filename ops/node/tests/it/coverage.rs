//! Tests the coverage audit, which finds twins that no alarm rule watches, with a real gateway and across cells.

use serde_json::{Value, json};
use twin_node_harness::shut_down;

use crate::automation::report;
use crate::cells::{answered, put, three};
use crate::gateway::LiveSite;
use crate::polling::until;

fn warm() -> Value {
    json!({"when": "properties.reported.temperature > 8", "alarm": {"severity": "critical"}, "required": true})
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn removing_a_gateway_is_a_loss_of_coverage_even_while_it_is_offline() {
    let store = LiveSite::open().await;
    let until_cause = |cause: Value| {
        store.client.wait_for("sites/store/coverage", |page| page["items"][0].get("cause") == Some(&cause))
    };
    store.client.put("rules/warm", warm()).expect(201);
    report(&store.gateway, "fridge", 4.0).await;
    until_cause(Value::Null);
    store.gateway.shutdown().await;
    until_cause(json!("offline"));
    let draft = json!({"effects": {"removedGateways": ["store/g1"]}});
    let preview = store.client.post("config:test", draft).expect(200).json();
    assert_eq!(
        preview["warnings"],
        json!(["1 twin would lose rule warm (unserved: no gateway serves the device), such as fridge"])
    );

    store.client.delete("sites/store/gateways/g1").expect(204);
    let mut summary = store.client.wait_for("sites:summary?site=store", |summary| summary["countedAt"].is_string());
    let site = summary["sites"][0].take();
    assert_eq!(json!([site["problems"][0]["kind"], site["twins"]["unwatched"]]), json!(["unwatched", {"unserved": 1}]));
    store.world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn moved_site_never_looks_healthy_from_a_stale_count_and_previews_sum_all_cells() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let admin = &clients[0];
    answered(|| admin.post("cells", json!({"name": "second", "near": "n2"})), &[201, 400]);
    for (site, cell) in [("moving", "first"), ("stays-1", "first"), ("stays-2", "second")] {
        put(admin, &format!("sites/{site}"), &json!({"place": {"cell": cell}}));
        put(admin, &format!("twins/in-{site}"), &json!({"site": site}));
    }
    let draft = json!({"definitions": [{"kind": "rules", "name": "warm", "definition": warm()}], "effects": {}});
    let preview = until(
        || answered(|| admin.post("config:test", draft.clone()), &[200]),
        |preview| preview["losesCoverage"] == false,
    );
    assert!(
        preview["warnings"][0].as_str().unwrap().starts_with("3 twins would not be watched by rule warm (pending"),
        "{preview}"
    );

    put(admin, "rules/warm", &warm());
    let summary = |site: &str| answered(|| admin.get(&format!("sites:summary?site={site}")), &[200])["sites"][0].take();
    for (cell, neighbour) in [("second", "stays-2"), ("first", "stays-1")] {
        until(|| summary(neighbour), |site| site["problems"][0]["kind"] == "unwatched");
        put(admin, "sites/moving", &json!({"place": {"cell": cell}}));
        until(|| answered(|| admin.get("sites/moving"), &[200]), |site| site["place"]["cell"] == cell);
        let counted = until(|| summary("moving"), |site| site["twins"].is_object());
        assert_eq!(counted["problems"][0]["kind"], "unwatched", "{counted}");
    }
    shut_down(nodes).await;
}
