//! Changes as REST shows them.

use serde::Serialize;
use twin_changes::{
    ChangeCounts, ChangeSample, ChangeState, ChangeTargets, ChangeTwinCounts, ChangeView, PauseReason, RolloutWave,
    SiteChangeShare, SitePrefetch,
};
use twin_core::duration_text;
use twin_core::ids::SiteId;
use twin_core::time_text::rfc3339;
use twin_core::value::Value;
use utoipa::ToSchema;

use super::method::MethodBody;
use crate::request::document::time;

/// All retained changes.
#[derive(Serialize, ToSchema)]
#[schema(as = Changes)]
pub(crate) struct ChangesBody {
    /// The changes, newest first.
    pub(super) changes: Vec<ChangeBody>,
}

/// A change of many twins.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Change)]
pub(crate) struct ChangeBody {
    id: String,
    state: StateBody,
    /// Why the change is paused.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    why: Option<String>,
    /// Name of the admin token that created the change.
    by: String,
    /// The condition that selected the twins when the change started.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    r#where: Option<String>,
    /// The id of the change that this one reverts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    reverts: Option<String>,
    /// Merge patch of `desired`. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Object, required = false)]
    desired: Option<Value>,
    /// Merge patch of `tags`. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Object, required = false)]
    tags: Option<Value>,
    /// The method that is called on each device.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    method: Option<MethodBody>,
    #[schema(format = DateTime)]
    made_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = DateTime, required = false)]
    start_at: Option<String>,
    /// When the first twins were changed; null if none has been.
    #[schema(format = DateTime)]
    begun_at: Option<String>,
    /// When the change ended; null if it has not ended.
    #[schema(format = DateTime)]
    ended_at: Option<String>,
    /// The current wave, starting at 1.
    wave: u32,
    waves: Vec<WaveBody>,
    /// How long the devices of a wave have to respond.
    settle: String,
    /// How long a wave that has passed waits before it is judged again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    soak: Option<String>,
    /// True while the current wave waits for its soak time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    soaking: Option<bool>,
    /// True if each wave after the first needs approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    approve: Option<bool>,
    /// True while the change is paused until its next wave is approved.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    awaiting_approval: Option<bool>,
    /// The longest wait for a wave's gateways to fetch the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    prefetch: Option<String>,
    /// True while the current wave waits for its gateways to fetch the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    prefetching: Option<bool>,
    /// The condition under which a twin counts as applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    applied_if: Option<String>,
    /// The condition under which a twin counts as rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    failed_if: Option<String>,
    /// Twins that had no value where the change set content. A revert removes the property, and their devices keep their current content. In the
    /// response to a revert, this counts twins of the reverted change. Omitted if zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    pub(super) without_previous: Option<u64>,
    /// The sites that were asked to prefetch, with `by=site`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    pub(super) prefetched: Option<Vec<PrefetchedBody>>,
    /// Number of twins selected so far.
    twins: u64,
    /// Twin counts by state. When changes are listed, only the newest 20 have counts, if these are available within two seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    counts: Option<TallyBody>,
    /// The twins that a paused change would change next. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    next_wave: Option<NextWaveBody>,
    /// The counts for each site, with `by=site`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    sites: Option<Vec<SiteBody>>,
    /// The first 100 twins whose devices have not applied the change. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    late: Option<Vec<LateTwinBody>>,
    /// Up to 120 earlier counts, oldest first, each different from the previous one. They are kept in the active node's memory, and reset
    /// when another node becomes active. Omitted when changes are listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    timeline: Option<Vec<SampleBody>>,
}

/// The progress of a prefetch in one site.
#[derive(Serialize, ToSchema)]
#[schema(as = ChangePrefetched)]
pub(crate) struct PrefetchedBody {
    site: String,
    /// Connected gateways that have all of the content.
    complete: u32,
    /// Connected gateways that can fetch content.
    gateways: u32,
}

impl From<(SiteId, SitePrefetch)> for PrefetchedBody {
    fn from((site, SitePrefetch { complete, gateways, .. }): (SiteId, SitePrefetch)) -> Self {
        Self { site: site.to_string(), complete, gateways }
    }
}

/// The first wave with twins that have not been changed yet.
#[derive(Serialize, ToSchema)]
#[schema(as = ChangeNextWave)]
pub(crate) struct NextWaveBody {
    /// The wave number, starting at 1.
    wave: u32,
    twins: u64,
    sites: u64,
}

/// A change's twin counts at one point in time, excluding `waiting` and `gone` twins.
#[derive(Serialize, ToSchema)]
#[schema(as = ChangeSample)]
pub(crate) struct SampleBody {
    #[schema(format = DateTime)]
    at: String,
    /// The wave at that time, starting at 1.
    wave: u32,
    /// Twins that were `applied` or `superseded`.
    done: u64,
    /// Twins that were `pending` or `delivered`.
    open: u64,
    /// Twins that were `rejected`, `failed` or `unknown`.
    failed: u64,
}

impl From<ChangeSample> for SampleBody {
    fn from(ChangeSample { at, wave, done, open, failed }: ChangeSample) -> Self {
        Self { at: rfc3339(at), wave: wave + 1, done, open, failed }
    }
}

/// State of a change.
#[derive(Clone, Copy, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = ChangeState)]
pub(crate) enum StateBody {
    /// The change is waiting for its list to be uploaded.
    Listing,
    /// The change starts at a later time.
    Scheduled,
    /// The twins are being selected.
    Preparing,
    /// Twins are being changed, or the change is waiting for devices to respond.
    Running,
    /// The change is paused; `why` gives the reason.
    Paused,
    /// All twins were changed, and their devices have had time to respond.
    Completed,
    /// The change was cancelled before it completed.
    Cancelled,
}

impl From<ChangeState> for StateBody {
    fn from(state: ChangeState) -> Self {
        match state {
            ChangeState::Listing => Self::Listing,
            ChangeState::Scheduled => Self::Scheduled,
            ChangeState::Preparing => Self::Preparing,
            ChangeState::Running => Self::Running,
            ChangeState::Paused => Self::Paused,
            ChangeState::Completed => Self::Completed,
            ChangeState::Cancelled => Self::Cancelled,
        }
    }
}

/// A wave: whole sites that are changed together.
#[derive(Serialize, ToSchema)]
#[schema(as = ChangeWaveView)]
pub(crate) struct WaveBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    sites: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    percent: Option<f64>,
}

/// Twin counts by state. Each twin is counted in exactly one state; `away` is a subset of `pending` and `delivered`.
#[derive(Serialize, ToSchema)]
#[schema(as = ChangeCounts)]
pub(crate) struct TallyBody {
    /// Not changed yet.
    waiting: u64,
    /// Changed, but not yet delivered to the device's gateway.
    pending: u64,
    /// Delivered to the device's gateway.
    delivered: u64,
    /// Applied by the device.
    applied: u64,
    /// Rejected by the device, refused by a filter or a document rule, matched by `failedIf`, or content that was not confirmed in time.
    rejected: u64,
    /// All of the change's values have since been overwritten by other writes.
    superseded: u64,
    /// The twin was deleted, or belongs to another site now.
    gone: u64,
    /// Pending or delivered twins whose device is offline: no connected gateway serves it.
    away: u64,
    /// Method calls that could not be delivered to the device's handler. For a method call, `pending` means in progress, `applied` means a
    /// response with a 2xx status, and `rejected` a response with any other status.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    failed: Option<u64>,
    /// Method calls with an unknown outcome: the device may have executed the method.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false)]
    unknown: Option<u64>,
}

/// A change's progress in one site.
#[derive(Serialize, ToSchema)]
#[schema(as = ChangeSite)]
pub(crate) struct SiteBody {
    site: String,
    /// The site's wave, starting at 1.
    wave: u32,
    twins: u64,
    counts: TallyBody,
}

/// A twin whose device has not applied a change.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = LateTwin)]
pub(crate) struct LateTwinBody {
    device_id: String,
    site: String,
    /// The gateway that serves the device; null if there is none, or if the change calls a method.
    gateway: Option<String>,
    /// `pending`, `delivered` or `rejected`; for a method call also `failed` or `unknown`.
    state: String,
    /// The reason for the state, if there is one.
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schema(required = false)]
    reason: String,
}

impl TallyBody {
    /// `calls`: the change calls a method.
    fn new(tally: &ChangeTwinCounts, calls: bool) -> Self {
        let ChangeTwinCounts { waiting, pending, delivered, applied, rejected, superseded, gone, away, .. } = *tally;
        let (failed, unknown) = (calls.then_some(tally.failed), calls.then_some(tally.unknown));
        Self { waiting, pending, delivered, applied, rejected, superseded, gone, away, failed, unknown }
    }
}

impl ChangeBody {
    /// Builds the body of a change, without counts.
    pub(super) fn new(change: ChangeView) -> Self {
        let (condition, reverts) = match change.plan.targets {
            ChangeTargets::Where(condition) => (Some(condition), None),
            ChangeTargets::Revert(other) => (None, Some(other.to_string())),
            ChangeTargets::List => (None, None),
        };
        let awaiting_approval = (change.hold == Some(PauseReason::Approval)).then_some(true);
        let why = change.hold.map(|hold| match hold {
            PauseReason::Asked => "an operator paused it".to_owned(),
            PauseReason::Rule(why) => why,
            PauseReason::Approval => format!("wave {} has passed, and the next wave needs approval", change.wave + 1),
            PauseReason::Restored => {
                "the cluster was restored from a backup, or a cell (Raft group) was recovered: check the state of the devices, then resume or cancel \
                 the change".to_owned()
            }
        });
        let wave = |wave| match wave {
            RolloutWave::Sites(sites) => {
                WaveBody { sites: Some(sites.iter().map(SiteId::to_string).collect()), percent: None }
            }
            RolloutWave::Percent(part) => WaveBody { sites: None, percent: Some(f64::from(part) / 100.0) },
        };
        Self {
            id: change.id.to_string(),
            state: change.state.into(),
            why,
            by: change.by,
            r#where: condition,
            reverts,
            desired: change.plan.desired,
            tags: change.plan.tags,
            method: change.plan.method.map(Into::into),
            made_at: time(change.made_at),
            start_at: change.plan.start_at.map(rfc3339),
            begun_at: change.begun_at.map(rfc3339),
            ended_at: change.ended_at.map(rfc3339),
            wave: change.wave + 1,
            waves: change.plan.waves.into_iter().map(wave).collect(),
            settle: duration_text::write(change.plan.rule.settle_ms),
            soak: Some(change.plan.options.soak_ms).filter(|soak_ms| *soak_ms > 0).map(duration_text::write),
            soaking: change.is_soaking.then_some(true),
            approve: change.plan.options.needs_approval.then_some(true),
            awaiting_approval,
            prefetch: change.plan.options.prefetch_ms.map(duration_text::write),
            prefetching: change.is_prefetching.then_some(true),
            applied_if: change.plan.options.applied_if,
            failed_if: change.plan.options.failed_if,
            without_previous: None,
            prefetched: None,
            twins: change.twins,
            counts: None,
            next_wave: None,
            sites: None,
            late: None,
            timeline: None,
        }
    }

    /// Builds the short form that the list of all changes shows.
    pub(super) fn brief(change: ChangeView, counts: Option<&ChangeTwinCounts>) -> Self {
        let counts = counts.map(|counts| TallyBody::new(counts, change.plan.method.is_some()));
        let mut brief = Self { desired: None, tags: None, counts, ..Self::new(change) };
        if let Some(method) = &mut brief.method {
            method.payload = None;
        }
        brief
    }

    /// Adds the counts to the body.
    pub(super) fn counted(self, counts: &ChangeCounts, timeline: Vec<ChangeSample>, by_site: bool) -> Self {
        let late = counts.late.iter().map(|late| LateTwinBody {
            device_id: late.twin.to_string(),
            site: late.site.to_string(),
            gateway: late.gateway.clone(),
            state: late.state.clone(),
            reason: late.reason.clone(),
        });
        let calls = self.method.is_some();
        let site = |(site, share, tally): &(SiteId, SiteChangeShare, ChangeTwinCounts)| SiteBody {
            site: site.to_string(),
            wave: share.wave + 1,
            twins: share.twins,
            counts: TallyBody::new(tally, calls),
        };
        let waiting =
            counts.sites.iter().filter(|(_, _, tally)| tally.waiting > 0 && matches!(self.state, StateBody::Paused));
        let next_wave = waiting.clone().map(|(_, share, _)| share.wave).min().map(|wave| {
            let sites = waiting.filter(|(_, share, _)| share.wave == wave).map(|(_, _, tally)| tally.waiting);
            NextWaveBody { wave: wave + 1, twins: sites.clone().sum(), sites: sites.count() as u64 }
        });
        Self {
            next_wave,
            without_previous: Some(counts.total.without_previous).filter(|twins| *twins > 0),
            counts: Some(TallyBody::new(&counts.total, calls)),
            sites: by_site.then(|| counts.sites.iter().map(site).collect()),
            late: Some(late.collect()),
            timeline: Some(timeline.into_iter().map(Into::into).collect()),
            ..self
        }
    }
}
