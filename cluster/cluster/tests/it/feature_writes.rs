//! A feature's write that races with the deletion of its site.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Mutex;
use twin_cluster::EnrolmentPolicy;
use twin_cluster::feature::{Feature, FeatureContext, async_trait};
use twin_cluster::rows::encode;
use twin_cluster_harness::nodes::{Member, free, peers};
use twin_cluster_harness::world::features;
use twin_core::clock::SystemClock;
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::families::RowType;
use twin_storage::{DirectoryDisk, RowChange};
use twin_testkit::until;

const ROW: &RowType = &RowType::CONTENT_RATE;

/// A test feature whose write lock is held by the test.
struct Writer(Arc<WriterState>);

#[derive(Default)]
struct WriterState {
    writing: Mutex<()>,
    is_settling: AtomicBool,
}

#[async_trait]
impl Feature for Writer {
    const REQUEST_NAME: &'static str = "Writer";

    type State = WriterState;
    type Request = ();
    type Response = ();

    fn new(_: FeatureContext, state: Arc<WriterState>) -> Self {
        Self(state)
    }

    async fn answer(self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    async fn settle_site(self, _: SiteId) {
        self.0.is_settling.store(true, Ordering::SeqCst);
        drop(self.0.writing.lock().await);
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn a_write_that_began_before_its_site_was_deleted_leaves_no_row() {
    let (directory, socket) = (tempfile::tempdir().unwrap(), free());
    let (clock, disk) = (Arc::new(SystemClock::new()), Arc::new(DirectoryDisk::new(directory.path())));
    let peers = peers(directory.path(), socket, socket);
    let node = Member::start_with(features().with::<Writer>(), clock, disk, directory, "n1", peers).await;
    let (cell, Writer(writer)) = (node.cluster.feature_context(), node.cluster.feature::<Writer>());

    let site = SiteId::new("store").unwrap();
    let key = ROW.site_prefix(None, &site);
    for cascade in [true, false] {
        node.cluster.sites().put_site(&site, EnrolmentPolicy::Open).await.unwrap();
        let writing = writer.writing.lock().await;
        cell.check_site_is_open(&site).unwrap();

        let (sites, id) = (node.cluster.sites(), site.clone());
        let deletion = tokio::spawn(async move { sites.remove_site(&id, cascade).await?.done().await });
        until("the deletion waits or ends", || {
            writer.is_settling.swap(false, Ordering::SeqCst) || deletion.is_finished()
        })
        .await;
        assert!(cell.check_site_is_open(&site).is_err(), "no further write may begin");
        cell.lead().unwrap().commit_rows(vec![RowChange::put(ROW.family, key.clone(), encode(&0_u64))]).await.unwrap();
        drop(writing);

        deletion.await.unwrap().unwrap();
        assert_eq!(cell.reader().get(ROW.family, &key).unwrap(), None, "cascade: {cascade}");
    }
    node.cluster.node().shutdown().await;
}
