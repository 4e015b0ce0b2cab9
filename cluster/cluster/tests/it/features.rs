//! The feature interface, tested with a probe feature: named cluster features, requests to a cell's leader, and the
//! callbacks of a site move.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use twin_cluster::feature::{Feature, FeatureContext, Features, async_trait};
use twin_cluster::peers::PeersOptions;
use twin_cluster::{ClusterOptions, FIRST_CELL, FeatureError, NodeHandle, StartError};
use twin_cluster_harness::cells::add_cell;
use twin_cluster_harness::moves::{Cells, new_site};
use twin_cluster_harness::nodes::surely;
use twin_cluster_harness::nodes::{Member, Three, free, peers};
use twin_core::clock::SystemClock;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::{
    ClusterFeature, DirectoryDisk, FORMAT_NAMED_FEATURES, FORMAT_READ, FORMAT_VERSION, Storage, StorageOptions,
};
use twin_testkit::{until, wait_for};
use twin_wires::TestNetwork;

/// A feature that responds with the id of the cell that received the request, and whether its node leads that cell. It
/// panics the first time that a cell seals a site.
struct Probe {
    cell: FeatureContext,
    seals: Arc<AtomicU32>,
}

#[async_trait]
impl Feature for Probe {
    const CLUSTER_FEATURE: ClusterFeature = ClusterFeature::named("probe");
    const REQUEST_NAME: &'static str = "Probe";

    type State = AtomicU32;
    type Request = u32;
    type Response = (u32, CellId, bool);

    fn new(cell: FeatureContext, seals: Arc<AtomicU32>) -> Self {
        Self { cell, seals }
    }

    async fn answer(self, number: u32) -> Result<Self::Response, Refusal> {
        Ok((number, self.cell.id(), self.cell.is_leader()))
    }

    async fn settle_site(self, _: SiteId) {
        assert!(self.seals.fetch_add(1, Ordering::Relaxed) > 0, "a planted panic");
    }
}

/// Restarts a node with the `Probe` feature, simulating an upgrade to a release that has it.
async fn upgrade(three: &mut Three, at: usize) {
    let Member { directory, cluster, socket, wire, .. } = three.nodes.remove(at);
    cluster.node().shutdown().await;
    drop(cluster);
    let peers = PeersOptions { joined: three.joined[at].clone(), ..peers(directory.path(), socket, wire) };
    let (clock, disk) = (Arc::new(SystemClock::new()), Arc::new(DirectoryDisk::new(directory.path())));
    let features = Features::default().with::<Probe>();
    three.nodes.insert(at, Member::start_with(features, clock, disk, directory, "", peers).await);
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn named_feature_needs_support_on_all_nodes_and_once_used_excludes_older_nodes() {
    let mut three = Three::start().await;
    let require = async |node: &Member| node.cluster.registry().require_feature(Probe::CLUSTER_FEATURE).await;
    for at in 0..2 {
        upgrade(&mut three, at).await;
    }
    let too_old = Err(FeatureError::NodesTooOld { feature: "probe".to_owned(), node: "n3".to_owned() });
    wait_for("only n3 lacks the feature", async || require(&three.nodes[0]).await, |required| *required == too_old)
        .await
        .unwrap_err();
    assert_eq!(three.nodes[0].cluster.registry().backup_format(), Ok(FORMAT_VERSION));

    upgrade(&mut three, 2).await;
    let standby = async || &three.nodes[(three.active(|_| true).await + 1) % 3];
    wait_for("a standby may use the feature", async || require(standby().await).await, Result::is_ok).await.unwrap();
    for node in &three.nodes {
        let format = async || node.cluster.registry().backup_format();
        wait_for("every copy records the feature", format, |format| *format == Ok(FORMAT_NAMED_FEATURES))
            .await
            .unwrap();
    }

    let leader = async || &three.nodes[three.active(|_| true).await];
    let token = surely(async || leader().await.try_invite().await).await;
    let newcomer = tempfile::tempdir().unwrap();
    let refused = three.nodes[0].admit(&token, "n4", newcomer.path(), free(), FORMAT_READ).await.unwrap_err();
    assert!(refused.to_string().contains("the cluster uses the feature probe"), "{refused}");

    let Member { directory, cluster, .. } = three.nodes.remove(2);
    cluster.node().shutdown().await;
    drop(cluster);
    let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
    let downgraded = NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new())).await;
    assert!(matches!(downgraded, Err(StartError::UnsupportedFeature(name)) if name == "probe"));
    three.stop().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_supports_its_features_from_the_moment_it_is_admitted() {
    let wires = TestNetwork::new().unwrap();
    let first = Member::found(&wires).await;
    until("the first node serves", || first.cluster.is_ready()).await;
    // The admitted nodes never start, so the cluster knows them only from their join requests.
    let admit = async |name| {
        let directory = tempfile::tempdir().unwrap();
        first.admit(&first.invite().await, name, directory.path(), free(), FORMAT_READ).await.map(drop)
    };

    admit("n2").await.unwrap();
    assert_eq!(first.cluster.registry().require_feature(ClusterFeature::CONTENT_RATES).await, Ok(()));
    admit("n3").await.expect("a node of the same release may join once the feature is in use");
    first.cluster.node().shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn requests_reach_the_leader_of_each_cell_and_a_move_resumes_after_its_driver_panics() {
    let mut three = Three::start().await;
    for at in 0..3 {
        upgrade(&mut three, at).await;
    }
    let leads = three.active(|_| true).await;
    let berlin = add_cell(&three, "berlin", (leads + 1) % 3).await[0].id();
    for (node, cell) in three.nodes.iter().flat_map(|node| [(node, FIRST_CELL), (node, berlin)]) {
        let ask = async || node.cluster.feature_context().exchange::<Probe>(cell, 7).await;
        wait_for("the cell's leader answers", ask, |answer| *answer == Ok((7, cell, true))).await.unwrap();
    }

    // The move's driver seals a site of the first cell inside the driver's own actor, so the probe's panic crashes the
    // driver.
    let (cells, site) = (Cells::of(&three).await, SiteId::new("store").unwrap());
    new_site(&cells.first, &site).await;
    cells.set(&site, "label", 1).await;
    cells.move_to(&site, "berlin").await;
    let seals = cells.first.iter().map(|first| first.feature::<Probe>().seals.load(Ordering::Relaxed));
    assert!(seals.max() >= Some(2), "the seal was repeated");
    cells.set(&site, "label", 2).await;
    drop(cells);
    three.stop().await;
}
