//! Converts changes to their REST bodies.

use twin_api::changes as api;
use twin_changes::{
    ChangeCounts, ChangeSample, ChangeState, ChangeTargets, ChangeTwinCounts, ChangeView, PauseReason, RolloutWave,
    SiteChangeShare, SitePrefetch,
};
use twin_core::duration_text;
use twin_core::ids::SiteId;
use twin_core::time_text::rfc3339;

use super::method::method_body;
use crate::request::document::{json_value, time};

pub(super) fn prefetch_body(
    (site, SitePrefetch { complete, gateways, .. }): (SiteId, SitePrefetch),
) -> api::SitePrefetch {
    api::SitePrefetch { site: site.to_string(), complete, gateways }
}

fn sample_body(ChangeSample { at, wave, done, open, failed }: ChangeSample) -> api::ChangeSample {
    api::ChangeSample { at: rfc3339(at), wave: wave + 1, done, open, failed }
}

/// Builds the counts of a change. `failed` and `unknown` are included only if `calls` is set, which means that the
/// change calls a method.
fn counts_body(tally: &ChangeTwinCounts, calls: bool) -> api::ChangeCounts {
    let ChangeTwinCounts { waiting, pending, delivered, applied, rejected, superseded, gone, away, .. } = *tally;
    let failed = calls.then_some(tally.failed);
    let unknown = calls.then_some(tally.unknown);
    api::ChangeCounts { waiting, pending, delivered, applied, rejected, superseded, gone, away, failed, unknown }
}

/// Builds the body of a change, without counts.
pub(super) fn change_body(change: ChangeView) -> api::Change {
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
            api::ChangeWaveView { sites: Some(sites.iter().map(SiteId::to_string).collect()), percent: None }
        }
        RolloutWave::Percent(part) => api::ChangeWaveView { sites: None, percent: Some(f64::from(part) / 100.0) },
    };

    api::Change {
        id: change.id.to_string(),
        state: change.state.name().to_owned(),
        why,
        by: change.by,
        r#where: condition,
        reverts,
        desired: change.plan.desired.as_ref().map(json_value),
        tags: change.plan.tags.as_ref().map(json_value),
        method: change.plan.method.map(method_body),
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

/// Builds the abbreviated body of a change, for the list of all changes.
pub(super) fn brief_body(mut change: ChangeView, counts: Option<&ChangeTwinCounts>) -> api::Change {
    let counts = counts.map(|counts| counts_body(counts, change.plan.method.is_some()));
    change.plan.desired = None;
    change.plan.tags = None;
    if let Some(method) = &mut change.plan.method {
        method.payload = None;
    }
    api::Change { counts, ..change_body(change) }
}

/// Adds the counts, the late devices and the timeline to a change's body.
pub(super) fn with_counts(
    body: api::Change,
    counts: &ChangeCounts,
    timeline: Vec<ChangeSample>,
    by_site: bool,
) -> api::Change {
    let late = counts.late.iter().map(|late| api::LateDevice {
        device_id: late.twin.to_string(),
        site: late.site.to_string(),
        gateway: late.gateway.clone(),
        state: late.state.clone(),
        reason: Some(late.reason.clone()).filter(|reason| !reason.is_empty()),
    });

    let calls = body.method.is_some();
    let site = |(site, share, tally): &(SiteId, SiteChangeShare, ChangeTwinCounts)| api::ChangeSite {
        site: site.to_string(),
        wave: share.wave + 1,
        twins: share.twins,
        counts: counts_body(tally, calls),
    };

    let waiting =
        counts.sites.iter().filter(|(_, _, tally)| tally.waiting > 0 && body.state == ChangeState::Paused.name());
    let next_wave = waiting.clone().map(|(_, share, _)| share.wave).min().map(|wave| {
        let sites = waiting.filter(|(_, share, _)| share.wave == wave).map(|(_, _, tally)| tally.waiting);
        api::ChangeNextWave { wave: wave + 1, twins: sites.clone().sum(), sites: sites.count() as u64 }
    });

    api::Change {
        next_wave,
        without_previous: Some(counts.total.without_previous).filter(|twins| *twins > 0),
        counts: Some(counts_body(&counts.total, calls)),
        sites: by_site.then(|| counts.sites.iter().map(site).collect()),
        late: Some(late.collect()),
        timeline: Some(timeline.into_iter().map(sample_body).collect()),
        ..body
    }
}
