//! Tests of which nodes a join token admits.

use std::sync::Arc;
use std::time::Duration;

use twin_cluster::membership::NodeStopReason;
use twin_cluster::membership::joining::JoinError;
use twin_cluster::rows::encode;
use twin_cluster_harness::nodes::{Member, free};
use twin_storage::families::feature;
use twin_storage::{DirectoryDisk, FORMAT_VERSION, RowChange};
use twin_testkit::{AheadClock, until};
use twin_wires::TestNetwork;

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn join_token_expires_after_an_hour_and_refuses_nodes_with_an_older_format() {
    let (wires, clock) = (TestNetwork::new().unwrap(), Arc::<AheadClock>::default());
    let directory = tempfile::tempdir().unwrap();
    let disk = Arc::new(DirectoryDisk::new(directory.path()));
    let first = Member::found_by(clock.clone(), disk, directory, &wires).await;
    until("the first one serves", || first.cluster.is_ready()).await;
    let (used, late) = (first.invite().await, first.invite().await);
    let [second, third] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let second = async || first.admit(&used, "n2", second.path(), free(), FORMAT_VERSION).await;
    let third = async |format: u32| match first.admit(&late, "n3", third.path(), free(), format).await {
        Err(JoinError::Refused(why)) => why,
        other => panic!("{:?}", other.map(|(joined, _)| joined)),
    };
    for _ in 0..2 {
        assert!(second().await.is_ok());
    }
    let refused = third(FORMAT_VERSION - 1).await;
    assert!(refused.contains("install the cluster's release"), "{refused}");
    clock.advance_wall(Duration::from_secs(3_601));
    let refused = third(FORMAT_VERSION).await;
    assert!(refused.contains("has expired"), "{refused}");
    assert!(second().await.is_ok(), "a member needs no token");
    first.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_cluster_has_the_newest_version_and_a_node_stops_at_a_later_one() {
    let first = Member::found(&TestNetwork::new().unwrap()).await;
    assert_eq!(first.cluster.registry().version(), Ok(FORMAT_VERSION));

    let version = FORMAT_VERSION + 1;
    let row = RowChange::put(feature::FAMILY, feature::VERSION, encode(&[version]));
    first.cluster.feature_context().lead().unwrap().commit_rows(vec![row]).await.unwrap();
    let reason = first.cluster.node().given_up().wait_for(Option::is_some).await.unwrap().clone();
    assert_eq!(reason, Some(NodeStopReason::NewerCluster { version }));
    first.cluster.node().shutdown().await;
}
