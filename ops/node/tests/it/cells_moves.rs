//! A site moves to another cell and back while its gateway keeps reporting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use twin_core::ids::TwinId;
use twin_gateway::{Gateway, Options};
use twin_node_harness::shut_down;

use crate::cells::{WAIT_TIMEOUT, add_gateway, answered, leader, put, three};
use crate::http::Client;
use crate::polling::until;

/// Moves the site `store` to `cell`, and waits until the move has finished.
#[track_caller]
pub(super) fn move_to(client: &Client, cell: &str) {
    move_site(client, "sites/store", cell);
}

/// Moves the site with the REST path `site`, and waits until the move has finished.
pub(super) fn move_site(client: &Client, site: &str, cell: &str) {
    let asked = json!({"place": {"cell": cell, "reason": "a test"}});
    let place = || answered(|| client.get(site), &[200])["place"].clone();
    let has_stayed = |place: &Value| place["reason"].as_str().is_some_and(|reason| reason.starts_with("stayed: "));
    let moved = || {
        put(client, site, &asked);
        // The leader of a cell other than the first reports the move only after its registry replica has caught up.
        until(place, |place| place["moving"].is_null() && (place["cell"] == cell || has_stayed(place)))
    };
    // Retry if the move was cancelled, which happens on a busy machine if the move makes no progress for ten seconds.
    let place = until(moved, |place| !has_stayed(place));
    assert_eq!((&place["cell"], &place["reason"]), (&json!(cell), &json!("a test")), "{place}");
    assert!(place["since"].is_string() && place["node"].is_string(), "{place}");
}

/// Returns the number that the device reported last, and the version of `reported`.
fn reported(client: &Client) -> (u64, u64) {
    let twin = answered(|| client.get("twins/label"), &[200]);
    let reported = &twin["properties"]["reported"];
    (reported["number"].as_u64().unwrap(), reported["$version"].as_u64().unwrap())
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn reports_take_effect_once_while_their_site_moves_between_cells() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let n1 = &clients[0];
    let near = if leader(n1, "first") == "n2" { "n3" } else { "n2" };
    let berlin = json!({"name": "berlin", "near": near});
    answered(|| n1.post("cells", berlin.clone()), &[201, 400]);
    put(n1, "sites/store", &json!({"enrolment": "open", "place": {"cell": "first"}}));
    let credentials = add_gateway(n1);
    let state = tempfile::tempdir().unwrap();
    let options = Options::new(nodes[0].quic_addr().to_string(), credentials, state.path());
    let gateway = Arc::new(Gateway::open(options).unwrap());

    let ends = Arc::new(AtomicBool::new(false));
    let reporting = tokio::spawn({
        let (gateway, ends) = (gateway.clone(), ends.clone());
        async move {
            let label = TwinId::new("label").unwrap();
            let mut receipts = Vec::new();
            while !ends.load(Ordering::Relaxed) {
                receipts.push(gateway.report(&label, &json!({"number": receipts.len() + 1})).await.unwrap());
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
            let sent = receipts.len() as u64;
            for receipt in receipts {
                tokio::time::timeout(WAIT_TIMEOUT, receipt.acked()).await.expect("each report is acked").unwrap();
            }
            sent
        }
    });
    let first = until(|| n1.get("twins/label"), |answer| answer.status == 200).json();
    let (number, version) = reported(n1);
    assert_eq!(first["site"], "store");
    let mut before = (number, version);
    for cell in ["berlin", "first", "berlin"] {
        move_to(&clients[2], cell);
        for client in &clients {
            let now = reported(client);
            assert!(now >= before && now.1 >= before.1, "{now:?} follows {before:?} in {cell}");
            before = now;
        }
        let connected = || answered(|| n1.get("sites/store"), &[200])["gateways"][0]["connected"].clone();
        until(connected, |connected| *connected == Value::Bool(true));
        until(|| reported(n1), |now| *now > before);
    }
    ends.store(true, Ordering::Relaxed);
    let sent = reporting.await.unwrap();
    let (last, last_version) = reported(n1);
    assert_eq!(last, sent, "nothing that was acked is lost");
    // Queued reports may be coalesced, so there can be fewer versions than reports, but never more.
    assert!(last_version - version <= last - number, "none took effect twice: {last_version} {last}");

    Arc::into_inner(gateway).unwrap().shutdown().await;
    shut_down(nodes).await;
}
