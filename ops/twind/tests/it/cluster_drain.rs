//! Tests draining a node, resuming it, and preferring it as leader.

use std::path::Path;

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use crate::cluster::three::{Three, answer, invitation_of};
use crate::process::Twind;

/// Posts the action `what` (`drain`, `resume` or `prefer`) for the node `name`, and returns the status.
fn post_action(node: &Twind, name: &str, what: &str) -> u16 {
    node.request("POST", &format!("nodes/{name}/{what}"), None).0
}

fn put(node: &Twind, value: u64) -> u16 {
    node.request("PUT", "twins/t", Some(json!({"desired": {"v": value}}))).0
}

/// The names of the drained nodes.
fn draining(node: &Twind) -> Vec<String> {
    let nodes = || node.request("GET", "nodes", None).1["nodes"].as_array().cloned();
    let nodes = wait_for("the nodes are listed", nodes, Option::is_some).unwrap();
    let drained = nodes.into_iter().filter(|node| node["draining"] == true);
    drained.map(|node| node["name"].as_str().unwrap().to_owned()).collect()
}

#[twin_sim_kernel::test]
fn drained_node_avoids_leadership_until_resumed_or_restarted() {
    let mut three = Three::start();
    let drained = three.active();
    let name = three.members[drained].name.clone();
    // Every step is retried, since a busy machine causes spurious elections.
    wait_for("the node is drained", || post_action(three.any(), &name, "drain"), |status| *status == 204);
    wait_for("the node is listed as drained", || draining(three.any()), |names| *names == [name.clone()]);
    // If it were not drained, the node would win about half of the elections that this loop forces.
    for round in 0..4 {
        let node = three.members[drained].process();
        let killed = wait_for("another node leads", || three.active_of(node), |active| *active != drained);
        three.members[killed].kill();
        let (node, other) = (three.members[drained].process(), 3 - drained - killed);
        wait_for("writes continue", || put(node, round), |status| *status < 300);
        wait_for("the third node leads", || three.active_of(node), |active| *active == other);
        three.start_again(killed);
        three.wait_until_healthy();
    }
    let prefer = || post_action(three.any(), &name, "prefer");
    wait_for("preferring a drained node is refused", prefer, |status| *status == 409);
    wait_for("the node is resumed", || post_action(three.any(), &name, "resume"), |status| *status == 204);
    wait_for("the resumed node leads again", || (prefer(), three.active()), |now| *now == (204, drained));
    wait_for("no node is drained", || draining(three.any()), Vec::is_empty);

    wait_for("the node is drained", || post_action(three.any(), &name, "drain"), |status| *status == 204);
    three.members[drained].kill();
    let gone = || post_action(three.members[(drained + 1) % 3].process(), &name, "resume");
    wait_for("resuming a dead node fails", gone, |status| *status == 503);
    three.start_again(drained);
    wait_for("a restart ends the drain", || draining(three.any()), Vec::is_empty);
    assert_eq!(answer(three.any(), "POST", "nodes/n9/drain", None).0, 404);
}

#[twin_sim_kernel::test]
fn drained_node_leads_while_no_other_node_can() {
    let mut three = Three::start();
    let drained = three.active();
    let name = three.members[drained].name.clone();
    wait_for("the node is drained", || post_action(three.any(), &name, "drain"), |status| *status == 204);
    let node = three.members[drained].process();
    let active = wait_for("another node leads", || three.active_of(node), |active| *active != drained);
    let behind = 3 - drained - active;
    three.members[behind].kill();
    let node = three.members[drained].process();
    wait_for("two nodes accept writes", || put(node, 7), |status| *status < 300);
    three.members[active].kill();
    three.start_again(behind);
    // The node that was down lacks an acknowledged write and cannot be elected, so the drained node must lead.
    let node = three.members[drained].process();
    wait_for("writes continue", || put(node, 8), |status| *status < 300);
    wait_for("the other node leads once it has caught up", || three.active_of(node), |active| *active == behind);
}

/// Starts the node `n2`, which joins the cluster of `first`.
fn join(first: &Twind, folder: &Path) -> Twind {
    let (at, token) = invitation_of(first, folder);
    let args = ["--node-name", "n2", "--peer", "127.0.0.1:0", "--join", &at, "--join-token-file", &token];
    let mut second = Twind::start_with(&folder.join("n2"), &args);
    second.token.clone_from(&first.token);
    second
}

#[twin_sim_kernel::test]
fn in_two_node_cluster_the_vote_moves_with_leadership() {
    let folder = tempfile::tempdir().unwrap();
    let first = Twind::start_with(&folder.path().join("n1"), &["--node-name", "n1", "--peer", "127.0.0.1:0"]);
    assert_eq!(put(&first, 0), 201);
    assert_eq!(post_action(&first, "n1", "drain"), 409, "no other node can take over");
    let second = join(&first, folder.path());
    let states = |node: &Twind| -> Value {
        let nodes = node.request("GET", "nodes", None).1["nodes"].as_array().cloned().unwrap_or_default();
        nodes.iter().map(|node| json!([node["state"], node["voter"]])).collect()
    };
    for (round, name, how, expected) in [
        (1, "n2", "prefer", json!([["learner", false], ["active", true]])),
        (2, "n2", "drain", json!([["active", true], ["draining", false]])),
    ] {
        wait_for(
            "the leadership and the vote have moved",
            || (post_action(&first, name, how), states(&second)),
            |now| *now == (204, expected.clone()),
        );
        for node in [&first, &second] {
            wait_for("writes continue", || put(node, round), |status| *status == 200);
        }
    }
    wait_for("the node is resumed", || post_action(&first, "n2", "resume"), |status| *status == 204);
    wait_for("the first node is drained", || post_action(&first, "n1", "drain"), |status| *status == 204);
    first.kill();
    wait_for("the second node accepts writes alone", || put(&second, 3), |status| *status == 200);
    assert_eq!(second.request("GET", "twins/t", None).1["properties"]["desired"]["v"], 3);
}
