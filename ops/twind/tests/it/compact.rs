//! Tests `twind compact`.

use std::path::Path;
use std::process::Output;

use serde_json::{Value, json};

use crate::process::{Twind, twind};

fn compact(data_dir: &Path) -> Output {
    twind(&["compact", "--data-dir", data_dir.to_str().unwrap()]).output().unwrap()
}

#[test]
fn compact_requires_stopped_node_and_keeps_acknowledged_writes() {
    let dir = tempfile::tempdir().unwrap();
    let absent = dir.path().join("absent");
    assert!(!compact(&absent).status.success() && !absent.exists());

    let node = Twind::start(dir.path());
    let refused = compact(dir.path());
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && message.contains("stop the node before compacting"), "{message}");
    node.expect(201, "PUT", "twins/label", Some(json!({"desired": {"price": 2}})));
    node.kill();

    let output = compact(dir.path());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(result["event"] == "compacted" && result["bytesAfter"].is_u64(), "{result}");
    let node = Twind::start(dir.path());
    assert_eq!(node.request("GET", "twins/label/desired/price", None), (200, json!(2)));
    node.kill();
}
