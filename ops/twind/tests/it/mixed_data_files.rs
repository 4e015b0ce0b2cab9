//! Tests a data directory that mixes the files of two nodes.

use std::path::Path;

use serde_json::json;

use crate::process::{Twind, start_error};

fn id_of(dir: &Path) -> String {
    let identity: serde_json::Value = serde_json::from_slice(&std::fs::read(dir.join("node.json")).unwrap()).unwrap();
    identity["node"].as_str().unwrap().to_owned()
}

#[test]
fn data_files_from_different_nodes_fail_start() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    for dir in [&one, &two] {
        let node = Twind::start(dir.path());
        node.expect(201, "PUT", "twins/t", Some(json!({})));
        node.kill();
    }
    let (id_one, id_two) = (id_of(one.path()), id_of(two.path()));
    let copy = |file: &str| std::fs::copy(two.path().join(file), one.path().join(file)).unwrap();
    let whole = std::fs::read(one.path().join("state.redb")).unwrap();
    copy("state.redb");
    let message = start_error(one.path(), &[]);
    for text in ["log.redb", "state.redb", &id_one, &id_two, "twind restore --from FILE"] {
        assert!(message.contains(text), "{text} in {message}");
    }
    // Once the log files are copied too, all data files come from the other node, and only `node.json` has a different
    // node id.
    let logs = ["log.redb", "log.journal"].map(|file| (file, std::fs::read(one.path().join(file)).unwrap()));
    copy("log.redb");
    assert!(start_error(one.path(), &[]).contains("log.journal"));
    copy("log.journal");
    let message = start_error(one.path(), &[]);
    for text in ["state.redb", &id_one, &id_two, "node.json"] {
        assert!(message.contains(text), "{text} in {message}");
    }
    // With its own files back, the node starts.
    std::fs::write(one.path().join("state.redb"), whole).unwrap();
    for (file, log) in logs {
        std::fs::write(one.path().join(file), log).unwrap();
    }
    let node = Twind::start(one.path());
    node.expect(200, "GET", "twins/t", None);
    node.kill();
    // A lost `node.json` is recreated with the node id from the data files.
    std::fs::remove_file(one.path().join("node.json")).unwrap();
    Twind::start(one.path()).kill();
    assert_eq!(id_of(one.path()), id_one);
}
