//! Tests how a batch request handles slow, idle and disconnecting clients.

use std::io::Write as _;
use std::time::Duration;

use serde_json::json;
use twin_node::{Node, NodeOptions};
use twin_testkit::blocking::until;

use crate::batch_stream::{Batch, NDJSON, PATH, Results, register, setting};
use crate::http::{Endpoint, LAST_CHUNK, Request, write_chunk};
use crate::temp_node::{NO_TIMEOUT, SHORT_TIMEOUT, TempNode};

/// The timeout of the tests' waits. Exceeds both the node's timeout for a client that does not read and the operating
/// system's timeout for unacknowledged TCP data.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// Spawns a thread that keeps sending updates for 1,000 twins until the connection is closed. The thread returns the
/// number of updates sent.
fn send_endlessly(batch: &Batch) -> std::thread::JoinHandle<u64> {
    let mut to = batch.to().try_clone().unwrap();
    let text: String = (0..1_000).map(|n| setting(&format!("t-{n}"), n)).collect();
    let chunk = format!("{:x}\r\n{text}\r\n", text.len()).into_bytes();
    // Writes succeed until the socket buffers and the batch's window are full, then block until the connection is
    // closed.
    std::thread::spawn(move || {
        let mut sent = 0_u64;
        while to.write_all(&chunk).is_ok() {
            sent += 1_000;
            assert!(sent < 10_000_000, "it takes everything, though nothing is read");
        }
        sent
    })
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn non_reading_client_is_limited_to_one_window_and_blocks_no_others() {
    let world = TempNode::start_with_unread_timeout(NO_TIMEOUT).await;
    register(&world.node, "t", 1_000).await;
    let client = world.client();
    let batch = Batch::open_with_small_buffers(&client);
    let sender = send_endlessly(&batch);
    until("a window, full", || client.metric::<u64>("twinmesh_batch_update_items_in_flight") >= 4_096);
    assert_eq!(client.metric::<u64>("twinmesh_batch_update_items_in_flight"), 4_096, "and no fuller");

    // Other requests and batches are not blocked.
    client.patch("twins/t-0", json!({"desired": {"other": 1}})).expect(200);
    let body: String = (0..1_000).map(|n| setting(&format!("t-{n}"), 7)).collect();
    assert_eq!(Batch::open(&client).exchange(body).len(), 1_000);
    until("at most the first is open", || client.metric::<u64>("twinmesh_batch_updates_open") <= 1);
    batch.to().shutdown(std::net::Shutdown::Both).unwrap();
    sender.join().unwrap();
    drop(batch);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_client_that_reads_nothing_is_disconnected() {
    let world = TempNode::start_with_unread_timeout(SHORT_TIMEOUT).await;
    register(&world.node, "t", 1_000).await;
    let client = world.client();
    let batch = Batch::open_with_small_buffers(&client);
    let sender = send_endlessly(&batch);
    until("the connection is closed", || sender.is_finished());
    until("the batch ends", || client.metric::<u64>("twinmesh_batch_updates_open") == 0);
    assert_eq!(client.metric::<u64>("twinmesh_batch_update_items_in_flight"), 0);
    let done = client.metric::<u64>("twinmesh_batch_update_items_total{outcome=\"ok\"}");
    let sent = sender.join().unwrap();
    assert!(done < sent, "{done} of {sent}");
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_client_that_reads_late_gets_every_result() {
    let world = TempNode::start_with_unread_timeout(NO_TIMEOUT).await;
    register(&world.node, "t", 1_000).await;
    let client = world.client();
    let batch = Batch::open_with_small_buffers(&client);
    let mut to = batch.to().try_clone().unwrap();
    let sender = std::thread::spawn(move || {
        for round in 0..20 {
            let text: String = (0..1_000).map(|n| setting(&format!("t-{n}"), round)).collect();
            write!(to, "{:x}\r\n{text}\r\n", text.len()).unwrap();
        }
        to.write_all(b"0\r\n\r\n").unwrap();
    });
    let items = || client.metric::<u64>("twinmesh_batch_update_items_total{outcome=\"ok\"}");
    // Wait until the batch stalls because its results are not read, or until it has processed far more items than fit
    // in its window.
    let mut before = 0;
    until("the batch stands still", || {
        std::thread::sleep(Duration::from_millis(300));
        let now = items();
        std::mem::replace(&mut before, now) == now && now > 0 || now > 12_000
    });
    assert!(before < 20_000, "it would take more than the sockets hold to see anything");
    let mut batch = batch;
    let results: Vec<_> = std::iter::from_fn(|| batch.next()).collect();
    sender.join().unwrap();
    assert_eq!(results.len(), 20_000);
    assert!(results.iter().enumerate().all(|(n, result)| result["desiredVersion"] == n / 1_000 + 2));
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn truncated_body_applies_complete_lines_and_reports_the_partial_one() {
    let world = TempNode::start().await;
    register(&world.node, "t", 3).await;
    let client = world.client();
    let whole = setting("t-0", 1) + &setting("t-1", 1);
    // This line is valid JSON, but lacks its newline, so the node must treat it as possibly truncated.
    let torn = r#"{"id":"t-2","desired":{"n":1}}"#;
    for framing in ["chunked", "length"] {
        let mut batch = match framing {
            "chunked" => Batch::open(&client),
            _ => Batch::open_with_length(&client, 1000),
        };
        if framing == "chunked" {
            batch.send(&whole);
            batch.send(torn);
        } else {
            batch.send_raw((whole.clone() + torn).as_bytes()).unwrap();
        }
        batch.half_close();
        for id in ["t-0", "t-1"] {
            let result = batch.next().unwrap();
            assert_eq!((&result["id"], &result["status"]), (&json!(id), &json!(200)), "{framing}");
        }
        let last = batch.next().unwrap();
        assert_eq!((&last["line"], &last["code"]), (&json!(3), &json!("broken-body")), "{framing} {last}");
        assert_eq!(batch.next(), None);
    }
    assert_eq!(client.get("twins/t-2").expect(200).json()["version"], 1);

    // If the client disconnects entirely, the complete lines that arrived are still applied.
    let mut batch = Batch::open(&client);
    batch.send(&(setting("t-0", 9) + &setting("t-1", 9) + torn));
    assert_eq!(batch.next().unwrap()["id"], "t-0");
    drop(batch);
    for id in ["t-0", "t-1"] {
        until("it is done", || client.get(&format!("twins/{id}/desired")).expect(200).json()["n"] == 9);
    }
    until("the batch ends", || client.metric::<u64>("twinmesh_batch_updates_open") == 0);
    assert_eq!(client.get("twins/t-2").expect(200).json()["version"], 1);
    world.node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn batch_beyond_the_limit_of_open_batches_gets_429() {
    let world = TempNode::start().await;
    register(&world.node, "t", 1).await;
    let client = world.client();
    let mut open: Vec<Batch> = (0..16).map(|_| Batch::open(&client)).collect();
    for batch in &mut open {
        batch.send(&setting("t-0", 1));
        assert_eq!(batch.next().unwrap()["status"], 200);
    }
    let ndjson = [("Content-Type", "application/x-ndjson")];
    let refused = client.send("POST", "twins:batchUpdate", &ndjson, Some(b""));
    assert_eq!(refused.problem(429), "busy");
    assert_eq!(refused.json()["limit"], 16);
    let mut one = open.pop().unwrap();
    one.end();
    assert_eq!(one.next(), None);
    until("there is room again", || client.metric::<u64>("twinmesh_batch_updates_open") == 15);
    client.send("POST", "twins:batchUpdate", &ndjson, Some(b"")).expect(200);
    // Shutting down the node ends the responses of the batches that are still open and idle.
    let (stopped, ended) = tokio::join!(
        async { tokio::time::timeout(WAIT_TIMEOUT, world.node.shutdown()).await },
        tokio::task::spawn_blocking(move || open.iter_mut().all(|batch| batch.next().is_none())),
    );
    stopped.unwrap();
    assert!(ended.unwrap());
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn batch_works_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::local(dir.path());
    options.http = ([0, 0, 0, 0], 0).into();
    let node = Node::start(options).await.unwrap();
    register(&node, "t", 500).await;
    let endpoint = Endpoint::new(node.http_url(), &node.ca_pem()).unwrap();
    let request = Request::api("POST", PATH, node.admin_token()).chunked(NDJSON);
    let exchange = tokio::task::spawn_blocking(move || {
        let mut stream = request.write(endpoint.handshake("localhost").unwrap()).unwrap();
        let text: String = (0..500).map(|n| setting(&format!("t-{n}"), n)).collect();
        write_chunk(&mut stream, text).unwrap();
        stream.write_all(LAST_CHUNK).unwrap();
        let mut results = Results::new(stream);
        std::iter::from_fn(|| results.next()).filter(|result| result["status"] == 200).count()
    });
    assert_eq!(exchange.await.unwrap(), 500);
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn concurrent_batches_share_one_limit_of_items_in_flight() {
    const SHARE_ITEMS_MAX: usize = 2_048;
    // An item's admission cost: its line, plus the overhead of a request and of a command.
    const ITEM_BYTES_MAX: usize = 512 + 512 + 100;
    let world = TempNode::start().await;
    register(&world.node, "t", 1_600).await;
    let client = world.client();
    let batches: Vec<_> = (0..16)
        .map(|batch| {
            let body: String = (0..1_000).map(|n| setting(&format!("t-{}", batch * 100 + n % 100), n)).collect();
            let batch = Batch::open(&client);
            tokio::task::spawn_blocking(move || batch.exchange(body))
        })
        .collect();
    let mut most = 0;
    while !batches.iter().all(tokio::task::JoinHandle::is_finished) {
        most = most.max(world.node.cluster().stats().admitted_bytes as usize);
        tokio::time::sleep(Duration::from_micros(200)).await;
    }
    for batch in batches {
        let results = batch.await.unwrap();
        assert_eq!(results.len(), 1_000);
        assert!(results.iter().all(|result| result["status"] == 200));
    }
    assert!(most > 0, "never looked at the right moment");
    assert!(most <= SHARE_ITEMS_MAX * ITEM_BYTES_MAX, "{most} bytes were under way");
    let window = client.metric::<u64>("twinmesh_batch_update_window_items");
    assert!((256..=SHARE_ITEMS_MAX as u64).contains(&window), "{window}");
    world.node.shutdown().await;
}
