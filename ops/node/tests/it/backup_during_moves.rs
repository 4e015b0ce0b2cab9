//! A backup that overlaps a site move contains the whole site, or is refused.

use serde_json::{Value, json};
use twin_cluster::MoveBreakpoint;
use twin_node::restore::{RestoreError, RestoreOptions, restore};
use twin_node::{Node, NodeOptions};
use twin_node_harness::{client_of, shut_down, start_node};

use crate::cells::{answered, put, three};
use crate::cells_moves::move_to;
use crate::http::Client;
use crate::polling::until;

const LABELS: [&str; 3] = ["twins/label-1", "twins/label-2", "twins/label-3"];
/// Number of 28 KB twins. Enough to fill a connection's buffers, so that a backup stalls partway through these twins if
/// its response is not read.
const BULKY_TWINS: usize = 250;

/// Starts moving the site to `berlin`, and pauses the move at `point` on whichever node leads.
fn hold_move(nodes: &[Node], client: &Client, point: MoveBreakpoint) {
    for node in nodes {
        node.cluster().registry().hold_moves(Some(point));
    }
    let is_held = || {
        let is_held = nodes.iter().any(|node| node.cluster().registry().holds_move());
        if !is_held {
            // Repeat the request, since the move may be cancelled on a busy machine.
            client.put("sites/store", json!({"place": {"cell": "berlin", "reason": "a test"}}));
        }
        is_held
    };
    until(is_held, |is_held| *is_held);
}

/// Restores a backup, and checks that the site is complete and accepts writes. Returns `Err` if the backup is
/// unreadable.
async fn check_restored(backup: Vec<u8>) -> Result<(), String> {
    let folder = tempfile::tempdir().unwrap();
    let (from, data_dir) = (folder.path().join("all.twinbackup"), folder.path().join("restored"));
    std::fs::write(&from, backup).unwrap();
    let options = RestoreOptions::new(from, &data_dir);
    match tokio::task::spawn_blocking(move || restore(&options, |_, _| {})).await.unwrap() {
        Ok(_) => {}
        Err(error @ RestoreError::Backup { .. }) => return Err(error.to_string()),
        Err(error) => panic!("{error}"),
    }
    let alone = start_node(NodeOptions::local(data_dir)).await;
    let client = client_of(&alone);
    for label in LABELS {
        let twin = answered(|| client.get(label), &[200, 404]);
        assert_eq!((&twin["site"], &twin["tags"]["aisle"]), (&json!("store"), &json!(7)), "{twin}");
        put(&client, label, &json!({"desired": {"on": true}}));
    }
    alone.shutdown().await;
    Ok(())
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_backup_during_a_move_has_the_whole_site_or_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let (nodes, clients) = three(folder.path()).await;
    let n1 = &clients[0];
    // 400 means that an earlier attempt added the cell, but its response was lost.
    answered(|| n1.post("cells", json!({"name": "berlin", "near": "n2"})), &[201, 400]);
    put(n1, "sites/store", &json!({"enrolment": "open", "place": {"cell": "first"}}));
    for label in LABELS {
        put(n1, label, &json!({"site": "store", "tags": {"aisle": 7}}));
    }
    let back_up = || n1.send("POST", "backup", &[], None);

    // At this breakpoint the site is sealed in its old cell, and the new cell has a hidden copy of it.
    hold_move(&nodes, n1, MoveBreakpoint::Copied);
    let mut failures = Vec::new();
    while let Err(why) = check_restored(until(back_up, |answer| answer.status == 200).body).await {
        // An election may abort a backup.
        failures.push(why);
        assert!(failures.len() < 10, "{failures:?}");
    }

    // Both cells now have the site's rows.
    hold_move(&nodes, n1, MoveBreakpoint::Opened);
    let refused = until(back_up, |answer| {
        assert_ne!(answer.status, 200, "a backup begins while a site changes its cell");
        answer.status == 429 && answer.json()["detail"].as_str().is_some_and(|detail| detail.contains("is moving"))
    });
    assert!(refused.header("retry-after").is_some(), "{refused:?}");
    for node in &nodes {
        node.cluster().registry().hold_moves(None);
    }
    move_to(n1, "berlin");
    move_to(n1, "first");

    // A move must wait while the backup reads the first cell; otherwise the site would move to a cell that is already
    // backed up.
    let texts: serde_json::Map<String, Value> = (0..7).map(|at| (format!("t{at}"), json!("x".repeat(4000)))).collect();
    let bulky = json!({ "desired": texts });
    for number in 0..BULKY_TWINS {
        put(n1, &format!("twins/bulky-{number}"), &bulky);
    }
    let response = until(|| n1.open("POST", "backup"), |response| response.status == 200);
    let backup = std::thread::scope(|scope| {
        scope.spawn(|| move_to(n1, "berlin"));
        std::thread::sleep(std::time::Duration::from_secs(3));
        assert_eq!(answered(|| n1.get("sites/store"), &[200])["place"]["cell"], "first");
        assert_eq!(n1.get(LABELS[0]).status, 200, "the site stays open while its move waits");
        response.finish().unwrap().body
    });
    check_restored(backup).await.unwrap();
    shut_down(nodes).await;
}
