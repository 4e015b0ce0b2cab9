//! Tests a node whose stderr is a pipe that is never read.

use std::assert_matches;

use serde_json::json;

use crate::process::Twind;

#[test]
fn unread_log_pipe_blocks_neither_writes_nor_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    // At trace level, the pipe and the log queue fill up after a few hundred changes.
    let node = Twind::start_with_unread_log(dir.path(), &["--log", "trace"]);
    let mut value = 0;
    while value < 20 || node.metric("twinmesh_log_lines_dropped_total") == 0 {
        value += 1;
        let (status, _) = node.request("PUT", "twins/t", Some(json!({"desired": {"v": value}})));
        assert_matches!(status, 200 | 201);
    }
    node.signal("-TERM");
    assert!(node.wait().0.success());
}
