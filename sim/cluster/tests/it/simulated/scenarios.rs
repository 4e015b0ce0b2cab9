//! Short stories with chosen faults.

use serde_json::json;
use twin_sim_cluster::{Plan, scenario};

#[twin_sim_kernel::test]
fn a_write_survives_a_power_cut_of_the_leader() {
    scenario(Plan::default(), |world| {
        world.office.put("twins/label-1", json!({"desired": {"price": 7}}));
        let leader = world.node(world.leader());
        leader.cut_power();
        assert_eq!(world.office.get("twins/label-1/desired/price"), 7);
        leader.restart();
    });
}

#[twin_sim_kernel::test]
fn new_nodes_start_again_after_a_power_cut() {
    scenario(Plan::default(), |world| {
        // The founder writes its CA in another way than a node that joins. Each cut keeps or loses unsynced bytes by chance.
        let certificate = |node| std::fs::read(world.node(node).folder().join("ca.pem")).unwrap();
        let before = certificate(0);
        for node in 0..3 {
            world.node(node).cut_power();
            assert!(certificate(node) == before, "n{} has lost its CA", node + 1);
            world.node(node).restart();
        }
    });
}
