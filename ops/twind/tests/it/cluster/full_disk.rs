//! Tests a full disk on one node of a cluster.

use serde_json::json;
use twin_testkit::blocking::wait_for;

use super::three::Three;
use crate::full_disk::Disk;
use crate::process::Twind;

fn put(node: &Twind, value: u64) -> u16 {
    node.request("PUT", "twins/t", Some(json!({"desired": {"v": value}}))).0
}

#[test]
fn leader_with_full_disk_hands_over_leadership() {
    let Some(disk) = Disk::new("400m") else { return };
    let mut three = Three::start_on(Some(disk.data_dir()));
    // In round 1 the free disk space is below the minimum for accepting writes. In round 2 it is zero.
    for (round, left) in [(1, 1 << 20), (2, 0)] {
        let prefer = || (three.any().request("POST", "nodes/n1/prefer", None).0, three.active());
        wait_for("the node with the small disk leads", prefer, |now| *now == (204, 0));
        wait_for(
            "the node accepts writes",
            || put(three.members[0].process(), round),
            |status| matches!(status, 200 | 201),
        );
        disk.leave(left);
        let other = three.members[1].process();
        let write_elsewhere = || (put(other, 10 + round), three.active_of(other));
        wait_for("another node leads and accepts writes", write_elsewhere, |(status, active)| {
            *status == 200 && *active != 0
        });
        let disk_of_first = || other.request("GET", "nodes", None).1["nodes"][0]["disk"].clone();
        wait_for("the node list shows the full disk", disk_of_first, |disk| disk == "full");
        if left > 0 {
            let ready = || three.members[0].process().get("/readyz");
            wait_for("the full standby is ready", ready, |answer| answer.status == 200);
        }
        disk.make_room();
        wait_for(
            "writes through the node succeed again",
            || put(three.members[0].process(), 20 + round),
            |status| *status == 200,
        );
        three.wait_until_healthy();
    }
    three.members[0].stop();
}
