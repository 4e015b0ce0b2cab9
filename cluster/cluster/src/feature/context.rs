//! The view that a feature has of a cell: leadership, rows, twins, sites, and the registry's placement.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use twin_consensus::LeaderHandle;
use twin_consensus::refusals::owner_changed;
use twin_core::clock::Clock;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::credentials::DeviceCredentials;
use twin_core::history::HistoryEntry;
use twin_core::history::{Author, History};
use twin_core::ids::{GatewayId, SiteId, TokenName, TwinId};
use twin_core::later_writes::OpenChanges;
use twin_core::limits::TAKEOVER_AFTER;
use twin_core::numbers::Floor;
use twin_core::numbers::{CellId, WallTime};
use twin_core::refusal::Refusal;
use twin_core::twin::{StepContext, Twin};
use twin_storage::RowChange;
use twin_storage::{ClusterFeature, GroupReader};
use twin_transports::server::SubmittedMessage;

use super::definition::Feature;
use super::hook::CellHook;
use super::supervisor::{Driver, supervise};
use crate::FIRST_CELL;
use crate::cell::events::SecurityEvent;
use crate::cell::gateways::MethodAnswer;
use crate::cell::grains::load_many;
use crate::cell::{CellHandle, MethodCall, read_histories};
use crate::limits::{QUESTION_WAIT, RETRY_SCAN_MS, SCANS_MAX};
use crate::registry::FeatureError;
use crate::registry::directory::in_another_cell;
use crate::registry::directory::tokens::EditTokenRow;
use crate::registry::directory::{ClusterRow, Directory};

/// A cell on this node, as features see it. Cheap to clone.
#[derive(Clone)]
pub struct FeatureContext {
    pub(crate) cell: CellHandle,
}

impl CellHandle {
    /// The cell as features see it.
    pub fn feature_context(&self) -> FeatureContext {
        FeatureContext { cell: self.clone() }
    }

    /// A handle to a feature in this cell.
    pub fn feature<F: Feature>(&self) -> F {
        F::new(self.feature_context(), self.features.of::<F>())
    }
}

/// Leadership and tasks.
impl FeatureContext {
    /// The cell's id.
    pub fn id(&self) -> CellId {
        self.cell.id
    }

    /// A handle to a feature in this cell.
    pub fn feature<F: Feature>(&self) -> F {
        self.cell.feature()
    }

    /// The node's clock.
    pub fn clock(&self) -> &dyn Clock {
        &*self.cell.node.clock
    }

    /// The wall clocks of the other nodes that answer in time.
    pub async fn other_wall_clocks(&self) -> Result<Vec<WallTime>, Refusal> {
        self.cell.node().other_wall_clocks().await
    }

    /// Does this node lead the cell, as far as it knows?
    pub fn is_leader(&self) -> bool {
        self.cell.role().is_active()
    }

    /// The present leadership, through which rows are committed. Refused if this node does not lead the cell.
    pub fn lead(&self) -> Result<LeaderHandle, Refusal> {
        self.cell.directory.lead()
    }

    /// A feature's hook in the present leadership. Refused if this node does not lead the cell.
    pub fn hook<H: CellHook>(&self) -> Result<Arc<H>, Refusal> {
        let hooks = self.cell.store.hooks();
        let hook = hooks.iter().find_map(|hook| (Arc::clone(hook) as Arc<dyn Any + Send + Sync>).downcast().ok());
        hook.ok_or_else(owner_changed)
    }

    /// See [`Features::settings`](super::Features::settings).
    pub fn settings<S: Any + Default + Send + Sync>(&self) -> Arc<S> {
        self.cell.node.options.features.settings()
    }

    /// Sleeps. Returns `false` early if the cell stops on this node.
    pub async fn pause(&self, pause: Duration) -> bool {
        self.cell.pause(pause).await
    }

    /// Runs a task until it ends, or until the node stops; then its result is `None`.
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<Option<T>> {
        let node = &self.cell.node;
        node.tasks.spawn(node.stop.clone().run_until_cancelled_owned(task))
    }

    /// Runs each of a driver's pending jobs in a supervised actor, and looks for new jobs whenever `wake` is notified. Never resolves:
    /// dropping the future ends all jobs.
    pub async fn supervise(&self, driver: impl Driver, wake: &Notify) {
        supervise(driver, wake, &self.cell.node.tasks).await;
    }

    /// Checks that all nodes support a feature, before its rows are written. Records the first use of a named feature in the registry.
    pub async fn require(&self, feature: ClusterFeature) -> Result<(), FeatureError> {
        self.cell.registry().require_feature(feature).await
    }

    /// Writes an event to the audit log.
    pub fn audit(&self, event: SecurityEvent) {
        self.cell.notify(event);
    }
}

/// Rows.
impl FeatureContext {
    /// Reads the cell's rows as they are applied on this node. Reads block.
    pub fn reader(&self) -> &GroupReader {
        self.cell.store.reader()
    }

    /// Resolves once everything that was committed before the call can be read here. Refused if another node leads.
    pub async fn confirm_committed(&self) -> Result<(), Refusal> {
        self.cell.committed_before().await
    }

    /// The open changes of many twins, by this node's copy of the registry.
    pub fn open_changes(&self) -> Result<OpenChanges, Refusal> {
        Ok(self.cell.directory.registry().cluster()?.open_changes)
    }

    /// Commits rows of the first cell, in one entry with a new range of open changes.
    pub async fn commit_open_changes(
        &self,
        lead: &LeaderHandle,
        open_changes: OpenChanges,
        mut rows: Vec<RowChange>,
    ) -> Result<(), Refusal> {
        let writing = self.cell.directory.writing_under(lead).await?;
        rows.push(Directory::cluster_change(&ClusterRow { open_changes, ..self.cell.directory.cluster()? }));
        writing.commit(rows).await
    }

    /// Waits for one of the node's permits to scan all twins.
    ///
    /// # Errors
    /// [`Refusal::Busy`] if none is free within [`QUESTION_WAIT`].
    pub async fn scan_permit(&self) -> Result<OwnedSemaphorePermit, Refusal> {
        let permit = timeout(QUESTION_WAIT, self.cell.node.scans.clone().acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| Refusal::Busy {
            what: format!("the limit of {SCANS_MAX} concurrent scans of all twins is reached"),
            retry_after_ms: RETRY_SCAN_MS,
        })
    }
}

/// Twins and devices.
impl FeatureContext {
    /// Submits commands to existing twins. They are refused once `lead` has ended.
    pub fn submit_all(&self, lead: &LeaderHandle, commands: Vec<SubmittedMessage>) {
        self.cell.store.submit_all_under(lead, commands);
    }

    /// Tries writes on copies of committed twins, and changes nothing. Gives each twin's history entry, `None` if the write would change nothing,
    /// or the refusal. Blocks.
    pub fn try_write(
        &self,
        twins: &[TwinId],
        write_of: impl Fn(usize) -> TwinCommand,
    ) -> Result<Vec<Result<Option<HistoryEntry>, Refusal>>, Refusal> {
        let hooks = self.cell.store.hooks();
        let context = self.trial_context();
        let try_on = |index, before: Twin| {
            let mut after = before.clone();
            let step = after.step(write_of(index), context);
            step.answer?;
            let Some(history) = step.history else { return Ok(None) };
            hooks.iter().try_for_each(|hook| hook.check_write(&before, &after))?;
            Ok(Some(history.entry))
        };
        Ok(load_many(self.reader(), twins)?.into_iter().enumerate().map(|(index, twin)| try_on(index, twin?)).collect())
    }

    /// Tries a command that creates a twin as if its id were free, and changes nothing.
    pub fn try_create(&self, twin: &TwinId, command: TwinCommand) -> Result<(), Refusal> {
        let hooks = self.cell.store.hooks();
        let before = Twin::absent(twin.clone());
        let mut after = before.clone();
        after.step(command, self.trial_context()).answer?;
        hooks.iter().try_for_each(|hook| hook.check_write(&before, &after))
    }

    fn trial_context(&self) -> StepContext {
        StepContext {
            now: self.clock().wall(),
            floor: Floor::new(0),
            observed: false,
            gateway_away: false,
            open_changes: OpenChanges::NONE,
        }
    }

    /// Reads twins as they are applied on this node, from one snapshot. Blocks.
    pub fn read_twins(&self, twins: &[TwinId]) -> Result<Vec<Result<Twin, Refusal>>, Refusal> {
        load_many(self.reader(), twins)
    }

    /// Carries out a command on a twin. With a `limit`, twins of other sites do not exist.
    pub async fn call(
        &self,
        twin: &TwinId,
        command: TwinCommand,
        bytes: usize,
        limit: Option<&SiteId>,
    ) -> Result<CommandAnswer, Refusal> {
        self.cell.call(twin, self.cell.confine(command, limit)?, bytes).await
    }

    /// The author that histories name for an admin token or a policy.
    pub fn author(&self, name: &str) -> Author {
        self.cell.registry().author(name)
    }

    /// The tokens of scope `edit` of all sites, by this node's copy of the registry. Scans all tokens, and blocks.
    pub fn edit_tokens(&self) -> Result<Vec<EditTokenRow>, Refusal> {
        self.cell.node.registry.token_store().edit_tokens()
    }

    /// The token of scope `edit` that has this name, by this node's copy of the registry.
    pub fn edit_token(&self, name: &TokenName) -> Result<Option<EditTokenRow>, Refusal> {
        self.cell.node.registry.token_store().edit_token(name)
    }

    /// Reads the histories of twins from one snapshot. A twin that does not exist has an empty one. Blocks.
    pub fn histories(&self, twins: &[TwinId]) -> Result<Vec<History>, Refusal> {
        let found = read_histories(self.reader(), twins.iter())?.into_iter();
        Ok(found.map(|found| found.map(|(_, history)| history).unwrap_or_default()).collect())
    }

    /// Is it certain that an id without a twin in this cell has none in any other cell either?
    pub fn is_absent_everywhere(&self, twin: &TwinId) -> bool {
        self.cell.directory.closed_to(twin, None).is_none()
    }

    /// Calls a method of a device, at most once.
    pub async fn call_method(&self, twin: &TwinId, call: MethodCall) -> Result<MethodAnswer, Refusal> {
        self.cell.call_method(twin, call).await
    }

    /// Is a device connected through this gateway?
    pub fn is_connected_through(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.cell.is_connected_through(gateway, twin)
    }

    /// Takes the ids of the twins that were deleted while the gateway's present session served them. `None`: they were too many to keep.
    pub fn take_deleted_twins(&self, gateway: &GatewayId) -> Option<Vec<TwinId>> {
        self.cell.sessions.take_deleted(gateway)
    }

    /// Counts the twins that were created in a site since the first such call on this node.
    pub fn twins_created(&self, site: &SiteId) -> u64 {
        self.cell.sessions.creations(site)
    }

    /// Is a disconnected device likely to be back soon, because its session has just ended or this node has just become the leader?
    pub fn may_reconnect(&self, gateway: &GatewayId, twin: &TwinId) -> Result<bool, Refusal> {
        let time = self.cell.store.time()?;
        let is_new_leader = time.now.saturating_sub(time.begun) < TAKEOVER_AFTER;
        Ok(is_new_leader || !self.cell.observers.is_away(gateway, twin, time.begun))
    }

    /// A device's own MQTT credentials.
    pub fn device_credentials(&self, device: &TwinId) -> Result<DeviceCredentials, Refusal> {
        self.cell.directory.device_credentials(device)
    }

    /// Do the devices of a site have derived MQTT keys?
    pub fn has_derived_keys(&self, site: &SiteId) -> Result<bool, Refusal> {
        let Some((name, product_key)) = &self.cell.node.options.mqtt_gateway else { return Ok(false) };
        Ok(self.cell.mqtt_devices().master_key_of_site(site, name, product_key)?.is_some())
    }
}

/// Sites, and their moves between cells.
impl FeatureContext {
    /// Returns whether a gateway has a session, and since when that has been so by the node's monotonic clock, if this node knows.
    pub fn gateway_connection(&self, gateway: &GatewayId) -> (bool, Option<std::time::Duration>) {
        self.cell.sessions.connection(gateway)
    }

    /// See [`CellHandle::count_twins`].
    pub async fn count_twins(&self) -> Result<std::collections::BTreeMap<SiteId, crate::SiteCounts>, Refusal> {
        self.cell.count_twins().await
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

    /// Refuses a stale read of a site of which this replica has no rows.
    pub fn check_site_is_readable(&self, site: &SiteId) -> Result<(), Refusal> {
        self.cell.directory.check_readable(site)
    }

    /// Refuses unless the site is in this cell, and is neither being moved nor deleted.
    pub fn check_site_is_open(&self, site: &SiteId) -> Result<(), Refusal> {
        self.cell.directory.open_site(site).map(drop)
    }

    /// Waits for the writes that features began before the site was sealed or marked for deletion.
    pub(crate) async fn settle_features(&self, site: &SiteId) {
        self.cell.store.hooks().iter().for_each(|hook| hook.settle());
        for hooks in self.cell.node.options.features.iter() {
            (hooks.settle_site)(self.clone(), site.clone()).await;
        }
    }

    /// Returns a site's epoch, which each move raises; `None`: the site was deleted.
    ///
    /// A feature calls this before it writes a site's rows, under a lock that [`Feature::settle_site`] takes as well.
    ///
    /// # Errors
    /// A refusal with a retry time, unless all rows of the site are in this cell and the site is not sealed.
    pub fn site_epoch(&self, site: &SiteId) -> Result<Option<u64>, Refusal> {
        self.cell.directory.sealed.check(site)?;
        let row = self.cell.directory.site(site)?;
        if row.is_none() && self.id() != FIRST_CELL && self.cell_of_site(site)? != Some(self.id()) {
            // This node's copy of the registry does not have the site yet.
            return Err(in_another_cell(format_args!("site {site}")));
        }
        Ok(row.map(|row| row.epoch))
    }

    /// Do this cell's own rows place the site here, even if it is about to leave?
    pub fn is_site_placed_here(&self, site: &SiteId) -> Result<bool, Refusal> {
        Ok(self.cell.directory.placed(site)?.is_some_and(|row| row.cell == self.id()))
    }
}

/// Placement, by this node's copy of the registry.
impl FeatureContext {
    /// Resolves once this node's copy of the registry has everything that was committed before the call.
    pub async fn confirm_registry(&self) -> Result<(), Refusal> {
        let first = self.cell.node().first_cell();
        if first.role().is_active() {
            first.committed_before().await
        } else {
            self.cell.registry().wait_until_current().await
        }
    }

    /// See [`crate::RegistryHandle::has_further_cells`].
    pub fn has_further_cells(&self) -> bool {
        self.cell.registry().has_further_cells()
    }

    /// See [`crate::RegistryHandle::cell_ids`].
    pub fn cell_ids(&self) -> Result<Vec<CellId>, Refusal> {
        self.cell.registry().cell_ids()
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

    /// See [`crate::RegistryHandle::placement`].
    pub fn placement(&self) -> Result<Option<u64>, Refusal> {
        self.cell.registry().placement()
    }

    /// See [`crate::RegistryHandle::proven_placement`].
    pub async fn proven_placement(&self) -> Result<Option<u64>, Refusal> {
        self.cell.registry().proven_placement().await
    }
}
