//! The feature interface, tested with a probe feature: requests to a cell's leader, and the
//! callbacks of a site move.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use twin_cluster::FIRST_CELL;
use twin_cluster::feature::{Feature, FeatureContext, Features, async_trait};
use twin_cluster::peers::PeersOptions;
use twin_cluster_harness::cells::add_cell;
use twin_cluster_harness::moves::{Cells, new_site};
use twin_cluster_harness::nodes::{Member, Three, peers};
use twin_core::clock::SystemClock;
use twin_core::ids::SiteId;
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_storage::DirectoryDisk;
use twin_testkit::wait_for;

/// A feature that responds with the id of the cell that received the request, and whether its node leads that cell. It
/// panics the first time that a cell seals a site.
struct Probe {
    cell: FeatureContext,
    seals: Arc<AtomicU32>,
}

#[async_trait]
impl Feature for Probe {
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

/// Restarts a node with the `Probe` feature.
async fn restart_with_probe(three: &mut Three, at: usize) {
    let Member { directory, cluster, socket, wire, .. } = three.nodes.remove(at);
    cluster.node().shutdown().await;
    drop(cluster);
    let peers = PeersOptions { joined: three.joined[at].clone(), ..peers(directory.path(), socket, wire) };
    let (clock, disk) = (Arc::new(SystemClock::new()), Arc::new(DirectoryDisk::new(directory.path())));
    let features = Features::default().with::<Probe>();
    three.nodes.insert(at, Member::start_with(features, clock, disk, directory, "", peers).await);
}

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn requests_reach_the_leader_of_each_cell_and_a_move_resumes_after_its_driver_panics() {
    let mut three = Three::start().await;
    for at in 0..3 {
        restart_with_probe(&mut three, at).await;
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
