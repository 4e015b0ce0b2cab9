//! A feature's interface to a cell: leadership, rows, twins, sites, and the placement recorded in the registry.

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use twin_consensus::LeaderHandle;
use twin_consensus::refusals::owner_changed;
use twin_core::clock::Clock;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::grain::GrainMemory;
use twin_core::history::History;
use twin_core::ids::{GatewayId, SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::rows::{HomeRow, RowKind, decode};
use twin_core::site::SiteGroup;
use twin_core::twin::Twin;
use twin_storage::GroupReader;
use twin_storage::families::{Family, home};
use twin_transports::server::SubmittedMessage;

use super::SiteProfiles;
use super::definition::Feature;
use super::hook::CellHook;
use super::supervisor::{Driver, supervise};
use crate::FIRST_CELL;
use crate::cell::events::SecurityEvent;
use crate::cell::grains::load_many;
use crate::cell::{CellHandle, read_histories};
use crate::limits::{RETRY_SCAN_MS, SCAN_PERMIT_TIMEOUT, SCANS_MAX};
use crate::refusals::no_entropy;
use crate::registry::directory::in_another_cell;
use crate::registry::directory::unreadable;

/// The handle through which a feature accesses a cell on this node. Cheap to clone.
#[derive(Clone)]
pub struct FeatureContext {
    pub(crate) cell: CellHandle,
}

impl CellHandle {
    /// Returns the handle through which features access this cell.
    pub fn feature_context(&self) -> FeatureContext {
        FeatureContext { cell: self.clone() }
    }

    /// A handle to a feature in this cell.
    pub fn feature<F: Feature>(&self) -> F {
        F::new(self.feature_context(), self.features.of::<F>())
    }
}

/// Methods for the cell's leadership and for background tasks.
impl FeatureContext {
    /// The cell's id.
    pub fn id(&self) -> CellId {
        self.cell.id
    }

    /// A handle to a feature in this cell.
    pub fn feature<F: Feature>(&self) -> F {
        self.cell.feature()
    }

    /// The first cell, which holds the registry and runs on every node.
    pub fn first_cell(&self) -> Self {
        self.cell.node().first_cell().feature_context()
    }

    /// The node's clock.
    pub fn clock(&self) -> &dyn Clock {
        &*self.cell.node.clock
    }

    /// The node's clock, for a caller that needs to own it.
    pub fn shared_clock(&self) -> Arc<dyn Clock> {
        self.cell.node.clock.clone()
    }

    /// Fills a buffer from the node's source of random numbers.
    pub fn fill_random(&self, bytes: &mut [u8]) -> Result<(), Refusal> {
        self.cell.node.options.random.fill(bytes).map_err(no_entropy)
    }

    /// Whether this node believes that it leads the cell. The leadership is not confirmed.
    pub fn is_leader(&self) -> bool {
        self.cell.role().is_active()
    }

    /// The leader handle, through which rows are committed. Refused if this node does not lead the cell.
    pub fn lead(&self) -> Result<LeaderHandle, Refusal> {
        self.cell.directory.lead()
    }

    /// Returns the hook of type `H` for the current leader epoch. Refused if this node does not lead the cell.
    pub fn hook<H: CellHook>(&self) -> Result<Arc<H>, Refusal> {
        let hooks = self.cell.store.hooks();
        let hook = hooks.iter().find_map(|hook| (Arc::clone(hook) as Arc<dyn Any + Send + Sync>).downcast().ok());
        hook.ok_or_else(owner_changed)
    }

    /// See [`Features::settings`](super::Features::settings).
    pub fn settings<S: Any + Default + Send + Sync>(&self) -> Arc<S> {
        self.cell.node.options.features.settings()
    }

    /// Returns the in-memory state of type `S` for this cell on this node, for use by code that does not implement
    /// [`Feature`]. There is one instance per type.
    pub fn cache<S: Any + Default + Send + Sync>(&self) -> Arc<S> {
        self.cell.features.under(TypeId::of::<S>())
    }

    /// The memory budget that the node's grains share. Caches that grow with the number of twins are charged to it.
    pub fn grain_memory(&self) -> &Arc<GrainMemory> {
        &self.cell.node.options.grain_memory
    }

    /// Sleeps for `pause`. Returns `false` early if this node's replica of the cell stops.
    pub async fn pause(&self, pause: Duration) -> bool {
        self.cell.pause(pause).await
    }

    /// Spawns a task that is cancelled when the node stops. A cancelled task's result is `None`.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<Option<T>> {
        let node = &self.cell.node;
        // Box the future, so that tokio's task code is compiled only once per result type.
        let task: BoxFuture<'static, T> = Box::pin(task);
        node.tasks.spawn(node.stop.clone().run_until_cancelled_owned(task))
    }

    /// Runs each of a driver's pending jobs in a supervised actor, and looks for new jobs whenever `wake` is notified.
    /// Never resolves: dropping the future ends all jobs.
    pub async fn supervise(&self, driver: impl Driver, wake: &Notify) {
        supervise(driver, wake, &self.cell.node.tasks).await;
    }

    /// Writes an event to the audit log.
    pub fn audit(&self, event: SecurityEvent) {
        self.cell.notify(event);
    }
}

/// Methods for reading rows.
impl FeatureContext {
    /// The reader for the local replica's applied rows. Its reads do blocking I/O.
    pub fn reader(&self) -> &GroupReader {
        self.cell.store.reader()
    }

    /// A read barrier: resolves once this node can read everything that was committed before the call. Refused if
    /// another node leads the cell.
    pub async fn confirm_committed(&self) -> Result<(), Refusal> {
        self.cell.committed_before().await
    }

    /// Waits for a permit to scan all twins. The node limits the number of concurrent scans.
    ///
    /// # Errors
    /// [`Refusal::Busy`] if no permit becomes free within [`SCAN_PERMIT_TIMEOUT`].
    pub async fn scan_permit(&self) -> Result<OwnedSemaphorePermit, Refusal> {
        let permit = timeout(SCAN_PERMIT_TIMEOUT, self.cell.node.scans.clone().acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| Refusal::Busy {
            what: format!("the limit of {SCANS_MAX} concurrent scans of all twins is reached"),
            retry_after_ms: RETRY_SCAN_MS,
        })
    }
}

/// Methods for twins and devices.
impl FeatureContext {
    /// Submits commands to existing twins. The commands are refused if the leader epoch of `lead` has ended.
    pub fn submit_all(&self, lead: &LeaderHandle, commands: Vec<SubmittedMessage>) {
        self.cell.store.submit_all_under(lead, commands);
    }

    /// Reads twins from one snapshot of the local replica. Does blocking I/O.
    pub fn read_twins(&self, twins: &[TwinId]) -> Result<Vec<Result<Twin, Refusal>>, Refusal> {
        load_many(self.reader(), twins)
    }

    /// Runs a command on a twin. If `limit` names a site, twins of other sites are treated as missing.
    pub async fn call(
        &self,
        twin: &TwinId,
        command: TwinCommand,
        bytes: usize,
        limit: Option<&SiteId>,
    ) -> Result<CommandAnswer, Refusal> {
        self.cell.call(twin, self.cell.confine(command, limit)?, bytes).await
    }

    /// Like [`Self::call`], for several commands, each paired with its encoded size. No command may create the twin.
    /// The commands run in order, are admitted as a whole, and share their commits.
    pub async fn call_in_order(
        &self,
        twin: &TwinId,
        commands: Vec<(TwinCommand, usize)>,
        limit: Option<&SiteId>,
    ) -> Vec<Result<CommandAnswer, Refusal>> {
        let count = commands.len();
        let answers = self.cell.call_in_order(twin, commands, limit).await;
        answers.unwrap_or_else(|refusal| (0..count).map(|_| Err(refusal.clone())).collect())
    }

    /// Reads a twin's site from the local replica. Does blocking I/O.
    pub fn site_of_twin(&self, twin: &TwinId) -> Result<Option<SiteId>, Refusal> {
        let row = self.reader().get(Family::Home, &home::key(twin)).map_err(unreadable)?;
        row.map(|row| Ok(decode::<HomeRow>(RowKind::Home, &row).map_err(unreadable)?.site)).transpose()
    }

    /// Reads the histories of twins from one snapshot. A twin that does not exist has an empty history. Does blocking
    /// I/O.
    pub fn histories(&self, twins: &[TwinId]) -> Result<Vec<History>, Refusal> {
        let found = read_histories(self.reader(), twins.iter())?.into_iter();
        Ok(found.map(|found| found.map_or_default(|(_, history)| history)).collect())
    }

    /// Whether the device is connected through this gateway.
    pub fn is_connected_through(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.cell.is_connected_through(gateway, twin)
    }
}

/// Methods for sites, and their moves between cells.
impl FeatureContext {
    /// Returns whether a gateway is connected, and the monotonic time at which it last connected or disconnected. The
    /// time is `None` if this node has never seen the gateway.
    pub fn gateway_connection(&self, gateway: &GatewayId) -> (bool, Option<std::time::Duration>) {
        self.cell.sessions.connection(gateway)
    }

    /// The cell's sites, with their gateways.
    pub fn sites(&self) -> crate::Sites {
        self.cell.sites()
    }

    /// See [`CellHandle::begin_transfer`].
    pub async fn begin_transfer(&self) -> crate::TransferPermit {
        self.cell.begin_transfer().await
    }

    /// Refuses unless the site's twins can be read in this cell.
    pub fn check_site(&self, site: &SiteId) -> Result<(), Refusal> {
        self.cell.check_site(Some(site))
    }

    /// Returns a refusal unless the site is in this cell, and is neither being moved nor being deleted.
    pub fn check_site_is_open(&self, site: &SiteId) -> Result<(), Refusal> {
        self.cell.directory.open_site(site).map(drop)
    }

    /// Waits for the features to finish any writes to the site that began before the site was sealed or marked for
    /// deletion.
    pub(crate) async fn settle_features(&self, site: &SiteId) {
        self.cell.store.hooks().iter().for_each(|hook| hook.settle());
        for hooks in self.cell.node.options.features.iter() {
            (hooks.settle_site)(self.clone(), site.clone()).await;
        }
    }

    /// Returns a site's epoch, which increases with each move, or `None` if the site does not exist.
    ///
    /// A feature calls this before it writes a site's rows, while holding a lock that its [`Feature::settle_site`] also
    /// takes.
    ///
    /// # Errors
    /// A retryable refusal if the site is sealed for a move, or if not all of its rows are in this cell.
    pub fn site_epoch(&self, site: &SiteId) -> Result<Option<u64>, Refusal> {
        self.cell.directory.sealed.check(site)?;
        let row = self.cell.directory.site(site)?;
        if row.is_none() && self.id() != FIRST_CELL && self.cell_of_site(site)? != Some(self.id()) {
            // Do not report the site as deleted: the local registry replica does not place the site in this cell, but
            // that replica may be stale.
            return Err(in_another_cell(format_args!("site {site}")));
        }
        Ok(row.map(|row| row.epoch))
    }

    /// Whether this cell's own rows place the site here, even if it is about to move out.
    pub fn is_site_placed_here(&self, site: &SiteId) -> Result<bool, Refusal> {
        Ok(self.cell.directory.placed(site)?.is_some_and(|row| row.cell == self.id()))
    }
}

/// Methods for the placement of sites and twins, according to the local registry replica.
impl FeatureContext {
    /// Resolves once the local registry replica has everything that was committed before the call.
    pub async fn confirm_registry(&self) -> Result<(), Refusal> {
        let first = self.cell.node().first_cell();
        if first.role().is_active() {
            first.committed_before().await
        } else {
            self.cell.registry().wait_until_current().await
        }
    }

    /// The tags and time zones of sites.
    pub fn site_profiles(&self) -> SiteProfiles<'_> {
        SiteProfiles(self.cell.node.registry.reader())
    }

    /// See [`crate::RegistryHandle::backup_history`].
    pub fn backup_history(&self) -> Result<crate::BackupHistory, Refusal> {
        self.cell.registry().backup_history()
    }

    /// See [`crate::RegistryHandle::has_newest_version`].
    pub fn has_newest_version(&self) -> Result<bool, Refusal> {
        self.cell.registry().has_newest_version()
    }

    /// See [`crate::RegistryHandle::has_further_cells`].
    pub fn has_further_cells(&self) -> bool {
        self.cell.registry().has_further_cells()
    }

    /// See [`crate::RegistryHandle::cell_ids`].
    pub fn cell_ids(&self) -> Result<Vec<CellId>, Refusal> {
        self.cell.registry().cell_ids()
    }

    /// The cells that have any of the group's sites, or all cells if no group is given.
    pub fn cells_of(&self, group: Option<&SiteGroup>) -> Result<Vec<CellId>, Refusal> {
        let Some(group) = group else { return self.cell_ids() };
        let cells = group.iter().filter_map(|site| self.cell_of_site(site).transpose());
        Ok(cells.collect::<Result<BTreeSet<_>, _>>()?.into_iter().collect())
    }

    /// See [`crate::RegistryHandle::name_of_cell`].
    pub fn name_of_cell(&self, cell: CellId) -> Result<String, Refusal> {
        self.cell.registry().name_of_cell(cell)
    }

    /// See [`crate::NodeHandle::unless_cell_is_down`].
    pub async fn unless_cell_is_down<T>(&self, cell: CellId, request: impl Future<Output = T>) -> Option<T> {
        self.cell.node().unless_cell_is_down(cell, request).await
    }

    /// See [`crate::RegistryHandle::cell_of_site`].
    pub fn cell_of_site(&self, site: &SiteId) -> Result<Option<CellId>, Refusal> {
        self.cell.registry().cell_of_site(site)
    }

    /// See [`crate::RegistryHandle::cell_of_twin`].
    pub fn cell_of_twin(&self, twin: &TwinId) -> Result<CellId, Refusal> {
        self.cell.registry().cell_of_twin(twin)
    }
}
