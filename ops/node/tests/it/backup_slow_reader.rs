//! A backup's download may stall for longer than other responses, because the client may pause to upload a part to an
//! object store.

use std::time::Duration;

use serde_json::json;

use crate::http::Incoming;
use crate::temp_node::{SHORT_TIMEOUT, TempNode};

/// Number of 28 KB twins, enough to overflow the socket buffers of both ends.
const TWINS: usize = 300;

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn backup_outlasts_the_unread_timeout_of_other_responses() {
    let world = TempNode::start_with_unread_timeout(SHORT_TIMEOUT).await;
    let client = world.client();
    let texts: serde_json::Map<_, _> = (0..7).map(|key| (format!("k{key}"), json!("x".repeat(4_000)))).collect();
    for twin in 0..TWINS {
        client.put(&format!("twins/t{twin}"), json!({"desired": texts})).expect(201);
    }
    let stream = client.request("POST", "backup").write(client.connect_with_buffer(16 * 1024)).unwrap();
    // The client pauses, as if it were uploading one part to an object store.
    tokio::time::sleep(SHORT_TIMEOUT + Duration::from_secs(5)).await;
    let backup = tokio::task::block_in_place(|| Incoming::new(stream)?.finish()).unwrap().expect(200).body;
    assert!(backup.len() > TWINS * 28_000, "{} bytes", backup.len());
    assert!(backup.starts_with(b"TWINBKUP"));
    world.node.shutdown().await;
}
