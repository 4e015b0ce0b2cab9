//! Tests nodes that may not join a cluster, and nodes that may not be removed.

use std::io::Read as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use twin_gateway::{Gateway, Options};
use twin_testkit::blocking::wait_for;

use super::three::{Three, answer, invitation_of, wait_for_failure};
use crate::process::{Twind, twind};
use crate::sealed::key_file;

/// Starts a node whose join is refused, and returns its error output.
fn refused(name: &str, dir: &Path, at: &str, file: &str, more: &[&str]) -> String {
    let mut serve = twind(&["serve", "--node-name", name, "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"]);
    serve.args(["--peer", "127.0.0.1:0", "--join", at, "--join-token-file", file, "--data-dir"]).arg(dir).args(more);
    wait_for_failure(serve.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn join_without_valid_invitation_is_refused_with_a_reason() {
    let mut three = Three::start();
    // A gateway that connects to the peer port by mistake.
    let (credentials, outbox) = (three.admit_gateway("lost"), three.folder.path().join("outbox"));
    let at_nodes_port = three.members[0].peer.to_string();
    let gateway = Gateway::open(Options::new(at_nodes_port, credentials, outbox)).unwrap();
    let lines = || {
        let audit = three.any().request("GET", "audit?node=all&kind=security", None).1;
        audit["entries"].as_array().cloned().unwrap_or_default()
    };
    let is_gateway = |entry: &Value| {
        let is_told = entry["detail"].as_str().is_some_and(|detail| detail.contains("TLS handshake is not compatible"));
        entry["what"] == "node-refused" && entry["from"] == "127.0.0.1" && is_told
    };
    wait_for("the gateway is in the audit log", lines, |lines| lines.iter().any(is_gateway));
    gateway.shutdown().await;
    let claims = ["--advertise-peer", "10.9.8.7:9443"];
    let refused =
        |name: &str, dir: &str, at: &str, file: &str| refused(name, &three.folder.path().join(dir), at, file, &claims);
    let used = three.folder.path().join("n2.token").to_str().unwrap().to_owned();
    let (at, unused) = three.invitation("n4");
    assert!(refused("n4", "a", &at, &used).contains("used by another node"));
    assert!(refused("n2", "b", &at, &unused).contains("node n2 already exists"));
    std::fs::write(&unused, "twm.admin.x").unwrap();
    assert!(refused("n4", "c", &at, &unused).contains("not a join token"));
    // The entry is written shortly after the response, to the audit log of the node that was leader at the time.
    let is_named = |entry: &Value| entry["what"] == "node-refused" && entry["target"].is_string();
    let audit = wait_for("a node is in the audit log", lines, |lines| lines.iter().any(is_named));
    let message: Vec<&Value> = audit.iter().filter(|entry| entry["what"] == "node-refused").collect();
    // The entry records the connection's source address, not the advertised one.
    let from = |entry: &&Value| entry["from"].as_str().is_some_and(|from| from == "127.0.0.1");
    assert!(!message.is_empty() && message.iter().all(from), "{audit:?}");

    // The active node cannot be removed. One standby is killed first, so that both remaining nodes are needed for a
    // majority. The request then removes no node even if an election has just changed the leader.
    let lost = (three.active() + 1) % 3;
    three.members[lost].kill();
    let nodes = || three.any().request("GET", "nodes", None).1;
    wait_for("the node's loss is detected", nodes, |nodes| nodes["nodes"][lost]["state"] == "away");
    let remove = || answer(three.any(), "DELETE", &format!("nodes/{}", three.members[three.active()].name), None);
    let (status, needed) = wait_for("the node is still the leader", remove, |(_, message)| {
        !message.to_string().contains("not a majority")
    });
    assert!(needed.to_string().contains("is the active node"), "{needed}");
    assert_eq!((status, &needed["code"]), (409, &json!("node-needed")));
    assert_eq!(answer(three.any(), "DELETE", "nodes/n9", None).0, 404);
}

#[test]
fn join_with_wrong_encryption_or_address_is_refused_with_a_reason() {
    let folder = tempfile::tempdir().unwrap();
    let key = key_file(folder.path(), "key", "3");
    let key = key.to_str().unwrap();
    let (dir, peer) = (|name: &str| folder.path().join(name), ["--peer", "127.0.0.1:0"]);
    let sealed = [&peer[..], &["--encrypt-state", "--state-key-file", key]].concat();
    let (first, other) = (Twind::start_with(&dir("n1"), &sealed), Twind::start_with(&dir("other"), &peer));
    let (elsewhere, _) = invitation_of(&other, folder.path());
    let (at, file) = invitation_of(&first, folder.path());
    let message = refused("n2", &dir("a"), &at, &file, &[]);
    assert!(message.contains("start the node with a state key"), "{message}");
    let message = refused("n2", &dir("b"), &at, &file, &["--state-key-file", key]);
    assert!(message.contains("start the node with --encrypt-state"), "{message}");
    let message = refused("n2", &dir("c"), &elsewhere, &file, &sealed[2..]);
    assert!(message.contains("belongs to a different cluster"), "{message}");
    let message = refused("n2", &dir("d"), first.ready["quic"].as_str().unwrap(), &file, &sealed[2..]);
    assert!(message.contains("is not a peer address"), "{message}");
    let args = ["--node-name", "n2", "--join", &at, "--join-token-file", &file];
    Twind::start_with(&dir("e"), &[&sealed[..], &args].concat()).kill();
}

#[test]
fn node_with_copied_data_directory_exits() {
    let mut three = Three::start();
    let standby = (three.active() + 1) % 3;
    let (name, copy) = (three.members[standby].name.clone(), three.folder.path().join("copy"));
    three.members[standby].kill();
    copy_files(&three.folder.path().join(&name), &copy);
    three.start_again(standby);
    three.wait_until_healthy();
    let mut serve = twind(&["serve", "--node-name", &name, "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"]);
    serve.args(["--peer", "127.0.0.1:0", "--data-dir"]).arg(&copy);
    // Pauses the original node, so that the node with the copied data detects that it lacks an acknowledged entry
    // before the original can respond.
    answer(three.any(), "PUT", "twins/later", Some(json!({"desired": {"n": 1}})));
    three.members[standby].wait_for_replicated("twins/later/desired/n", &json!(1));
    three.members[standby].process().signal("-STOP");
    let mut running = serve.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    running.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    std::thread::sleep(Duration::from_millis(1500));
    three.members[standby].process().signal("-CONT");
    let message = wait_for_failure(running);
    let at = three.members[standby].wire.to_string();
    assert!(message.contains("runs with a copy of this data directory") && message.contains(&at), "{message}");
    let nodes = || three.any().request("GET", "nodes", None).1;
    wait_for("the original node is listed at its address", nodes, |nodes| {
        let nodes = nodes["nodes"].as_array().cloned().unwrap_or_default();
        nodes.len() == 3 && nodes.iter().any(|node| node["name"] == *name && node["peer"] == *at)
    });
}

#[twin_sim_kernel::test]
fn node_reachable_at_old_and_new_address_is_not_mistaken_for_a_copy() {
    let mut three = Three::start();
    let standby = (three.active() + 1) % 3;
    three.members[standby].kill();
    three.members[standby].wire = three.wires.to(three.members[standby].peer).unwrap();
    let (name, at) = (three.members[standby].name.clone(), three.members[standby].wire.to_string());
    three.start_again(standby);
    let nodes = || three.members[standby].process().request("GET", "nodes", None).1;
    wait_for("the node is listed at its new address", nodes, |nodes| {
        let nodes = nodes["nodes"].as_array().cloned().unwrap_or_default();
        nodes.iter().any(|node| node["name"] == *name && node["peer"] == *at)
    });
    three.wait_until_healthy();
    // `stop` asserts a successful exit. A node that mistook itself for a copy would have exited with an error.
    three.members[standby].stop();
}

fn copy_files(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_files(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}
