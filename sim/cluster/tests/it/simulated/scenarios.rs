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
