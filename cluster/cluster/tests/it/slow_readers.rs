//! Clients that do not read the responses that a standby forwards to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use twin_cluster::membership;
use twin_cluster::membership::role::NodeRole;
use twin_cluster_harness::nodes::{Member, PATIENCE};
use twin_testkit::until;
use twin_wires::TestNetwork;

/// The size of each response. It exceeds the flow-control window of any stream between two nodes, and also the window
/// of a whole Raft connection.
const ANSWER_BYTES: usize = 48 * 1024 * 1024;
const SLOW: usize = 8;

/// Starts a standby. Returns the standby, and its record of the leader.
async fn standby_of(first: &Member, wires: &TestNetwork) -> (Member, membership::ClusterMember) {
    let (second, _) = first.join("n2", wires).await;
    let active = || match second.cluster.role() {
        NodeRole::Standby { active } => active,
        NodeRole::Active | NodeRole::TakingOver => None,
    };
    until("the second one knows who leads", || active().is_some()).await;
    let active = active().unwrap();
    (second, active)
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn unread_forwarded_responses_do_not_block_other_clients() {
    let wires = TestNetwork::new().unwrap();
    let first = Member::found(&wires).await;
    first.cluster.node().on_forwarded(Arc::new(|(mut stream, _)| {
        tokio::spawn(async move {
            let chunk = vec![7; 64 * 1024];
            // The write fails once the client has disconnected.
            for _ in 0..ANSWER_BYTES / chunk.len() {
                if stream.write_all(&chunk).await.is_err() {
                    return;
                }
            }
            let _ = stream.shutdown().await;
        });
    }));
    let (second, active) = standby_of(&first, &wires).await;
    let open = async || second.cluster.open_rest(&active, None, false).await.unwrap();
    let mut slow = Vec::new();
    for _ in 0..SLOW {
        let mut stream = open().await;
        assert_eq!(stream.read_u8().await.unwrap(), 7);
        slow.push(stream);
    }
    let (mut quick, mut nowhere) = (open().await, tokio::io::sink());
    let read = tokio::io::copy(&mut quick, &mut nowhere);
    let read = tokio::time::timeout(PATIENCE, read).await.expect("it waits for the slow ones").unwrap();
    assert_eq!(read, ANSWER_BYTES as u64);
    drop(slow);
    second.cluster.node().shutdown().await;
    first.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn download_window_is_large_enough_for_a_high_latency_link() {
    /// The number of bytes that must be in flight: enough for 30 MB/s at a round-trip time of 100 ms.
    const UNDER_WAY_BYTES: usize = 3_000_000;
    let wires = TestNetwork::new().unwrap();
    let first = Member::found(&wires).await;
    let sent = Arc::new(AtomicUsize::new(0));
    let sending = Arc::clone(&sent);
    first.cluster.node().on_forwarded(Arc::new(move |(mut stream, _)| {
        let sent = Arc::clone(&sending);
        tokio::spawn(async move {
            let chunk = vec![7; 64 * 1024];
            // The write fails once the client has disconnected.
            while stream.write_all(&chunk).await.is_ok() {
                sent.fetch_add(chunk.len(), Ordering::Relaxed);
            }
        });
    }));
    let (second, active) = standby_of(&first, &wires).await;
    let unread = second.cluster.open_rest(&active, None, true).await.unwrap();
    until("it is sent ahead of its reader", || sent.load(Ordering::Relaxed) >= UNDER_WAY_BYTES).await;
    drop(unread);
    second.cluster.node().shutdown().await;
    first.cluster.node().shutdown().await;
}
