//! Tests replacing and removing nodes.

use std::process::Stdio;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use super::three::{Member, Three, answer, free_udp, invitation_of, twinctl, wait_for_failure};
use crate::process::{Twind, twind};

fn nodes(three: &Three) -> Value {
    answer(three.any(), "GET", "nodes", None).1
}

/// The names of the nodes for which `holds` is true.
fn named(nodes: &Value, holds: impl Fn(&Value) -> bool) -> Vec<String> {
    let nodes = nodes["nodes"].as_array().unwrap().iter().filter(|node| holds(node));
    nodes.map(|node| node["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn only_a_lost_node_can_be_replaced_and_removed_nodes_exit() {
    let mut three = Three::start();
    let role = |at: usize| three.members[at].process().ready["role"].clone();
    assert_eq!([role(0), role(1)], ["active", "learner"]);

    let replace = |three: &Three, name: &str| {
        let (status, made) = answer(three.any(), "POST", "nodes:invite", Some(json!({ "replace": name })));
        (status, made["code"].clone(), made["token"].clone())
    };
    for member in &three.members {
        // Retried, because a node that stalls briefly counts as lost, and the invitation to replace it is then granted.
        // Each attempt first waits for a healthy cluster, so as not to reach the limit on open invitations.
        let ask = || {
            three.wait_until_healthy();
            replace(&three, &member.name)
        };
        let refused = wait_for("replacing a live node is refused", ask, |answer| answer.0 != 201);
        assert_eq!((refused.0, refused.1), (409, json!("node-needed")), "{}", member.name);
    }

    let lost = (three.active() + 1) % 3;
    three.members[lost].kill();
    // The surviving nodes are `needed`, and the lost node is not.
    let are_needed = |nodes: &Value| named(nodes, |node| node["needed"] == (node["name"] != *three.members[lost].name));
    let is_seen = |nodes: &Value| nodes["lossesSurvived"] == 0 && are_needed(nodes).len() == 3;
    wait_for("the node's loss is detected", || nodes(&three), is_seen);
    // The two survivors are a bare majority, so neither can be removed.
    let remove_other = || {
        let other = &three.members[3 - lost - three.active()].name;
        three.any().request("DELETE", &format!("nodes/{other}"), None)
    };
    let is_about_standby = |(status, said): &(u16, Value)| {
        !matches!(status, 503 | 504) && !said.to_string().contains("is the active node")
    };
    let said = wait_for("removing the surviving standby is refused", remove_other, is_about_standby);
    assert!(said.0 == 409 && said.1["detail"].as_str().unwrap().contains("not a majority"), "{said:?}");

    // The new node fails after the cluster has admitted it, but before it can write `member.json`.
    let name = three.members[lost].name.clone();
    let (at, file) = three.invitation("n4");
    let token = wait_for("a lost node is replaced", || replace(&three, &name), |answer| answer.0 == 201).2;
    std::fs::write(&file, token.as_str().unwrap()).unwrap();
    let (peer, data_dir) = (free_udp(), three.folder.path().join("n4"));
    let wire = three.wires.to(peer).unwrap();
    let obstacle = data_dir.join("member.json.new");
    std::fs::create_dir_all(&obstacle).unwrap();
    let at = if lost == 0 { three.members[1].wire.to_string() } else { at };
    let join = ["--join", &at, "--join-token-file", &file];
    let (own, told) = (peer.to_string(), wire.to_string());
    let mut serve = twind(&["serve", "--node-name", "n4", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"]);
    serve.args(["--peer", &own, "--advertise-peer", &told, "--data-dir"]).arg(&data_dir).args(join);
    let said = wait_for_failure(serve.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
    assert!(said.contains("member.json"), "{said}");
    assert_eq!(named(&nodes(&three), |node| node["name"] == "n4").len(), 1, "the cluster has admitted the new node");
    std::fs::remove_dir(&obstacle).unwrap();
    let fourth = Member::start_at((peer, wire), "n4", data_dir, &three.token, &join);
    let old = std::mem::replace(&mut three.members[lost], fourth);
    let whole = || nodes(&three);
    let whole = wait_for("the new node has replaced the lost node", whole, |nodes| {
        nodes["lossesSurvived"] == 1 && named(nodes, |node| node["name"] == *old.name).is_empty()
    });
    let votes = named(&whole, |node| node["voter"] == true);
    assert!(votes.len() == 3 && votes.contains(&"n4".to_owned()), "{whole}");

    // The replaced node starts again, and is refused.
    let said = wait_for_failure(old.spawn_again());
    assert!(said.contains("is not a cluster member"), "{said}");
    let audit = || answer(three.any(), "GET", "audit?node=all&kind=security&limit=1000", None).1;
    let refusals = |audit: &Value| {
        let refused = audit["entries"].as_array().unwrap().iter().filter(|entry| entry["what"] == "node-refused");
        refused.filter(|entry| entry["target"] == *old.name).count()
    };
    let audit = wait_for("the old node's refusal is in the audit log", audit, |audit| refusals(audit) > 0);
    assert_eq!(refusals(&audit), 1, "{audit}");

    // Removes a node that is still running.
    let gone = (three.active() + 1) % 3;
    let stays = &three.members[(gone + 1) % 3];
    let remove = || {
        let status = stays.process().request("DELETE", &format!("nodes/{}", three.members[gone].name), None).0;
        if status == 409 {
            // The node may have become leader, so move the leadership away from it.
            stays.process().request("POST", &format!("nodes/{}/prefer", stays.name), None);
        }
        status
    };
    // 404 means that an earlier attempt removed the node, and its response was lost.
    wait_for("a standby is removed", remove, |status| matches!(status, 204 | 404));
    let gone = three.members.remove(gone);
    assert_eq!(gone.wait_for_exit(), Some(1), "a removed node exits by itself");
    let left = wait_for(
        "one of the two nodes is a voter",
        || nodes(&three),
        |nodes| named(nodes, |node| node["voter"] == true).len() == 1,
    );
    assert_eq!(left["nodes"].as_array().unwrap().len(), 2);
    for member in &three.members {
        let put = || member.process().request("PUT", "twins/t", Some(json!({}))).0;
        wait_for("writes continue", put, |status| matches!(status, 200 | 201));
    }
}

#[test]
fn twinctl_warns_that_two_nodes_tolerate_no_failure() {
    let folder = tempfile::tempdir().unwrap();
    let start = |name: &str, more: &[&str]| {
        let named = ["--node-name", name, "--peer", "127.0.0.1:0"];
        Twind::start_with(&folder.path().join(name), &[&named[..], more].concat())
    };
    let first = start("n1", &[]);
    let (at, file) = invitation_of(&first, folder.path());
    let _second = start("n2", &["--join", &at, "--join-token-file", &file]);
    let said = |arguments: &[&str]| twinctl(folder.path(), &first, arguments);
    let is_listed =
        |listed: &String| listed.contains("n2") && listed.contains("writes will stop if one voting node fails");
    wait_for("the node list shows the warning", || said(&["node", "ls"]), is_listed);
    let is_found = |found: &String| {
        found.contains("writes will stop if one more node fails") && found.contains("add a third node")
    };
    wait_for("doctor shows the warning", || said(&["doctor"]), is_found);
}
