//! Tests of how operators choose the active node.

use twin_testkit::blocking::wait_for;

use super::three::{Three, twinctl};
use crate::process::Twind;

#[test]
fn the_lead_goes_where_operators_want_it() {
    let mut three = Three::start();
    let lead = |node: &Twind, name: &str, how: &str| node.request("POST", &format!("nodes/{name}/{how}"), None).0;
    let names: Vec<String> = three.members.iter().map(|member| member.name.clone()).collect();
    let next = (three.active() + 1) % 3;
    // Each again, as a busy machine has elections of its own.
    let preferred = || (lead(three.any(), &names[next], "prefer"), three.active());
    wait_for("the preferred one is active", preferred, |now| *now == (204, next));
    let drained = || (lead(three.any(), &names[next], "drain"), three.active());
    wait_for("the drained one is not active", drained, |(status, now)| *status == 204 && *now != next);
    wait_for("nobody prefers one that is not there", || lead(three.any(), "n9", "prefer"), |status| *status == 404);

    let killed = (three.active() + 1) % 3;
    three.members[killed].kill();
    let nodes = || three.any().request("GET", "nodes", None).1;
    wait_for("its loss is seen", nodes, |nodes| nodes["lossesSurvived"] == 0);
    let prefer = || lead(three.any(), &names[killed], "prefer");
    wait_for("a dead node does not lead", prefer, |status| *status == 503);
}

#[test]
fn nobody_is_told_that_a_node_leads_where_another_one_took_the_lead() {
    let three = Three::start();
    let mut refused = false;
    // Until one was asked for while it still counted as there: it stands still, as one does that has just started.
    wait_for(
        "the lead went elsewhere",
        || {
            three.whole();
            let active = three.active();
            let next = &three.members[(active + 1) % 3];
            next.process().signal("-STOP");
            let active = three.members[active].process();
            let (status, answer) = active.request("POST", &format!("nodes/{}/prefer", next.name), None);
            next.process().signal("-CONT");
            assert_ne!(status, 204, "{} leads though it stood still", next.name);
            refused |= answer.to_string().contains("became the leader because the target node was not ready");
            refused
        },
        |refused| *refused,
    );
}

#[test]
fn the_doctor_names_a_cluster_that_keeps_electing_though_it_has_a_leader() {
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
