//! Commands and reads on behalf of a request.

use std::collections::BTreeMap;

use twin_changes::{Changes, DeviceJobsPage};
use twin_cluster::followers::TwinFollower;
use twin_cluster::tokens::{AuthenticatedAdmin, NewToken, TokenError, TokenView};
use twin_cluster::{
    CellHandle, IdempotentCallAnswer, MethodAnswer, MethodCall, MqttDevices, NodeHandle, RegistryHandle, SiteView,
    Sites, TwinPage, TwinQuery,
};
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::document::TwinDocument;
use twin_core::grain::TransactionResult;
use twin_core::history::{Author, HistoryEntry};
use twin_core::ids::{ChangeId, GatewayId, SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;
use twin_query::ParsedQuery;
use twin_query_engine::{ExportPage, ExportQuery, PartialAnswer, QueryEngine, QueryError, QueryPage, QueryRequest};

use crate::request::problem::HttpProblem;
use crate::routing::site_tokens::outside_site;

/// The cell that answers a request, and the site that the request is limited to. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ClusterAccess {
    /// Reaches all sites, so it is private to routing.
    pub(in crate::routing) cell: CellHandle,
    site: Option<SiteId>,
}

/// Handles that reach all sites. Each is refused with 403 `outside-site` for a site's token.
impl ClusterAccess {
    pub(crate) fn cell(&self) -> Result<&CellHandle, HttpProblem> {
        self.site.as_ref().map_or(Ok(&self.cell), |site| Err(outside_site(site)))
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

/// The limit.
impl ClusterAccess {
    /// Creates access to all sites of a cell.
    pub(crate) const fn new(cell: CellHandle) -> Self {
        Self { cell, site: None }
    }

    /// Limits the access to one site, for which twins of other sites do not exist.
    pub(in crate::routing) fn limited_to(&self, site: SiteId) -> Self {
        Self { cell: self.cell.clone(), site: Some(site) }
    }

    /// The only site that the request may reach; `None`: all.
    pub(crate) const fn site_limit(&self) -> Option<&SiteId> {
        self.site.as_ref()
    }

    /// Has the site that the request is limited to moved to another cell?
    pub(crate) fn has_limit_moved(&self) -> bool {
        let is_elsewhere =
            |site| matches!(self.cell.registry().cell_of_site(site), Ok(Some(cell)) if cell != self.id());
        self.site.as_ref().is_some_and(is_elsewhere)
    }

    /// The site to read, where a request asks for one site or for all.
    pub(super) fn limit(&self, wanted: Option<SiteId>) -> Result<Option<SiteId>, Refusal> {
        wanted.as_ref().map_or(Ok(()), |site| self.check(site))?;
        Ok(wanted.or_else(|| self.site.clone()))
    }

    fn check(&self, site: &SiteId) -> Result<(), Refusal> {
        let is_reached = self.site.as_ref().is_none_or(|own| own == site);
        if is_reached { Ok(()) } else { Err(Refusal::SiteNotFound { site: site.clone() }) }
    }
}

/// Twins and sites within the limit. Each method is the cell's, the sites' or the query engine's of the same name.
impl ClusterAccess {
    pub(crate) async fn call(
        &self,
        twin: &TwinId,
        command: TwinCommand,
        bytes: usize,
    ) -> Result<CommandAnswer, Refusal> {
        self.cell.call(twin, self.cell.confine(command, self.site_limit())?, bytes).await
    }

    pub(crate) async fn transact(&self, commands: BTreeMap<TwinId, TwinCommand>, bytes: usize) -> TransactionResult {
        self.cell.transact(commands, bytes, self.site_limit()).await
    }

    pub(crate) async fn read_copy(&self, twin: &TwinId, command: TwinCommand) -> Result<CommandAnswer, Refusal> {
        self.cell.read_copy(twin, self.cell.confine(command, self.site_limit())?).await
    }

    pub(crate) async fn call_method(&self, twin: &TwinId, call: MethodCall) -> Result<MethodAnswer, Refusal> {
        self.cell.call_method(twin, MethodCall { site_limit: self.site.clone(), ..call }).await
    }

    pub(crate) async fn call_method_once(
        &self,
        twin: &TwinId,
        call: MethodCall,
        once: KeyedChange,
    ) -> Result<IdempotentCallAnswer, Refusal> {
        self.cell.call_method_once(twin, MethodCall { site_limit: self.site.clone(), ..call }, once).await
    }

    pub(crate) async fn history(&self, twin: &TwinId) -> Result<Vec<HistoryEntry>, Refusal> {
        self.cell.history(twin, self.site_limit()).await
    }

    pub(crate) async fn history_of_copy(&self, twin: &TwinId) -> Result<Vec<HistoryEntry>, Refusal> {
        self.cell.history_of_copy(twin, self.site_limit()).await
    }

    pub(crate) async fn list_twins(&self, query: TwinQuery) -> Result<TwinPage, Refusal> {
        self.cell.list_twins(TwinQuery { site: self.limit(query.site)?, ..query }).await
    }

    pub(crate) async fn list_copy(&self, query: TwinQuery) -> Result<TwinPage, Refusal> {
        self.cell.list_copy(TwinQuery { site: self.limit(query.site)?, ..query }).await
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

    pub(crate) async fn device_jobs(&self, request: &QueryRequest) -> Result<DeviceJobsPage, Refusal> {
        let changes: Changes = self.cell.node().first_cell().feature();
        changes.device_jobs(&self.limit_query(request.clone())?).await
    }

    pub(crate) async fn pending_change(&self, site: &SiteId, twin: &TwinId) -> Result<Option<ChangeId>, Refusal> {
        self.check(site)?;
        let first: Changes = self.cell.node().first_cell().feature();
        self.cell.feature::<Changes>().pending_for(&first, site, twin).await
    }

    pub(crate) async fn export(&self, query: ExportQuery) -> Result<ExportPage, Refusal> {
        self.queries().export(ExportQuery { site: self.limit(query.site)?, ..query }).await
    }

    pub(crate) async fn export_on(&self, query: ExportQuery) -> Result<ExportPage, Refusal> {
        self.queries().export_on(ExportQuery { site: self.limit(query.site)?, ..query }).await
    }

    /// Might a condition hold for the twin of an event? Never for another site's. Blocks.
    pub(crate) fn may_concern(&self, condition: &ParsedQuery, twin: &TwinId, site: &SiteId) -> bool {
        self.check(site).is_ok() && self.queries().may_concern(condition, twin, site)
    }

    pub(crate) async fn site(&self, site: &SiteId) -> Result<SiteView, Refusal> {
        self.check(site)?;
        self.cell.sites().site(site).await
    }

    pub(crate) fn site_of_copy(&self, site: &SiteId) -> Result<SiteView, Refusal> {
        self.check(site)?;
        self.cell.sites().site_of_copy(site)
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

    pub(crate) fn devices_of_copy(
        &self,
        site: &SiteId,
        after: Option<&TwinId>,
        limit: usize,
    ) -> Result<(Vec<TwinId>, Option<TwinId>), Refusal> {
        self.check(site)?;
        self.cell.sites().devices_of_copy(site, after, limit)
    }

    pub(crate) fn is_connected(&self, document: &TwinDocument) -> bool {
        self.cell.is_connected(document)
    }

    pub(crate) fn is_connected_through(&self, gateway: &GatewayId, twin: &TwinId) -> bool {
        self.check(&gateway.site).is_ok() && self.cell.is_connected_through(gateway, twin)
    }

    /// A follower is only woken: it learns what happened by reading the twin, within the limit.
    pub(crate) fn follow(&self, twin: &TwinId) -> Option<TwinFollower> {
        self.cell.follow(twin)
    }

    fn queries(&self) -> QueryEngine {
        QueryEngine::new(self.cell.feature_context())
    }

    fn limit_query(&self, request: QueryRequest) -> Result<QueryRequest, Refusal> {
        Ok(QueryRequest { site: self.limit(request.site)?, ..request })
    }
}

/// The caller's own token, and facts that concern no site.
impl ClusterAccess {
    pub(crate) fn author(&self, admin: &AuthenticatedAdmin) -> Author {
        self.cell.registry().author(admin.name.as_str())
    }

    pub(crate) async fn own_token(&self, admin: &AuthenticatedAdmin) -> Result<Option<TokenView>, Refusal> {
        self.cell.registry().token(&admin.name).await
    }

    pub(crate) async fn revoke_own_token(&self, admin: &AuthenticatedAdmin) -> Result<(), TokenError> {
        self.cell.registry().revoke_token(&admin.name).await
    }

    pub(crate) fn is_of_console(&self, admin: &AuthenticatedAdmin) -> Result<bool, Refusal> {
        self.cell.registry().is_of_console(admin)
    }

    pub(crate) async fn add_console_token(&self, admin: &AuthenticatedAdmin) -> Result<NewToken, TokenError> {
        self.cell.registry().add_console_token(admin).await
    }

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

    pub(crate) fn is_cell_down(&self, cell: CellId) -> bool {
        self.cell.node().is_cell_down(cell)
    }

    pub(crate) async fn unless_cell_is_down<T>(&self, cell: CellId, request: impl Future<Output = T>) -> Option<T> {
        self.cell.node().unless_cell_is_down(cell, request).await
    }

    /// Names the cell that a server error comes from, if there are several.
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
