//! Access to alarms, reminders and series on behalf of a request.

use std::sync::Arc;

use twin_automation::store::{EditPolicy, EditRecord, PolicyChange};
use twin_automation::{
    BehaviourView, Call, Definitions, HeldValue, MessagesView, NewReminder, ReminderView, SeriesRange, SeriesView,
};
use twin_automation_engine::{
    AlarmCommand, AlarmPage, AlarmQuery, Automation, AutomationSettings, Called, Calls, ListedAlarm, PostedMessage,
    Report, ReportRequest, SavedReminder,
};
use twin_cluster::UnknownDevice;
use twin_core::history::MarkedLimit;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::CellId;
use twin_core::refusal::Refusal;
use twin_core::site::{SiteProfile, SiteReach};
use twin_core::used_keys::KeyedChange;
use twin_core::value::Value;
use twin_health::{CoveragePage, Health};
use twin_ingest::{Ingest, IngestError, Tally};
use twin_notification::Notification;
use twin_people::People;

use super::ClusterAccess;
use crate::request::problem::HttpProblem;

/// Automation operations, restricted to the caller's sites. Most methods wrap [`Automation`]'s method of the same name.
pub(crate) struct AutomationAccess<'a> {
    access: &'a ClusterAccess,
    automation: Automation,
}

impl ClusterAccess {
    /// Narrows the access to `site`, which must be one of the caller's sites.
    pub(crate) fn within(&self, site: &SiteId) -> Result<Self, Refusal> {
        self.check(site).map(|()| self.limited_to(SiteReach::Site(site.clone())))
    }

    pub(crate) fn automation(&self) -> AutomationAccess<'_> {
        AutomationAccess { access: self, automation: self.cell.feature() }
    }
}

impl AutomationAccess<'_> {
    /// Returns the first cell's automation handle, which edits definitions. Refused for a site-limited caller.
    pub(crate) fn of_all_sites(&self) -> Result<Automation, HttpProblem> {
        Ok(self.access.node()?.first_cell().feature())
    }

    /// Returns the unrestricted automation handle of the request's cell. Refused for a site-limited caller.
    pub(crate) fn of_this_cell(&self) -> Result<Automation, HttpProblem> {
        Ok(self.access.cell()?.feature())
    }

    /// Returns this node's automation settings. Refused for a site-limited caller.
    pub(crate) fn settings(&self) -> Result<Arc<AutomationSettings>, HttpProblem> {
        Ok(self.access.cell()?.feature_context().settings())
    }

    pub(crate) async fn alarms(
        &self,
        query: AlarmQuery,
        is_partial: bool,
    ) -> Result<(AlarmPage, Vec<CellId>), Refusal> {
        self.automation
            .alarms(AlarmQuery { site: self.access.limit(query.site)?, ..query }, self.access.group(), is_partial)
            .await
    }

    pub(crate) async fn act_on_alarm(
        &self,
        twin: &TwinId,
        command: AlarmCommand,
    ) -> Result<Option<ListedAlarm>, Refusal> {
        self.automation.act_on_alarm(twin, self.access.limit_of(twin).await?.as_ref(), command).await
    }

    pub(crate) async fn act_on_site_alarm(
        &self,
        site: &SiteId,
        command: AlarmCommand,
    ) -> Result<Option<ListedAlarm>, Refusal> {
        self.access.check(site)?;
        self.automation.act_on_site_alarm(site, command).await
    }

    /// Checks access to `site`, and returns the notification feature of the request's cell. The handle is unrestricted,
    /// so use it only for `site`.
    pub(crate) fn notification(&self, site: &SiteId) -> Result<Notification, Refusal> {
        self.access.check(site).map(|()| self.access.cell.feature())
    }

    /// Checks access to `site`, and returns all definitions in use. Apply them only to `site`.
    pub(crate) fn definitions_for(&self, site: &SiteId) -> Result<Arc<Definitions>, Refusal> {
        self.access.check(site)?;
        Ok(self.automation.definitions_in_use()?.0)
    }

    /// Returns the profile of the site `only`, or else the profiles of all of the caller's sites.
    pub(crate) fn profiles(&self, only: Option<SiteId>) -> Result<Vec<(SiteId, SiteProfile)>, Refusal> {
        let cell = self.access.cell.feature_context();
        if let Some(site) = self.access.limit(only)? {
            return cell.site_profiles().of(&site).map(|profile| vec![(site, profile)]);
        }
        let directory = People::of(&cell).current_directory()?;
        Ok(directory.sites().iter().filter(|(site, _)| self.access.check(site).is_ok()).cloned().collect())
    }

    pub(crate) fn unknown_devices(&self, site: &SiteId) -> Result<Vec<UnknownDevice>, Refusal> {
        self.access.check(site).map(|()| self.access.cell.unknown_devices(site))
    }

    pub(crate) async fn site_coverage(&self, site: &SiteId, after: Option<TwinId>) -> Result<CoveragePage, Refusal> {
        self.access.cell.feature::<Health>().site_coverage(self.access.site(site).await?, after).await
    }

    pub(crate) fn report_series(&self) -> Result<Vec<DefinitionName>, Refusal> {
        self.automation.report_series()
    }

    pub(crate) async fn report(&self, request: ReportRequest) -> Result<Option<Report>, Refusal> {
        self.access.check(&request.site)?;
        self.automation.report(request).await
    }

    pub(crate) async fn edit_policy(&self, site: &SiteId) -> Result<EditPolicy, Refusal> {
        self.access.check(site)?;
        self.automation.edit_policy(site).await
    }

    pub(crate) async fn change_edit_policy(&self, site: &SiteId, change: PolicyChange) -> Result<EditPolicy, Refusal> {
        self.access.check(site)?;
        self.automation.change_edit_policy(site, change).await
    }

    pub(crate) async fn edits(&self, site: &SiteId, only_overruled: bool) -> Result<Vec<EditRecord>, Refusal> {
        self.access.check(site)?;
        self.automation.edits(site, only_overruled).await
    }

    pub(crate) async fn reminders(&self, twin: &TwinId) -> Result<Vec<ReminderView>, Refusal> {
        self.automation.reminders(twin, self.access.limit_of(twin).await?.as_ref()).await
    }

    pub(crate) async fn put_reminder(&self, twin: &TwinId, reminder: NewReminder) -> Result<SavedReminder, Refusal> {
        self.automation.put_reminder(twin, self.access.limit_of(twin).await?.as_ref(), reminder).await
    }

    pub(crate) async fn delete_reminder(&self, twin: &TwinId, name: DefinitionName) -> Result<bool, Refusal> {
        self.automation.delete_reminder(twin, self.access.limit_of(twin).await?.as_ref(), name).await
    }

    pub(crate) async fn behaviour(&self, twin: &TwinId) -> Result<Option<BehaviourView>, Refusal> {
        self.automation.behaviour(twin, self.access.limit_of(twin).await?.as_ref()).await
    }

    pub(crate) async fn send_message(
        &self,
        twin: &TwinId,
        message: (DefinitionName, &Value),
        once: Option<KeyedChange>,
    ) -> Result<Option<PostedMessage>, Refusal> {
        self.automation.send_message(twin, self.limit_of_addressee(twin).await?.as_ref(), message, once).await
    }

    /// See [`Calls::call`].
    pub(crate) async fn call(&self, twin: &TwinId, call: Call) -> Result<Called, Refusal> {
        self.access.cell.feature::<Calls>().call(twin, self.limit_of_addressee(twin).await?.as_ref(), call).await
    }

    /// Returns the site to which a message or call is restricted. Unlike other commands, messages and calls may create
    /// their twin, so the site can also come from a template.
    async fn limit_of_addressee(&self, twin: &TwinId) -> Result<Option<SiteId>, Refusal> {
        if let Some(group) = self.access.group()
            && let Some(site) = self.automation.site_to_create_in(twin)?.filter(|site| group.contains(site))
        {
            return Ok(Some(site));
        }
        self.access.limit_of(twin).await
    }

    pub(crate) async fn marked_limits(&self, twin: &TwinId) -> Result<Vec<MarkedLimit>, Refusal> {
        self.automation.marked_limits(twin, self.access.limit_of(twin).await?.as_ref()).await
    }

    pub(crate) async fn held_values(&self, twin: &TwinId) -> Result<Vec<HeldValue>, Refusal> {
        self.automation.held_values(twin, self.access.limit_of(twin).await?.as_ref()).await
    }

    pub(crate) async fn series(
        &self,
        twin: &TwinId,
        name: Option<&DefinitionName>,
        range: SeriesRange,
    ) -> Result<Vec<SeriesView>, Refusal> {
        self.automation.series(twin, self.access.limit_of(twin).await?.as_ref(), name, range).await
    }

    /// Ingests devices' messages through a template. A token for one site can access only that site's twins. A
    /// restriction to a group of sites is not enforced here. That is safe because the route needs scope `report` or
    /// `operate`, and neither scope can be limited to a group.
    pub(crate) async fn ingest(&self, template: &DefinitionName, body: &[u8]) -> Result<Tally, IngestError> {
        let limit = self.access.limit(None).map_err(IngestError::Undecided)?;
        self.access.cell.feature::<Ingest>().take(template, limit.as_ref(), body).await
    }

    pub(crate) async fn mapping(&self, twin: &TwinId) -> Result<MessagesView, Refusal> {
        self.access.cell.feature::<Ingest>().of_twin(twin, self.access.limit_of(twin).await?.as_ref()).await
    }
}
