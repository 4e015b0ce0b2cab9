//! Runs commands and reads on behalf of a request.

use std::collections::BTreeMap;

use twin_changes::{Changes, DeviceJobsPage};
use twin_cluster::followers::TwinFollower;
use twin_cluster::{
    CellHandle, IdempotentCallAnswer, MethodAnswer, MethodCall, MqttDevices, NodeHandle, RegistryHandle, SiteView,
    Sites, TwinPage, TwinQuery,
};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::grain::TransactionResult;
use twin_core::history::HistoryEntry;
use twin_core::ids::{ChangeId, GatewayId, SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::site::{SiteGroup, SiteProfile, SiteReach};
use twin_core::used_keys::KeyedChange;
use twin_query::ParsedQuery;
use twin_query_engine::{ExportPage, ExportQuery, PartialAnswer, QueryEngine, QueryError, QueryPage, QueryRequest};

use crate::limits::REQUEST_BYTES;
use crate::request::problem::HttpProblem;
use crate::routing::site_tokens::outside_site;

/// The cell that answers a request, and the sites that the request is limited to. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ClusterAccess {
    /// The unrestricted cell handle. It gives access to all sites, so it is private to `routing`.
    pub(in crate::routing) cell: CellHandle,
    reach: SiteReach,
}

/// Accessors for unrestricted handles. Each fails with 403 `outside-site` for a site-limited caller.
impl ClusterAccess {
    pub(crate) fn cell(&self) -> Result<&CellHandle, HttpProblem> {
        if self.is_limited() { Err(outside_site(&self.reach)) } else { Ok(&self.cell) }
    }

    pub(crate) fn node(&self) -> Result<&NodeHandle, HttpProblem> {
        self.cell().map(CellHandle::node)
    }

    pub(crate) fn registry(&self) -> Result<&RegistryHandle, HttpProblem> {
        self.cell().map(CellHandle::registry)
    }

    pub(crate) fn sites(&self) -> Result<Sites, HttpProblem> {
        self.cell().map(CellHandle::sites)
    }

    pub(crate) fn mqtt_devices(&self) -> Result<MqttDevices, HttpProblem> {
        self.cell().map(CellHandle::mqtt_devices)
    }

    pub(crate) fn changes(&self) -> Result<Changes, HttpProblem> {
        Ok(self.node()?.first_cell().feature())
    }
}

/// Methods that set and check the sites to which the caller is limited.
impl ClusterAccess {
    /// Creates access to all sites of a cell.
    pub(crate) const fn new(cell: CellHandle) -> Self {
        Self { cell, reach: SiteReach::All }
    }

    /// False only in simulations that test the twins' marks alone.
    pub(crate) fn checks_losses(&self) -> bool {
        !self.cell.feature_context().settings::<twin_automation_engine::AutomationSettings>().skips_loss_checks
    }

    /// Returns a copy that is restricted to the sites in `reach`. Twins of other sites then appear not to exist.
    pub(in crate::routing) fn limited_to(&self, reach: SiteReach) -> Self {
        Self { cell: self.cell.clone(), reach }
    }

    /// For a caller with a group of sites, narrows the access to the site of `twin`. For other callers, the access is
    /// unchanged.
    pub(crate) async fn within_site_of(&self, twin: &TwinId) -> Result<Self, Refusal> {
        Ok(self.limited_to(self.limit_of(twin).await?.map_or(SiteReach::All, SiteReach::Site)))
    }

    pub(crate) const fn reach(&self) -> &SiteReach {
        &self.reach
    }

    pub(crate) const fn is_limited(&self) -> bool {
        !matches!(self.reach, SiteReach::All)
    }

    /// Whether the caller is limited to one site, and that site has moved to another cell.
    pub(crate) fn has_limit_moved(&self) -> bool {
        let SiteReach::Site(site) = &self.reach else { return false };
        matches!(self.cell.registry().cell_of_site(site), Ok(Some(cell)) if cell != self.id())
    }

    /// Returns the site to filter by, given the site that the request asks for (`None` for all sites). If the result is
    /// `None`, the calling code must still filter by [`Self::group`].
    pub(super) fn limit(&self, wanted: Option<SiteId>) -> Result<Option<SiteId>, Refusal> {
        match (wanted, &self.reach) {
            (Some(site), _) => self.check(&site).map(|()| Some(site)),
            (None, SiteReach::Site(own)) => Ok(Some(own.clone())),
            (None, SiteReach::All | SiteReach::Group(_)) => Ok(None),
        }
    }

    pub(super) const fn group(&self) -> Option<&SiteGroup> {
        self.reach.group()
    }

    pub(super) fn check(&self, site: &SiteId) -> Result<(), Refusal> {
        if self.reach.contains(site) { Ok(()) } else { Err(Refusal::SiteNotFound { site: site.clone() }) }
    }

    /// Returns the site to which a command for `twin` is restricted, or `None` if the caller may access all sites. The
    /// twin checks this restriction atomically with the command.
    pub(in crate::routing) async fn limit_of(&self, twin: &TwinId) -> Result<Option<SiteId>, Refusal> {
        if let Ok(limit) = self.limit_of_copy(twin) {
            return Ok(limit);
        }
        // Only the cell's leader can confirm that the twin does not exist: this node's replica may lag, or the site may
        // just have moved to another cell.
        Box::pin(self.cell.call(twin, TwinCommand::ReadAlarms, REQUEST_BYTES)).await?;
        self.limit_of_copy(twin)
    }

    fn limit_of_copy(&self, twin: &TwinId) -> Result<Option<SiteId>, Refusal> {
        let Some(group) = self.group() else { return self.limit(None) };
        let site = self.cell.feature_context().site_of_twin(twin)?.filter(|site| group.contains(site));
        site.map(Some).ok_or_else(|| Refusal::NotFound { twin: twin.to_string() })
    }
}

/// Operations on twins and sites, restricted to the caller's sites. Most methods wrap the method of the same name on
/// `CellHandle`, `Sites` or `QueryEngine`.
impl ClusterAccess {
    pub(crate) async fn call(
        &self,
        twin: &TwinId,
        command: TwinCommand,
        bytes: usize,
    ) -> Result<CommandAnswer, Refusal> {
        let limit = match command.names_site().filter(|_| self.group().is_some()) {
            Some(site) => self.limit(Some(site.clone()))?,
            None => self.limit_of(twin).await?,
        };
        self.cell.call(twin, self.cell.confine(command, limit.as_ref())?, bytes).await
    }

    pub(crate) async fn transact(&self, commands: BTreeMap<TwinId, TwinCommand>, bytes: usize) -> TransactionResult {
        let Some(first) = commands.keys().next() else { return self.cell.transact(commands, bytes, None).await };
        let limit = self.limit_of(first).await?;
        self.cell.transact(commands, bytes, limit.as_ref()).await
    }

    pub(crate) async fn read_stale(&self, twin: &TwinId, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        self.cell.read_stale(twin, self.cell.confine(command, self.limit_of_copy(twin)?.as_ref())?).await
    }

    pub(crate) async fn call_method(&self, twin: &TwinId, call: MethodCall) -> Result<MethodAnswer, Refusal> {
        self.cell.call_method(twin, MethodCall { site_limit: self.limit_of(twin).await?, ..call }).await
    }

    pub(crate) async fn call_method_once(
        &self,
        twin: &TwinId,
        call: MethodCall,
        once: KeyedChange,
    ) -> Result<IdempotentCallAnswer, Refusal> {
        self.cell.call_method_once(twin, MethodCall { site_limit: self.limit_of(twin).await?, ..call }, once).await
    }

    pub(crate) async fn history(&self, twin: &TwinId) -> Result<Vec<HistoryEntry>, Refusal> {
        self.cell.history(twin, self.limit_of(twin).await?.as_ref()).await
    }

    pub(crate) async fn history_stale(&self, twin: &TwinId) -> Result<Vec<HistoryEntry>, Refusal> {
        self.cell.history_stale(twin, self.limit_of_copy(twin)?.as_ref()).await
    }

    pub(crate) async fn list_twins(&self, query: TwinQuery) -> Result<TwinPage, Refusal> {
        self.cell.list_twins_of(TwinQuery { site: self.limit(query.site)?, ..query }, self.group().cloned()).await
    }

    pub(crate) async fn list_twins_stale(&self, query: TwinQuery) -> Result<TwinPage, Refusal> {
        self.cell.list_twins_stale(TwinQuery { site: self.limit(query.site)?, ..query }, self.group().cloned()).await
    }

    pub(crate) async fn query(&self, request: QueryRequest) -> Result<QueryPage, QueryError> {
        self.queries().query(self.limit_query(request)?).await
    }

    pub(crate) async fn query_stale(&self, request: QueryRequest) -> Result<QueryPage, QueryError> {
        self.queries().query_stale(self.limit_query(request)?).await
    }

    pub(crate) async fn query_part(&self, request: QueryRequest, is_stale: bool) -> Result<PartialAnswer, QueryError> {
        self.queries().query_part(self.limit_query(request)?, is_stale).await
    }

    /// Queries `devices.jobs`. Refused for a caller with a group of sites.
    pub(crate) async fn device_jobs(
        &self,
        request: &QueryRequest,
    ) -> Result<Result<DeviceJobsPage, Refusal>, HttpProblem> {
        if self.group().is_some() {
            return Err(outside_site(&self.reach));
        }
        let changes: Changes = self.cell.node().first_cell().feature();
        Ok(changes.device_jobs(&self.limit_query(request.clone())?).await)
    }

    pub(crate) async fn pending_change(&self, site: &SiteId, twin: &TwinId) -> Result<Option<ChangeId>, Refusal> {
        self.check(site)?;
        let first: Changes = self.cell.node().first_cell().feature();
        self.cell.feature::<Changes>().pending_for(&first, site, twin).await
    }

    /// See [`Changes::hand_over`].
    pub(crate) async fn hand_over_changes(&self, site: &SiteId, twins: [&TwinId; 2]) -> Result<(), Refusal> {
        self.check(site)?;
        let first: Changes = self.cell.node().first_cell().feature();
        self.cell.feature::<Changes>().hand_over(&first, site, twins).await
    }

    pub(crate) async fn export(&self, query: ExportQuery) -> Result<ExportPage, Refusal> {
        self.queries().export(ExportQuery { site: self.limit(query.site)?, ..query }).await
    }

    pub(crate) async fn export_on(&self, query: ExportQuery) -> Result<ExportPage, Refusal> {
        self.queries().export_on(ExportQuery { site: self.limit(query.site)?, ..query }).await
    }

    /// Returns true if the twin matches `condition`, or if a match cannot be ruled out. Always false if `site` is not
    /// one of the caller's sites. Does blocking I/O.
    pub(crate) fn may_concern(&self, condition: &ParsedQuery, twin: &TwinId, site: &SiteId) -> bool {
        self.check(site).is_ok() && self.queries().may_concern(condition, twin, site)
    }

    pub(crate) async fn site(&self, site: &SiteId) -> Result<SiteView, Refusal> {
        self.check(site)?;
        self.cell.sites().site(site).await
    }

    pub(crate) fn site_stale(&self, site: &SiteId) -> Result<SiteView, Refusal> {
        self.check(site)?;
        self.cell.sites().site_stale(site)
    }

    pub(crate) fn site_profile(&self, site: &SiteId) -> Result<SiteProfile, Refusal> {
        self.check(site)?;
        self.cell.feature_context().site_profiles().of(site)
    }

    pub(crate) async fn devices(
        &self,
        site: &SiteId,
        after: Option<&TwinId>,
        limit: usize,
    ) -> Result<(Vec<TwinId>, Option<TwinId>), Refusal> {
        self.check(site)?;
        self.cell.sites().devices(site, after, limit).await
    }

    pub(crate) fn devices_stale(
        &self,
        site: &SiteId,
        after: Option<&TwinId>,
        limit: usize,
    ) -> Result<(Vec<TwinId>, Option<TwinId>), Refusal> {
        self.check(site)?;
        self.cell.sites().devices_stale(site, after, limit)
    }

    pub(crate) fn is_connected(&self, document: &TwinDocument) -> bool {
        self.cell.is_connected(document)
    }

    pub(crate) fn is_connected_through(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.check(&gateway.site).is_ok() && self.cell.is_connected_through(gateway, twin)
    }

    /// Subscribes to a twin's changes. No site check is needed: the subscription carries only wake-ups, and the
    /// subscriber's read of the twin is checked like any other read.
    pub(crate) fn follow(&self, twin: &TwinId) -> Option<TwinFollower> {
        self.cell.follow(twin)
    }

    fn queries(&self) -> QueryEngine {
        QueryEngine::new(self.cell.feature_context()).within(self.group().cloned())
    }

    fn limit_query(&self, request: QueryRequest) -> Result<QueryRequest, Refusal> {
        Ok(QueryRequest { site: self.limit(request.site)?, ..request })
    }
}

/// Information about cells, and about which cell has a site or twin.
impl ClusterAccess {
    pub(crate) fn id(&self) -> CellId {
        self.cell.id()
    }

    pub(crate) async fn begin_transfer(&self) -> twin_cluster::TransferPermit {
        self.cell.begin_transfer().await
    }

    pub(crate) async fn confirm_registry(&self) -> Result<(), Refusal> {
        self.cell.feature_context().confirm_registry().await
    }

    pub(crate) fn has_further_cells(&self) -> bool {
        self.cell.registry().has_further_cells()
    }

    pub(crate) fn cell_ids(&self) -> Result<Vec<CellId>, Refusal> {
        self.cell.registry().cell_ids()
    }

    /// Returns the cells that currently hold the caller's group of sites, or all cells if the caller is not limited to
    /// a group.
    pub(crate) fn own_cells(&self) -> Result<Vec<CellId>, Refusal> {
        self.cell.feature_context().cells_of(self.group())
    }

    /// Returns the caller's sites in `cell`.
    pub(crate) fn sites_of(&self, cell: CellId) -> Result<Vec<SiteId>, Refusal> {
        let mut sites = self.cell.registry().sites_of(cell)?;
        sites.retain(|site| self.reach.sites().is_none_or(|reached| reached.contains(site)));
        Ok(sites)
    }

    /// The cell of a site; `None` if the site does not exist or is not the caller's.
    pub(crate) fn cell_of_site(&self, site: &SiteId) -> Result<Option<CellId>, Refusal> {
        if self.reach.contains(site) { self.cell.registry().cell_of_site(site) } else { Ok(None) }
    }

    pub(crate) fn cell_of_twin(&self, twin: &TwinId) -> Result<CellId, Refusal> {
        self.cell.registry().cell_of_twin(twin)
    }

    pub(crate) async fn hold_sites(&self) -> Result<twin_cluster::SiteHold, HttpProblem> {
        Ok(self.cell.registry().hold_sites().await?)
    }

    pub(crate) async fn read_all_cells<T, F: Future<Output = Result<T, HttpProblem>>>(
        &self,
        read: impl Fn() -> F,
        is_partial: impl Fn(&T) -> bool,
    ) -> Result<T, HttpProblem> {
        self.cell.registry().read_all_cells(read, is_partial).await
    }

    pub(crate) fn is_cell_down(&self, cell: CellId) -> bool {
        self.cell.node().is_cell_down(cell)
    }

    pub(crate) async fn unless_cell_is_down<T>(&self, cell: CellId, request: impl Future<Output = T>) -> Option<T> {
        self.cell.node().unless_cell_is_down(cell, request).await
    }

    /// Prefixes a server error's detail with the name of the cell that caused it, if the cluster has several cells.
    pub(crate) fn blame_cell(&self, cell: CellId, problem: HttpProblem) -> HttpProblem {
        match self.name_of_cell(cell) {
            Ok(name) if self.has_further_cells() && problem.status().is_server_error() => {
                problem.map_detail(|detail| format!("cell {name}: {detail}"))
            }
            _ => problem,
        }
    }

    pub(crate) fn name_of_cell(&self, cell: CellId) -> Result<String, Refusal> {
        self.cell.registry().name_of_cell(cell)
    }

    pub(crate) fn placement(&self) -> Result<Option<u64>, Refusal> {
        self.cell.registry().placement()
    }
}
