//! Refuses an edit of a definition or a site that would lose something which it does not name.

use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{HttpRequest, HttpResponse};
use twin_automation::limits::TWIN_SERIES_MAX;
use twin_automation::{DefinitionKind, DefinitionSet, Definitions, StoredDefinition};
use twin_automation_engine::Automation;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::json::to_compact;
use twin_core::loss::{Consent, LossKind};
use twin_core::refusal::Refusal;
use twin_core::value::Members;
use twin_health::{CoverageDraft, Health};

use super::warnings::lost_readings;
use crate::RestState;
use crate::request::consent::consent;
use crate::request::problem::HttpProblem;

/// The response header that gives a checked plan's next step its value for `checked`.
const CHECKED_HEADER: HeaderName = HeaderName::from_static("twinmesh-checked");

/// The check of one request, against the definitions as they were when it began.
pub(crate) struct LossCheck<'a> {
    rest: &'a RestState,
    automation: Automation,
    consent: Consent,
    pub(super) stored: DefinitionSet,
}

/// The result of a check that found no loss.
#[derive(Default)]
pub(super) struct Checked {
    /// The revision at which the edit must commit, if the result depends on the other definitions.
    pub(super) revision: Option<u64>,
    /// The effects that are no losses.
    pub(super) warnings: Vec<String>,
}

impl<'a> LossCheck<'a> {
    pub(crate) async fn begin(rest: &'a RestState, request: &HttpRequest) -> Result<Self, HttpProblem> {
        let automation = rest.cluster.automation().of_this_cell()?;
        rest.cluster.confirm_registry().await?;
        Ok(Self { rest, stored: automation.stored_definitions()?, automation, consent: consent(request) })
    }

    fn revision(&self) -> u64 {
        self.stored.revision.max(1)
    }

    /// Whether the request is a step of a plan that was checked as a whole, and nobody else has made an edit since.
    fn is_step_of_plan(&self) -> bool {
        self.consent.checked_at == Some(self.revision())
    }

    fn refuses(&self, kind: LossKind) -> bool {
        !self.consent.allows(kind) && !self.is_step_of_plan() && self.rest.cluster.checks_losses()
    }

    /// Lets a checked plan go on with its next step.
    pub(crate) fn continue_plan(&self, mut response: HttpResponse) -> HttpResponse {
        if let Some(revision) = self.is_step_of_plan().then(|| self.automation.stored_revision().ok()).flatten() {
            response.headers_mut().insert(CHECKED_HEADER, HeaderValue::from(revision.max(1)));
        }
        response
    }

    /// Checks the edit or deletion of a definition. `draft` holds the definitions after it.
    pub(super) async fn edit(
        &self,
        (kind, name): (DefinitionKind, &DefinitionName),
        draft: DefinitionSet,
    ) -> Result<Checked, HttpProblem> {
        let (old, is_deleted) = (self.stored.get(kind, name), draft.get(kind, name).is_none());
        if self.is_step_of_plan() || draft.revision == self.stored.revision {
            return Ok(Checked { revision: self.is_step_of_plan().then(|| self.revision()), warnings: Vec::new() });
        }

        let before = Definitions::compile(&self.stored)?;
        if let Some(loss) = lost_readings(&before, &Definitions::compile(&draft)?).first()
            && self.refuses(LossKind::Readings)
        {
            return Err(LossKind::Readings.refusal(loss).into());
        }
        if kind == DefinitionKind::Sink && is_deleted && self.refuses(LossKind::Queues) {
            self.check_queues(name).await?;
        }

        let series = draft.all.iter().filter(|one| one.kind == DefinitionKind::Series).count();
        let (may_lose, loss) = match kind {
            // A twin has a limited number of series, so a new series may displace another.
            DefinitionKind::Series => (
                !is_deleted && (old.is_some_and(StoredDefinition::uses_blocks) || series > TWIN_SERIES_MAX),
                LossKind::Readings,
            ),
            DefinitionKind::Rule | DefinitionKind::Sink => (old.is_some(), LossKind::Coverage),
            kind => (!losses_of(kind).is_empty(), LossKind::Coverage),
        };
        if !may_lose || !before.has_monitoring() || !self.refuses(loss) {
            return Ok(Checked::default());
        }

        // People must be able to change who is notified while a cell is down.
        let tolerates_outage = matches!(kind, DefinitionKind::Policy | DefinitionKind::Role | DefinitionKind::Sink);
        let named_rule = (kind == DefinitionKind::Rule && is_deleted).then_some(name);
        let draft = CoverageDraft { definitions: draft, ..CoverageDraft::default() };
        let warnings = self.preview(draft, loss, named_rule, tolerates_outage).await?;
        Ok(Checked { revision: Some(self.revision()), warnings })
    }

    async fn check_queues(&self, sink: &DefinitionName) -> Result<(), Refusal> {
        let cells = self.automation.status().await?.into_iter().filter_map(|(_, cell)| cell);
        let queues = cells.flat_map(|cell| cell.sinks).filter(|queue| queue.name == *sink);
        match queues.map(|queue| queue.queued_items).sum::<u64>() {
            0 => Ok(()),
            items => Err(LossKind::Queues.refusal(format!("sink {sink} has undelivered items ({items})"))),
        }
    }

    /// Checks new tags of a site, which definitions may select twins or people by.
    pub(crate) async fn site_tags(&self, site: &SiteId, tags: &Members) -> Result<(), HttpProblem> {
        let is_read = self.stored.all.iter().any(|one| to_compact(&one.body).contains("site.tags."));
        let profiles = self.rest.cluster.automation().profiles(Some(site.clone()))?;
        let is_changed = profiles.iter().all(|(_, profile)| profile.tags != *tags);
        if is_read && is_changed && self.refuses(LossKind::Coverage) {
            let site_tags = [(site.clone(), tags.clone())].into();
            let draft = CoverageDraft { definitions: self.stored.clone(), site_tags, ..CoverageDraft::default() };
            self.preview(draft, LossKind::Coverage, None, true).await?;
        }
        Ok(())
    }

    /// Audits a draft, and returns its warnings. Only `named_rule` may be lost.
    async fn preview(
        &self,
        draft: CoverageDraft,
        kind: LossKind,
        named_rule: Option<&DefinitionName>,
        tolerates_outage: bool,
    ) -> Result<Vec<String>, HttpProblem> {
        let preview = Box::pin(self.rest.cluster.cell()?.feature::<Health>().preview(draft)).await?;
        let unnamed =
            preview.losses.into_iter().filter(|loss| named_rule.is_none() || loss.rule.as_ref() != named_rule);
        let lines: Vec<String> = unnamed.map(|loss| loss.line).collect();

        match preview.unchecked {
            _ if !lines.is_empty() => Err(kind.refusal(lines.join("; ")).into()),
            Some(refusal) if !tolerates_outage || matches!(refusal, Refusal::Busy { .. }) => {
                Err(HttpProblem::from(refusal)
                    .map_detail(|why| format!("the edit could not be checked for losses: {why}")))
            }
            _ => Ok(preview.warnings),
        }
    }
}

/// Refuses to delete a site that has a record, without the caller's consent.
pub(crate) fn check_site_deletion(rest: &RestState, request: &HttpRequest, site: &SiteId) -> Result<(), HttpProblem> {
    let is_refused = !consent(request).allows(LossKind::Readings) && rest.cluster.checks_losses();
    if !is_refused || !rest.cluster.automation().of_this_cell()?.has_record(site)? {
        return Ok(());
    }
    let effect = format!(
        "this deletes the record of site {site} for good: all readings, alarms and notes, also of devices that have left. \
         Archive the site instead, or save its reports first"
    );
    Err(LossKind::Readings.refusal(effect).into())
}

/// What an edit or deletion of a definition may lose.
pub(super) const fn losses_of(kind: DefinitionKind) -> &'static [LossKind] {
    match kind {
        DefinitionKind::Template | DefinitionKind::Rule | DefinitionKind::Role | DefinitionKind::Policy => {
            &[LossKind::Coverage]
        }
        DefinitionKind::Series => &[LossKind::Readings],
        DefinitionKind::Sink => &[LossKind::Coverage, LossKind::Queues],
        DefinitionKind::Filter | DefinitionKind::Behaviour | DefinitionKind::SignIn => &[],
    }
}
