//! `devices.jobs`: the status of each device in each Azure job, ordered by job, site and device.

use std::collections::BTreeSet;

use twin_cluster::feature::Placement;
use twin_core::ids::{ChangeId, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::Value;
use twin_core::view::Scalar;
use twin_query::JobField;
use twin_query::{FieldSource, ParsedQuery, ScanScope, TwinField};
use twin_query_engine::QueryRequest;

use crate::feature::Changes;
use crate::limits::DEVICE_JOBS_TASKS_MAX;
use crate::model::ChangeRow;
use crate::outcomes::{DeviceOutcome, OutcomesRequest};
use crate::tasks::change_task;
use crate::view::ChangeView;

/// A page of `devices.jobs`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeviceJobsPage {
    /// The jobs on this page, each with those of its devices that are on this page.
    pub jobs: Vec<(ChangeView, Vec<(TwinId, DeviceOutcome)>)>,
    /// Cursor of the next page; `None` on the last page. The next page may be empty.
    pub next: Option<String>,
}

/// The row after which a page begins.
struct DeviceJobsCursor {
    /// Number of rows returned so far.
    given: usize,
    job: ChangeId,
    site: SiteId,
    /// The twin after which the page begins; `None` to begin with the site's first device.
    twin: Option<TwinId>,
}

impl DeviceJobsCursor {
    fn read(text: &str) -> Result<Self, Refusal> {
        let read = || {
            let [given, job, site, twin] = text.split('/').collect::<Vec<_>>().try_into().ok()?;
            let twin = if twin.is_empty() { None } else { Some(TwinId::new(twin).ok()?) };
            Some(Self {
                given: given.parse().ok()?,
                job: ChangeId::new(job).ok()?,
                site: SiteId::new(site).ok()?,
                twin,
            })
        };
        read().ok_or_else(|| Refusal::Invalid {
            message: format!("invalid cursor {text:?}: use the `next` value of the previous page"),
        })
    }

    fn write(&self) -> String {
        format!("{}/{}/{}/{}", self.given, self.job, self.site, self.twin.as_ref().map_or("", TwinId::as_str))
    }
}

/// The fields by which `devices.jobs` is queried.
struct DeviceJobRecord<'a> {
    job: &'a ChangeView,
    /// The device and its outcome; `None` stands for any device of the job.
    device: Option<(&'a TwinId, &'a DeviceOutcome)>,
    is_azure_form: bool,
}

impl ChangeView {
    /// Azure's name for the type of a job.
    pub const fn job_type(&self) -> &'static str {
        if self.plan.method.is_some() { "scheduleDeviceMethod" } else { "scheduleUpdateTwin" }
    }
}

impl DeviceOutcome {
    /// Azure's name for a device's status in a job. Azure's C# SDK accepts only the spelling `canceled` for a device,
    /// and only `cancelled` for the job.
    pub const fn job_status(&self, job: &ChangeView, is_azure_form: bool) -> &'static str {
        match self {
            Self::Waiting if job.state.is_over() && is_azure_form => "canceled",
            Self::Waiting if job.state.is_over() => "cancelled",
            Self::Waiting => "pending",
            Self::Calling => "running",
            Self::Changed | Self::Answered { .. } => "completed",
            Self::Failed(_) => "failed",
        }
    }
}

impl FieldSource for DeviceJobRecord<'_> {
    type Error = Refusal;

    fn scalar(&self, field: &TwinField) -> Result<Option<Scalar<'_>>, Refusal> {
        let job = self.job;
        Ok(match (field, self.device) {
            (TwinField::Job(JobField::Id), _) => Some(Scalar::Text(job.id.as_str())),
            (TwinField::Job(JobField::Type), _) => Some(Scalar::Text(job.job_type())),
            (TwinField::Job(JobField::CreatedAt), _) => Some(Scalar::Time(job.made_at)),
            (TwinField::Job(JobField::StartedAt), _) => job.begun_at.map(Scalar::Time),
            (TwinField::Job(JobField::EndedAt), _) => job.ended_at.map(Scalar::Time),
            (TwinField::Job(JobField::UpdatedAt), _) => job.ended_at.or(job.begun_at).map(Scalar::Time),
            (TwinField::DeviceId, Some((twin, _))) => Some(Scalar::Text(twin.as_str())),
            (TwinField::Job(JobField::Status), Some((_, outcome))) => {
                Some(Scalar::Text(outcome.job_status(job, self.is_azure_form)))
            }
            (TwinField::Job(JobField::MethodStatus), Some((_, DeviceOutcome::Answered { status, .. }))) => {
                Some(Scalar::Integer((*status).into()))
            }
            _ => None,
        })
    }

    fn value(&self, _: &TwinField) -> Result<Option<Value>, Refusal> {
        Ok(None)
    }
}

impl Changes {
    /// Answers a query of `devices.jobs`, on any node. Jobs that have not begun, or were archived, have no devices. A
    /// request with a site gets only that site's devices.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] for a malformed cursor, and [`Refusal::Unavailable`] while a cell has no leader.
    pub async fn device_jobs(&self, ask: &QueryRequest) -> Result<DeviceJobsPage, Refusal> {
        let cursor = ask.after.as_deref().map(DeviceJobsCursor::read).transpose()?;
        self.cell.confirm_registry().await?;
        let mut jobs = self.read_blocking(Self::change_rows).await?;
        jobs.retain(|(job, row)| {
            let is_ahead = cursor.as_ref().is_none_or(|cursor| cursor.job <= *job);
            row.plan.job.is_some()
                && row.has_shares()
                && is_ahead
                && may_hold(&ask.query, &ChangeView::new(job.clone(), row.clone()))
        });
        if jobs.is_empty() { Ok(DeviceJobsPage::default()) } else { self.page_of_jobs(ask, jobs, cursor).await }
    }

    async fn page_of_jobs(
        &self,
        ask: &QueryRequest,
        jobs: Vec<(ChangeId, ChangeRow)>,
        cursor: Option<DeviceJobsCursor>,
    ) -> Result<DeviceJobsPage, Refusal> {
        let only: Option<Vec<TwinId>> = match ask.query.reach() {
            ScanScope::Twins(ids) => Some(ids.iter().filter_map(|id| TwinId::new(id).ok()).collect()),
            _ => None,
        };
        let sites = match &only {
            Some(twins) if ask.site.is_none() => Some(self.sites_in_all_cells(twins).await?),
            _ => None,
        };

        let mut page = DeviceJobsPage::default();
        let mut tasks = 0;
        let mut given = cursor.as_ref().map_or(0, |cursor| cursor.given);
        let top = ask.query.top().unwrap_or(usize::MAX);
        let end = given.saturating_add(ask.limit).min(top);

        for (job, row) in jobs {
            let number = row.number;
            let cursor = cursor.as_ref().filter(|cursor| cursor.job == job);
            let view = ChangeView::new(job.clone(), row);
            let mut devices = Vec::new();
            'sites: for (site, _) in self.read_blocking(move |this| this.change_shares(number)).await? {
                let is_passed = cursor.is_some_and(|cursor| site < cursor.site);
                let is_foreign = ask.site.as_ref().is_some_and(|own| *own != site);
                if is_passed || is_foreign || sites.as_ref().is_some_and(|sites| !sites.contains(&site)) {
                    continue;
                }
                let mut after = cursor.filter(|cursor| cursor.site == site).and_then(|cursor| cursor.twin.clone());

                loop {
                    if given >= end || tasks >= DEVICE_JOBS_TASKS_MAX {
                        page.next = Some(DeviceJobsCursor { given, job: job.clone(), site, twin: after }.write());
                        break 'sites;
                    }
                    tasks += 1;
                    let asked =
                        OutcomesRequest { number, site: site.clone(), only: only.clone(), after, limit: end - given };
                    let (outcomes, next) =
                        self.cell.ask::<Self, _>(self.cell_with_rows_of(&site)?, change_task::Outcomes(asked)).await?;

                    for (twin, outcome) in outcomes {
                        let device = Some((&twin, &outcome));
                        let is_azure_form = ask.is_azure_form;
                        if ask.query.holds(&DeviceJobRecord { job: &view, device, is_azure_form })? {
                            devices.push((twin, outcome));
                            given += 1;
                        }
                    }
                    after = next;
                    if after.is_none() {
                        break;
                    }
                }
            }

            page.jobs.push((view, devices));
            if page.next.is_some() {
                break;
            }
        }

        page.next.take_if(|_| given >= top);
        Ok(page)
    }

    /// The current sites of these twins.
    async fn sites_in_all_cells(&self, twins: &[TwinId]) -> Result<BTreeSet<SiteId>, Refusal> {
        let hold = Placement(&self.cell).hold_sites().await?;
        let mut sites = BTreeSet::new();
        for cell in self.cell.cell_ids()? {
            let of_cell = self.cell.ask::<Self, _>(cell, change_task::SitesOf(twins.to_vec())).await?;
            sites.extend(of_cell.into_keys());
        }
        hold.check().await?;
        Ok(sites)
    }
}

/// Whether the condition can hold for any device of a job.
fn may_hold(query: &ParsedQuery, job: &ChangeView) -> bool {
    let is_of_device = |field: &TwinField| {
        matches!(field, TwinField::DeviceId | TwinField::Job(JobField::Status | JobField::MethodStatus))
    };
    match query.truth(&DeviceJobRecord { job, device: None, is_azure_form: false }) {
        Ok(Some(true)) => true,
        // This evaluation had no device, so even `IS_DEFINED` of a device field was false. A condition that reads a
        // device field may therefore still hold for an actual device.
        _ => query.fields().iter().any(is_of_device),
    }
}
