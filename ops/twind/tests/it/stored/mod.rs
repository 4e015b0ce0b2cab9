//! Tests that whatever a release stored opens whole: data directories, backups and the directories of boxes.
//!
//! `tests/data/releases/make.py` wrote the fixtures with each release's own programs. The tests are simulated, which
//! lets them set the wall clock, and lets the nodes listen on their stored peer addresses.

mod boxes;
mod comparison;
mod fixture;

use std::time::Duration;

use serde_json::{Value, json};

use self::comparison::{CHANGED_BY_RESTORE, CHANGED_BY_TIME, Exclusion, VOLATILE};
use self::fixture::{Fixture, get};

const TEN_YEARS: Duration = Duration::from_hours(3653 * 24);

/// Opens the fixture `age` after it was made, and checks its nodes, its box and its backup.
fn check(name: &str, age: Duration, excluded: &[Exclusion]) {
    let fixture = Fixture::unpack(name, age);

    let nodes = fixture.start_nodes();
    fixture.assert_served_by(&nodes[0], &[VOLATILE, excluded].concat());
    boxes::deliver(&fixture, &nodes);
    drop(nodes);

    let restored = fixture.restore_backup();
    fixture.assert_served_by(&restored, &[VOLATILE, CHANGED_BY_RESTORE, excluded].concat());
}

#[twin_sim_kernel::test]
fn the_version_rises_only_while_every_node_runs_this_release() {
    let fixture = Fixture::unpack("90d9d928-cluster", Duration::from_mins(1));
    let [first, second] = ["n1", "n2"].map(|name| fixture.start_node(name));
    let later_versions = || {
        std::thread::sleep(Duration::from_secs(20));
        let (_, listed) = get(&first, "nodes", &first.twind.token);
        let of_nodes: Value = (0..3).map(|at| listed["nodes"][at]["version"].clone()).collect();
        json!([listed["version"], of_nodes])
    };
    assert_eq!(later_versions(), json!([6, [7, 7, 6]]));

    // The stopped node may return with the previous release.
    drop(second);
    let _third = fixture.start_node("n3");
    assert_eq!(later_versions(), json!([6, [7, 7, 7]]));

    let _second = fixture.start_node("n2");
    assert_eq!(later_versions(), json!([7, [7, 7, 7]]));
}

macro_rules! fixtures {
    ($($module:ident: $name:literal,)*) => {$(
        mod $module {
            use super::{CHANGED_BY_TIME, Duration, TEN_YEARS, check};

            #[twin_sim_kernel::test]
            fn nothing_is_lost_on_the_same_day() {
                check($name, Duration::from_mins(1), &[]);
            }

            #[twin_sim_kernel::test]
            fn only_retention_removes_data_after_ten_years() {
                check($name, TEN_YEARS, CHANGED_BY_TIME);
            }
        }
    )*};
}

fixtures! {
    node_56b42b77: "56b42b77-node",
    cluster_56b42b77: "56b42b77-cluster",
    node_d45e8361: "d45e8361-node",
    cluster_d45e8361: "d45e8361-cluster",
    node_d63ce038: "d63ce038-node",
    cluster_d63ce038: "d63ce038-cluster",
    node_c448f35e: "c448f35e-node",
    cluster_c448f35e: "c448f35e-cluster",
    node_645a0f67: "645a0f67-node",
    cluster_645a0f67: "645a0f67-cluster",
    node_90d9d928: "90d9d928-node",
    cluster_90d9d928: "90d9d928-cluster",
}
