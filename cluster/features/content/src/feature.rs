//! The handle to contents, and a node's state in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use twin_cluster::FIRST_CELL;
use twin_cluster::feature::{Feature, FeatureContext, async_trait};
use twin_consensus::LeaderHandle;
use twin_core::content::ContentId;
use twin_core::refusal::Refusal;

use crate::counters::ContentCounters;
use crate::error::{ContentError, unavailable};
use crate::files::ContentSettings;
use crate::limits::{FETCHES_MAX, REQUEST_TIMEOUT, SCAN_TIMER_STEP, UPLOADS_MAX};
use crate::quota::Reserved;
use crate::repair::SharedFetch;
use crate::requests::{ContentRequest, ContentResponse};

/// The handle to the cluster's contents. It can be obtained from any cell, on any node. Cheap to clone.
#[derive(Clone)]
pub struct Contents {
    /// The first cell.
    pub(crate) cell: FeatureContext,
    /// The cell from which the handle was obtained.
    pub(crate) own_cell: FeatureContext,
    pub(crate) state: Arc<ContentState>,
    pub(crate) files: Arc<ContentSettings>,
}

/// A node's in-memory state of contents. Only the first cell's instance is used.
pub struct ContentState {
    /// Held while rows are read, changed and written.
    pub(crate) writing: tokio::sync::Mutex<()>,
    pub(crate) uploads: Arc<Semaphore>,
    /// The uploads in progress, by id and announced size.
    pub(crate) reservations: Mutex<BTreeMap<(ContentId, u64), Reserved>>,
    pub(crate) fetch_permits: Semaphore,
    pub(crate) fetches: Mutex<BTreeMap<ContentId, SharedFetch>>,
    /// Files in which a read has found an error.
    pub(crate) damaged: Mutex<BTreeSet<ContentId>>,
    /// Set if a read has found a damaged file since the last repair.
    pub(crate) needs_repair: AtomicBool,
    /// Files that have no row in the registry, each with the monotonic time since which its row has been missing. The
    /// lock is held while such a file is deleted.
    pub(crate) orphans: Mutex<BTreeMap<ContentId, Duration>>,
    /// The monotonic time of each content's latest use.
    pub(crate) wanted: Mutex<BTreeMap<ContentId, Duration>>,
    pub(crate) counters: ContentCounters,
    /// The node's runtime. Callers may be on the REST API's runtime, which has only one thread for blocking work.
    runtime: OnceLock<Handle>,
}

impl Default for ContentState {
    fn default() -> Self {
        Self {
            writing: tokio::sync::Mutex::default(),
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            reservations: Mutex::default(),
            fetch_permits: Semaphore::new(FETCHES_MAX),
            fetches: Mutex::default(),
            damaged: Mutex::default(),
            needs_repair: AtomicBool::new(false),
            orphans: Mutex::default(),
            wanted: Mutex::default(),
            counters: ContentCounters::default(),
            runtime: OnceLock::new(),
        }
    }
}

#[async_trait]
impl Feature for Contents {
    const REQUEST_NAME: &'static str = "Content";
    const REQUEST_TIMEOUT: Duration = REQUEST_TIMEOUT;

    type State = ContentState;
    type Request = ContentRequest;
    type Response = Result<ContentResponse, ContentError>;

    fn new(cell: FeatureContext, state: Arc<ContentState>) -> Self {
        if cell.id() == FIRST_CELL {
            return Self { files: cell.settings(), own_cell: cell.clone(), cell, state };
        }
        let first = cell.first_cell().feature::<Self>();
        Self { own_cell: cell, ..first }
    }

    async fn lead(self, _: LeaderHandle) {
        while self.own_cell.id() == FIRST_CELL && self.cell.pause(SCAN_TIMER_STEP).await {
            if let Err(error) = self.advance_scan_timer(SCAN_TIMER_STEP).await {
                tracing::warn!(%error, "failed to scan for unreferenced content files; retrying within a day");
            }
        }
    }

    async fn run_on_node(self) {
        self.state.runtime.get_or_init(Handle::current);
        self.keep_repairing().await;
    }

    async fn answer(self, request: ContentRequest) -> Result<Self::Response, Refusal> {
        Ok(self.respond(request).await)
    }
}

impl Contents {
    /// Runs `work` on the blocking thread pool of the node's runtime.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(Self) -> Result<T, ContentError> + Send + 'static,
    ) -> Result<T, ContentError> {
        let contents = self.clone();
        let runtime = self.state.runtime.get().cloned().unwrap_or_else(Handle::current);
        runtime.spawn_blocking(move || work(contents)).await.map_err(|_| unavailable("the node is stopping"))?
    }
}
