//! Refusals of posted messages.

use serde_json::json;
use twin_sim_cluster::{Machine, Plan, scenario};
use twin_sim_kernel::{Disk, DiskState};

#[twin_sim_kernel::test]
fn posted_messages_are_refused_as_busy_while_the_leader_is_there() {
    scenario(Plan::default(), |world| {
        world.office.put("templates/probe", json!({"messages": {"twin": "{/id}", "reported": {"temperature": "/t"}}}));
        world.office.put("twins/probe", json!({}));
        let leader = world.leader();
        let post =
            || world.office.at(leader).attempt("POST", "templates/probe/messages", json!({"id": "probe", "t": 4}));
        let set_disks =
            |state| (0..3).for_each(|node| world.node(node).host.set_disk(Disk { state, ..Disk::default() }));

        set_disks(DiskState::Full);
        let refused = (0..100).find_map(|_| {
            std::thread::sleep(std::time::Duration::from_millis(100));
            post().err()
        });
        assert!(refused.as_ref().is_some_and(|error| error.is("busy")), "{refused:?}");
        set_disks(DiskState::Healthy);

        let standbys = || (0..3).filter(|node| *node != leader).map(|node| world.node(node));
        standbys().for_each(Machine::kill);
        let refused = post().unwrap_err();
        assert!(refused.is("unavailable") && refused.to_string().contains("no leader"), "{refused:?}");
        standbys().for_each(Machine::restart);
    });
}

#[twin_sim_kernel::test]
fn the_readings_in_all_lists_of_a_request_are_limited() {
    scenario(Plan { nodes: 1, ..Plan::default() }, |world| {
        let map = json!({"twin": "{/id}", "each": "/list", "reported": {"temperature": "/t"}});
        world.office.put("templates/probe", json!({"messages": map}));
        let message = json!({"list": vec![json!({"id": "probe", "t": 4}); 250]});
        let posted = world.office.attempt("POST", "templates/probe/messages", json!(vec![message; 41]));
        assert!(posted.as_ref().is_err_and(|error| error.is("too-large")), "{posted:?}");
    });
}
