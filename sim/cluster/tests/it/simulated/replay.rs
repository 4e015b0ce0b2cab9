use twin_sim_cluster::{Plan, run};
use twin_sim_kernel::assert_replays;

#[test]
fn a_seed_replays_a_whole_world() {
    let path = concat!(module_path!(), "::a_seed_replays_a_whole_world");
    assert_replays(path, &[1, 2, 3], || run(Plan { seconds: 4, ..Plan::random() }));
}
