//! Tests of how operators choose the active node.

use twin_testkit::blocking::wait_for;

use super::three::{Three, twinctl};
use crate::process::Twind;

#[twin_sim_kernel::test]
fn prefer_and_drain_move_leadership() {
    let mut three = Three::start();
    let lead = |node: &Twind, name: &str, how: &str| node.request("POST", &format!("nodes/{name}/{how}"), None).0;
    let names: Vec<String> = three.members.iter().map(|member| member.name.clone()).collect();
    let next = (three.active() + 1) % 3;
    // Every step is retried, since a busy machine causes spurious elections.
    let preferred = || (lead(three.any(), &names[next], "prefer"), three.active());
    wait_for("the preferred node is active", preferred, |now| *now == (204, next));
    let drained = || (lead(three.any(), &names[next], "drain"), three.active());
    wait_for("the drained node is not active", drained, |(status, now)| *status == 204 && *now != next);
    wait_for("preferring an unknown node is refused", || lead(three.any(), "n9", "prefer"), |status| *status == 404);

    let killed = (three.active() + 1) % 3;
    three.members[killed].kill();
    let nodes = || three.any().request("GET", "nodes", None).1;
    wait_for("the node's loss is detected", nodes, |nodes| nodes["lossesSurvived"] == 0);
    let prefer = || three.any().request("POST", &format!("nodes/{}/prefer", names[killed]), None);
    wait_for("a dead node does not lead", prefer, |(status, problem)| {
        *status == 503 && problem.to_string().contains("the target node is not responding")
    });
}

#[twin_sim_kernel::test]
fn leadership_stays_if_preferred_node_is_not_ready() {
    let three = Three::start();
    // Pausing simulates a node that has just restarted: for a moment the leader still considers the node online,
    // although it does not respond.
    let prefer = || {
        three.wait_until_healthy();
        let before = three.active();
        let (active, next) = (three.members[before].process(), &three.members[(before + 1) % 3]);
        next.process().signal("-STOP");
        let (status, answer) = active.request("POST", &format!("nodes/{}/prefer", next.name), None);
        let stays = three.active_of(active) == before;
        next.process().signal("-CONT");
        assert_ne!(status, 204, "{} became leader although it was paused", next.name);
        (answer.to_string(), stays)
    };
    // Retried, since a busy machine causes spurious elections.
    wait_for("the request is refused and the leader is unchanged", prefer, |(answer, stays)| {
        *stays && answer.contains("or is still starting")
    });
}

#[test]
fn doctor_reports_frequent_elections_despite_a_current_leader() {
    let (three, folder) = (Three::start(), tempfile::tempdir().unwrap());
    let seen = || three.any().metric("twinmesh_recent_elections");
    let move_lead = || {
        let next = &three.members[(three.active() + 1) % 3].name;
        three.any().request("POST", &format!("nodes/{next}/prefer"), None);
        seen()
    };
    wait_for("six elections", move_lead, |count| *count >= 6);
    let doctor = || twinctl(folder.path(), three.any(), &["doctor"]);
    let said = wait_for("the doctor finds a leader", doctor, |said| said.contains("tolerates the loss of any one"));
    assert_eq!(said.matches("the cluster elected a leader").count(), 1, "{said}");
}
