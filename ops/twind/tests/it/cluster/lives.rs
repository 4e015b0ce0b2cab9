//! Tests clusters that were recovered from a surviving node's disk, or restored from a backup.

use std::assert_matches;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::reporting::Reporting;
use super::three::{Three, answer, free_udp, invitation_of, wait_for_failure};
use crate::process::{Twind, twind};
use crate::restored::{back_up, restore, try_back_up};

#[tokio::test(flavor = "multi_thread")]
async fn cluster_without_majority_is_recovered_from_one_disk() {
    let mut three = Three::start();
    let reporting = Reporting::start(&three, "shelf");
    reporting.wait_for_progress();
    let survivor = three.active();
    // This write is only in the log: no gateway will resend it, and no checkpoint has it yet.
    let said = answer(three.any(), "PUT", "twins/sign", Some(json!({"desired": {"text": "closed"}})));
    assert_matches!(said.0, 200 | 201);
    // Waits for replication, because the survivor may have lost leadership by now.
    three.members[survivor].wait_for_replicated("twins/sign/desired/text", &json!("closed"));
    for member in three.members.iter_mut().filter(|member| *member.name != format!("n{}", survivor + 1)) {
        member.kill();
    }
    three.members[survivor].kill();
    let acked = reporting.acked();
    let folder = three.folder.path().to_owned();
    let recover = |from: &str| twind(&["recover", "--data-dir"]).arg(folder.join(from)).output().unwrap();
    let name = three.members[survivor].name.clone();
    let output = recover(&name);
    assert!(output.status.success(), "{output:?}");
    // The warning is printed even when the output is not a terminal.
    let warned = String::from_utf8_lossy(&output.stderr);
    assert!(warned.contains("Never start a node of the old cluster") && warned.contains("majority"), "{warned}");
    let said: Value = serde_json::from_slice(&output.stdout).unwrap();
    let to = folder.join(format!("{name}-recovered"));
    assert_eq!((&said["event"], &said["lineage"], &said["dataDir"]), (&json!("recovered"), &json!(2), &json!(to)));
    let again = recover(&name);
    assert!(String::from_utf8_lossy(&again.stderr).contains("not empty"), "{again:?}");
    let nowhere = recover("n9");
    assert!(String::from_utf8_lossy(&nowhere.stderr).contains("does not exist"), "{nowhere:?}");
    assert!(!folder.join("n9").exists());

    // Starts the recovered node on the survivor's addresses, which the gateway already knows.
    let member = &three.members[survivor];
    let args = ["--node-name", "new", "--peer", "127.0.0.1:0", "--http", &member.http];
    let node = Twind::start_at(&to, &member.quic, &args);
    reporting.wait_for_progress();
    let last = reporting.finish().await;
    assert!(last > acked);
    let (_, twin) = answer(&node, "GET", "twins/shelf", None);
    assert_eq!(twin["properties"]["reported"]["n"], last);
    let (_, twin) = answer(&node, "GET", "twins/sign", None);
    assert_eq!(twin["properties"]["desired"]["text"], "closed");
    let (_, nodes) = answer(&node, "GET", "nodes", None);
    assert_eq!((nodes["nodes"].as_array().unwrap().len(), &nodes["active"]), (1, &json!("new")), "{nodes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_backup_at_a_members_address_does_not_affect_the_cluster() {
    let mut three = Three::start();
    let reporting = Reporting::start(&three, "shelf");
    reporting.wait_for_progress();
    let backup = three.folder.path().join("old.backup");
    // Takes the backup through a standby.
    let standby = (three.active() + 1) % 3;
    let take = || try_back_up(three.members[standby].process(), &backup).err();
    wait_for("a backup is taken", take, Option::is_none);
    let put = |node: &Twind, text: &str| answer(node, "PUT", "twins/sign", Some(json!({"desired": {"text": text}}))).0;
    assert_matches!(put(three.any(), "open"), 200 | 201);

    // The restored node takes the peer address of one of the cluster's nodes.
    three.members[standby].kill();
    let to = three.folder.path().join("restored");
    restore(&backup, &to, &[]).unwrap();
    let lost = &three.members[standby];
    let (peer, wire) = (lost.peer.to_string(), lost.wire.to_string());
    let args = ["--node-name", &lost.name, "--peer", &peer, "--advertise-peer", &wire];
    let restored = Twind::start_with(&to, &args);
    restored.expect(404, "GET", "twins/sign", None);
    assert_eq!(put(&restored, "of another time"), 201);
    reporting.wait_for_progress();
    let nodes = |node: &Twind| answer(node, "GET", "nodes", None).1;
    assert_eq!(nodes(&restored)["nodes"].as_array().unwrap().len(), 1);

    let living = three.members[(standby + 1) % 3].process();
    assert_eq!(nodes(living)["nodes"].as_array().unwrap().len(), 3);
    restored.kill();
    three.start_again(standby);
    three.wait_until_healthy();
    let last = reporting.finish().await;
    for member in &three.members {
        let desired = answer(member.process(), "GET", "twins/sign", None).1["properties"]["desired"]["text"].clone();
        assert_eq!(desired, "open", "through {}", member.name);
        let (_, twin) = answer(member.process(), "GET", "twins/shelf", None);
        assert_eq!(
            (&twin["properties"]["reported"]["n"], &twin["properties"]["reported"]["$version"]),
            (&json!(last), &json!(last + 1))
        );
    }
}

#[test]
fn nodes_joining_a_restored_node_replicate_all_its_data() {
    let folder = tempfile::tempdir().unwrap();
    let [old, file, restored] = ["old", "old.backup", "restored"].map(|name| folder.path().join(name));
    let node = Twind::start(&old);
    node.expect(201, "PUT", "sites/shop", Some(json!({"enrolment": "open"})));
    let sign = json!({"site": "shop", "tags": {"aisle": 7}, "desired": {"text": "open"}});
    node.expect(201, "PUT", "twins/sign", Some(sign));
    back_up(&node, &file);
    node.kill();
    restore(&file, &restored, &[]).unwrap();

    let mut three = Three::start_on(Some(restored));
    // Kills the restored node, to show that the other nodes have all its data.
    three.members[0].kill();
    let other = three.members[1].process();
    wait_for("another node leads", || three.active_of(other), |active| *active != 0);
    let (_, sign) = answer(other, "GET", "twins/sign", None);
    assert_eq!((&sign["tags"]["aisle"], &sign["properties"]["desired"]["text"]), (&json!(7), &json!("open")), "{sign}");
    assert_eq!(answer(other, "GET", "sites/shop", None).1["enrolment"], "open");
    assert_eq!(answer(other, "PUT", "twins/sign", Some(json!({"desired": {"text": "closed"}}))).0, 200);
}

#[test]
fn recovered_node_and_its_old_cluster_never_both_serve() {
    let mut three = Three::start();
    let put = |node: &Twind| answer(node, "PUT", "twins/sign", Some(json!({"desired": {"text": "open"}}))).0;
    assert_matches!(put(three.any()), 200 | 201);
    let at = (three.active() + 1) % 3;
    three.members[at].wait_for_replicated("twins/sign/desired/text", &json!("open"));
    three.members[at].kill();
    let [from, to] = [&*three.members[at].name, "recovered"].map(|name| three.folder.path().join(name));

    let (peer, wire) = (three.members[at].peer.to_string(), three.members[at].wire.to_string());
    let args = ["--node-name", "new", "--peer", &peer, "--advertise-peer", &wire];
    // The other two nodes are a majority, with or without a leader, so the recovered node must refuse to start. The
    // check is retried, because on a busy machine they may respond too late and be considered offline.
    let is_refused = || {
        let recovered = twind(&["recover", "--data-dir"]).arg(&from).arg("--to").arg(&to).output().unwrap();
        assert!(recovered.status.success(), "{recovered:?}");
        three.active();
        let mut serve = twind(&["serve", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--data-dir"]);
        let mut process = serve.arg(&to).args(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut ready = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut ready).unwrap();
        if ready.is_empty() {
            return Some(wait_for_failure(process));
        }
        process.kill().unwrap();
        process.wait().unwrap();
        std::fs::remove_dir_all(&to).unwrap();
        None
    };
    let said = (0..3).find_map(|_| is_refused()).expect("the recovered node serves beside its old cluster");
    assert!(said.contains("the cluster that this disk was recovered from"), "{said}");
    assert_eq!(put(three.members[(at + 1) % 3].process()), 200);

    // With the old nodes down, the recovered node starts. When the old nodes restart, they detect the recovery and
    // exit.
    let others = [(at + 1) % 3, (at + 2) % 3];
    for other in others {
        three.members[other].kill();
    }
    let new = Twind::start_with(&to, &args);
    let ended = others.map(|other| three.members[other].spawn_again());
    for said in ended.map(wait_for_failure) {
        assert!(said.contains("recovered without this node"), "{said}");
    }
    assert_eq!(put(&new), 200);
}

#[test]
fn sole_voter_refuses_to_start_if_cluster_was_recovered_without_it() {
    let folder = tempfile::tempdir().unwrap();
    let dir = |name: &str| folder.path().join(name);
    let [one, two] = [free_udp(), free_udp()].map(|addr| addr.to_string());
    let voter = Twind::start_with(&dir("n1"), &["--node-name", "n1", "--peer", &one]);
    let (at, file) = invitation_of(&voter, folder.path());
    let join = ["--node-name", "n2", "--peer", &two, "--join", &at, "--join-token-file", &file];
    let learner = Twind::start_with(&dir("n2"), &join);
    let nodes = || voter.request("GET", "nodes", None).1["nodes"][1].clone();
    wait_for("the other node has a replica", nodes, |node| node["state"] == "learner" && node["lagMs"].is_u64());
    voter.kill();
    learner.kill();
    let recovered = twind(&["recover", "--data-dir"]).arg(dir("n2")).arg("--to").arg(dir("new")).output().unwrap();
    assert!(recovered.status.success(), "{recovered:?}");
    let _new = Twind::start_with(&dir("new"), &["--node-name", "new", "--peer", &two]);

    let mut serve = twind(&["serve", "--node-name", "n1", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"]);
    serve.args(["--peer", &one, "--data-dir"]).arg(dir("n1")).stdout(Stdio::null()).stderr(Stdio::piped());
    let said = wait_for_failure(serve.spawn().unwrap());
    assert!(said.contains("recovered without this node"), "{said}");
    assert!(!said.contains("node started"), "the node started serving: {said}");
}
