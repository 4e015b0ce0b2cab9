//! Previews how a draft configuration would change coverage. A single audit evaluates both the current definitions and
//! the draft.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use twin_automation::{
    CoveragePair, DefinitionSet, Definitions, LapseCause, LimitChange, LimitLoss, LimitPair, Rule, SiteLookup,
    TwinFields, TwinUnder,
};
use twin_cluster::feature::{FeatureContext, Placement};
use twin_cluster::rows::unreadable;
use twin_cluster::run_blocking;
use twin_core::ids::{DefinitionName, GatewayId, SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::site::SiteProfile;
use twin_core::value::{Members, Value};
use twin_core::view::StoredTwin;
use twin_notification::AlarmReach;
use twin_people::{AddressBook, People};
use twin_storage::families::twin_head;

use crate::evidence::{Auditor, Sites, TWIN_ROWS};
use crate::feature::Health;
use crate::limits::AUDIT_PAGE;
use crate::planned::{PlannedTwins, patched_head};

/// A draft configuration whose effect on coverage is previewed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CoverageDraft {
    /// All definitions.
    pub definitions: DefinitionSet,
    /// The tags of the sites that are new, or whose tags change.
    pub site_tags: BTreeMap<SiteId, Members>,
    /// The gateways that would be removed.
    pub removed_gateways: Vec<GatewayId>,
    /// Not read.
    pub unused: bool,
    /// The tag changes and twin deletions that accompany the draft.
    pub twins: PlannedTwins,
}

/// The effects of a draft on coverage.
#[derive(Debug, Default)]
pub struct CoveragePreview {
    /// A line for each effect.
    pub warnings: Vec<String>,
    /// The effects by which a value would lose a limit, a series, or a working rule of at least its former severity.
    pub losses: Vec<PreviewedLoss>,
    /// Why some twins could not be checked.
    pub unchecked: Option<Refusal>,
}

/// A loss that a draft would cause.
#[derive(Debug)]
pub struct PreviewedLoss {
    /// The rule, if twins would lose a rule.
    pub rule: Option<DefinitionName>,
    /// The effect, with its number of twins and an example.
    pub line: String,
}

/// The effects of a draft, for one cell or summed over cells.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Effects {
    by_kind: BTreeMap<EffectKind, Affected>,
    /// The draft's new and edited rules that apply to no twin; `None` if there are no devices yet.
    idle_rules: Option<BTreeSet<DefinitionName>>,
    /// The new warnings about policies, which are the same in all cells.
    policies: BTreeSet<String>,
    /// Always empty.
    unused: BTreeMap<u8, u8>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct EffectKind {
    is_series: bool,
    name: DefinitionName,
    /// The cause of the lapse, or `None` if the definition would no longer apply, or would apply with a lower severity.
    cause: Option<LapseCause>,
    is_loss: bool,
    /// Whether the effect concerns a limit, in which case `name` is the template that defines the limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_limit: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct Affected {
    twins: u64,
    ending_alarms: u64,
    /// The first affected twin, and the reason why it is affected.
    example: (TwinId, String),
}

impl Effects {
    fn add(&mut self, kind: EffectKind, Affected { twins, ending_alarms, example }: Affected) {
        let sum = self.by_kind.entry(kind).or_insert_with(|| Affected {
            twins: 0,
            ending_alarms: 0,
            example: example.clone(),
        });
        if example.0 < sum.example.0 {
            sum.example = example;
        }
        sum.twins += twins;
        sum.ending_alarms += ending_alarms;
    }

    fn merge(&mut self, other: Self) {
        other.by_kind.into_iter().for_each(|(kind, affected)| self.add(kind, affected));
        self.idle_rules = self.idle_rules.take().into_iter().chain(other.idle_rules).reduce(|one, other| &one & &other);
        self.policies.extend(other.policies);
    }
}

impl Health {
    /// Audits a draft in all cells.
    pub async fn preview(&self, draft: CoverageDraft) -> Result<CoveragePreview, Refusal> {
        let hold = Placement(&self.cell).hold_sites().await;
        let asked = self.cell.cell_ids()?.into_iter().map(|cell| self.cell.exchange::<Self>(cell, draft.clone()));

        let mut unchecked = None;
        let mut sum = Effects::default();
        for response in join_all(asked.collect::<Vec<_>>()).await {
            match response {
                Ok(effects) => sum.merge(effects),
                Err(refusal) => unchecked = Some(refusal),
            }
        }
        let unchecked = unchecked.or(async { hold?.check().await }.await.err());

        let losses = sum.by_kind.iter().filter(|(kind, _)| kind.is_loss).map(|(kind, affected)| PreviewedLoss {
            rule: (!kind.is_series && !kind.is_limit).then(|| kind.name.clone()),
            line: describe(kind, affected),
        });
        let losses = losses.collect();

        let failure = unchecked.iter().map(|why| format!("some twins were not checked for a loss of coverage: {why}"));
        let mut warnings: Vec<_> = failure.collect();
        warnings.extend(sum.by_kind.iter().map(|(kind, affected)| describe(kind, affected)));
        let is_whole = draft.twins.after.is_none() && draft.twins.through.is_none();
        let idle = sum.idle_rules.filter(|_| is_whole).into_iter().flatten();
        warnings
            .extend(idle.map(|rule| format!("rule {rule} would judge no twin: check its `where` and its properties")));
        warnings.extend(sum.policies);

        Ok(CoveragePreview { warnings, losses, unchecked })
    }

    pub(crate) async fn own_preview(&self, mut draft: CoverageDraft) -> Result<Effects, Refusal> {
        self.cell.confirm_committed().await?;
        let _permit = self.cell.scan_permit().await?;
        let sites = self.own_sites().await?;
        let cell = self.cell.clone();
        run_blocking(move || {
            let mut current = Auditor { ignores_outages: true, ..Auditor::current(cell.clone(), sites.clone())? };
            current.reach.rejected.clear();
            let planned = std::mem::take(&mut draft.twins);
            let mut draft = Auditor { ignores_outages: true, ..draft_auditor(cell, sites, draft)? };
            draft.needs_routes |= current.needs_routes;
            scan(&current, &draft, &planned)
        })
        .await
    }
}

/// Creates an auditor for the draft configuration. Does blocking I/O.
fn draft_auditor(cell: FeatureContext, mut sites: Sites, draft: CoverageDraft) -> Result<Auditor, Refusal> {
    for GatewayId { site, name } in &draft.removed_gateways {
        if let Some(site) = sites.get_mut(site) {
            site.gateways.retain(|gateway| gateway.name != *name);
        }
    }
    let mut profiles: BTreeMap<SiteId, SiteProfile> = cell.site_profiles().all()?.into_iter().collect();
    for (site, tags) in draft.site_tags {
        profiles.entry(site).or_default().tags = tags;
    }
    let book = AddressBook::of_draft(&People::of(&cell), &draft.definitions, profiles.clone().into_iter().collect())?;
    let lookup = SiteLookup(Arc::new(move |site| profiles.get(site).cloned().unwrap_or_default()));
    let definitions = Arc::new(Definitions::compile(&draft.definitions)?.with_sites(&lookup));
    let reach = AlarmReach::new(definitions.clone(), &lookup, Arc::new(book))?;
    Ok(Auditor::new(cell, definitions, reach, sites))
}

/// Compares each twin's current and draft coverage. Does blocking I/O.
fn scan(current: &Auditor, draft: &Auditor, planned: &PlannedTwins) -> Result<Effects, Refusal> {
    let policies = &BTreeSet::from_iter(draft.reach.warnings()) - &BTreeSet::from_iter(current.reach.warnings());
    let mut effects = Effects { policies, ..Effects::default() };
    if !current.definitions.has_monitoring() && !draft.definitions.has_monitoring() {
        return Ok(effects);
    }
    // Split the pages between two threads, since a person is waiting for the result.
    let cursor = Mutex::new(Cursor { after: planned.after.as_ref().map(twin_head::key), is_at_end: false });
    let (own, other) = std::thread::scope(|scope| {
        let other = scope.spawn(|| scan_pages(current, draft, planned, &cursor));
        (
            scan_pages(current, draft, planned, &cursor),
            other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        )
    });
    effects.merge(own?);
    effects.merge(other?);
    Ok(effects)
}

struct Cursor {
    after: Option<Bytes>,
    is_at_end: bool,
}

fn scan_pages(
    current: &Auditor,
    draft: &Auditor,
    planned: &PlannedTwins,
    cursor: &Mutex<Cursor>,
) -> Result<Effects, Refusal> {
    let mut effects = Effects::default();
    let edited = draft
        .definitions
        .rules
        .iter()
        .filter(|rule| rule.is_audited() && !rule.is_of_watch() && rule.revision > current.definitions.revision);
    let mut idle: BTreeSet<_> = edited.map(|rule| rule.name.clone()).collect();
    let mut has_devices = false;
    let is_in_range = |key: &[u8]| planned.through.as_ref().is_none_or(|last| key <= last.as_str().as_bytes());
    loop {
        let mut cursor = cursor.blocking_lock();
        if cursor.is_at_end {
            return Ok(Effects { idle_rules: has_devices.then_some(idle), ..effects });
        }
        let page = current.cell.reader().join(&TWIN_ROWS, &[], cursor.after.as_deref(), AUDIT_PAGE);
        let page = page.map_err(|error| unreadable("twins", error))?;
        *cursor = Cursor { is_at_end: !page.next.as_deref().is_some_and(is_in_range), after: page.next };
        drop(cursor);
        for rows in page.rows.iter().filter(|rows| is_in_range(&rows.key)) {
            let Some(before) = current.judge(rows) else { continue };
            let head = match planned.tags.get(&before.twin) {
                Some(Value::Null) => continue,
                patch => rows.value(0).zip(patch).and_then(|(head, patch)| patched_head(head, patch)),
            };
            let Some(after) = draft.judge_with_head(rows, head.as_deref()) else { continue };
            let twin = &before.twin;
            has_devices = has_devices || !after.pairs.is_empty() || !twin.is_of_box_in(&before.site);
            idle.retain(|rule| !after.pairs.iter().any(|pair| pair.is_of_rule() && pair.name == *rule));

            let mut changes = compare(&before.pairs, &after.pairs, current.needs_routes);
            let of_limits = compare_limits(&before.pairs, &after.pairs, &changes, current.needs_routes, draft);
            changes.extend(of_limits);

            let stored = StoredTwin { head: rows.value(0), hot: rows.value(1), desired: None };
            let fields =
                TwinFields::Stored(twin.as_str(), StoredTwin { head: head.as_deref().or(stored.head), ..stored });
            let has_limit = before.pairs.iter().any(|pair| pair.limit.is_some());
            if has_limit && changes.iter().all(|(kind, _)| !kind.is_loss) {
                let before = TwinUnder(&current.definitions, TwinFields::Stored(twin.as_str(), stored));
                let after = TwinUnder(&draft.definitions, fields);
                // An edit of definitions also loosens the watch of a device that is not installed yet.
                let is_marked = |path: &Path| {
                    head.is_none() || current.agenda(twin).is_some_and(|agenda| agenda.is_marked(Some(path)))
                };
                let loss = LimitChange { before, after, names_own_limits: true, is_marked: &is_marked }.loss();
                changes.extend(loss.map(|LimitLoss { template: name, reason }| {
                    (EffectKind { is_series: false, name, cause: None, is_loss: true, is_limit: true }, reason)
                }));
            }

            for (kind, reason) in changes {
                let keeps = |rule: &Rule| rule.name == kind.name && rule.has_alarm() && rule.selects(fields);
                let ends_alarm = !kind.is_series
                    && !kind.is_limit
                    && !draft.definitions.rules.iter().any(keeps)
                    && current.agenda(twin).is_some_and(|agenda| agenda.has_open_alarm(&kind.name));
                effects.add(
                    kind,
                    Affected { twins: 1, ending_alarms: ends_alarm.into(), example: (twin.clone(), reason) },
                );
            }
        }
    }
}

/// Returns true if both pairs are waiting for the device's first report of the same values. Such a lapse is not new,
/// even if the rule or limit differs.
fn stays_pending(old: &CoveragePair, new: &CoveragePair) -> bool {
    old.values == new.values && [old, new].iter().all(|pair| pair.cause() == Some(LapseCause::Pending))
}

/// Returns one twin's coverage losses and new lapses, each with its reason. Renaming a rule or series causes no loss.
fn compare(before: &[CoveragePair], after: &[CoveragePair], had_routes: bool) -> Vec<(EffectKind, String)> {
    let [before, after] = [before, after].map(|all| all.iter().filter(|pair| pair.limit.is_none()).collect::<Vec<_>>());

    // A pair counts as working despite a broken sensor, which is not the configuration's fault. It also counts as
    // working without a route if the cluster had no policy before, since adding the first policy removes no route.
    let works = |pair: &&CoveragePair| match pair.cause() {
        None | Some(LapseCause::Unknown) => true,
        Some(LapseCause::Unrouted) => !had_routes,
        Some(_) => false,
    };
    let is_same_kind = |one: &CoveragePair, other: &CoveragePair| one.severity.is_some() == other.severity.is_some();
    let is_same = |one: &CoveragePair, other: &CoveragePair| is_same_kind(one, other) && one.name == other.name;
    let is_lost = |old: &&CoveragePair| {
        let heirs =
            || after.iter().copied().filter(works).filter(|new| is_same_kind(old, new) && new.severity >= old.severity);
        old.values.iter().any(|value| !heirs().any(|new| new.values.contains(value)))
    };
    let lost: Vec<_> = before.iter().copied().filter(works).filter(is_lost).collect();
    let kind = |pair: &CoveragePair, cause, is_loss| EffectKind {
        is_series: pair.severity.is_none(),
        name: pair.name.clone(),
        cause,
        is_loss,
        is_limit: false,
    };
    let mut effects = Vec::new();
    for old in &lost {
        let new = after.iter().copied().find(|new| is_same(old, new));
        let reason = match new {
            Some(CoveragePair { lapse: Some(lapse), .. }) => &lapse.reason,
            Some(new) if new.severity < old.severity => "its severity is lower",
            Some(_) => "it reads other values",
            None => "it is deleted, does not select the twin, or reads none of its values",
        };
        effects.push((kind(old, new.and_then(CoveragePair::cause), true), reason.to_owned()));
    }
    for new in after {
        let Some(lapse) = &new.lapse else { continue };
        let is_known =
            before.iter().any(|old| is_same(old, new) && old.cause() == new.cause() || stays_pending(old, new));
        if !is_known && !lost.iter().any(|old| is_same(old, new)) {
            effects.push((kind(new, Some(lapse.cause), false), lapse.reason.clone()));
        }
    }
    effects
}

/// The losses and the new lapses of one twin's limits, except those that the `known` effects already report.
fn compare_limits(
    before: &[CoveragePair],
    after: &[CoveragePair],
    known: &[(EffectKind, String)],
    had_routes: bool,
    draft: &Auditor,
) -> Vec<(EffectKind, String)> {
    let kind = |pair: &CoveragePair, cause, is_loss| EffectKind {
        is_series: false,
        name: pair.name.clone(),
        cause,
        is_loss,
        is_limit: true,
    };
    let mut effects = Vec::new();

    for old in before {
        let Some(limit) = old.limit.as_ref().filter(|limit| limit.is_watched || !limit.guards.is_empty()) else {
            continue;
        };
        let new = after.iter().find(|new| new.is_same_limit(old));
        let is_kept = match new.and_then(|new| new.limit.as_ref()) {
            // A watched limit counts as kept even if its alarm currently reaches nobody.
            Some(new) if limit.guards.is_empty() => new.is_watched,
            // Adding a cluster's first notification policy removes no route, so an unrouted limit is not a loss.
            Some(_) if !had_routes && new.and_then(CoveragePair::cause) == Some(LapseCause::Unrouted) => true,
            Some(new) => !new.guards.is_empty(),
            None => !limit.is_watched && after.iter().any(|new| limit.guards.iter().any(|(name, _)| *name == new.name)),
        };
        // The deletion of a rule names the rule's alarms, but not the limit that it guards.
        let remains = |name: &DefinitionName| draft.definitions.rules.iter().any(|rule| rule.name == *name);
        let is_guard = |name: &DefinitionName| limit.guards.iter().any(|(guard, _)| guard == name);
        let is_told = known
            .iter()
            .any(|(kind, _)| kind.is_loss && is_guard(&kind.name) && (limit.is_watched || remains(&kind.name)));
        if !is_kept && !is_told {
            let reason = format!(
                "no rule would tell a person of a value beyond the {} of {}",
                limit.side.name(),
                old.values[0].keys().join(".")
            );
            effects.push((kind(old, None, true), reason));
        }

        let drops_own = |new: &LimitPair| limit.has_own && !new.has_own && new.tag != limit.tag;
        if let Some(tag) = limit.tag.as_ref().filter(|_| new.and_then(|new| new.limit.as_ref()).is_some_and(drops_own))
        {
            effects.push((kind(old, None, true), format!("its own limit in tags.{tag} would be ignored")));
        }
    }

    for new in after.iter().filter(|new| new.limit.is_some()) {
        let Some(lapse) = &new.lapse else { continue };
        let is_old =
            before.iter().any(|old| old.is_same_limit(new) && old.cause() == new.cause() || stays_pending(old, new));
        let is_told = known.iter().chain(&effects).any(|(kind, _)| kind.is_loss || kind.cause == new.cause());
        if !is_old && !is_told {
            effects.push((kind(new, new.cause(), false), lapse.reason.clone()));
        }
    }

    // A twin counts once, even if both its lower and its upper limit are affected.
    effects.dedup_by(|(one, _), (other, _)| one == other);
    effects
}

fn describe(kind: &EffectKind, Affected { twins, ending_alarms, example: (twin, reason) }: &Affected) -> String {
    let plural = |count: u64| if count == 1 { "" } else { "s" };
    let effect = match (kind.is_loss, kind.is_series) {
        (true, _) if kind.is_limit => "lose the guard of a limit in template",
        (false, _) if kind.is_limit => "not be watched under a limit in template",
        (true, false) => "lose rule",
        (true, true) => "lose series",
        (false, false) => "not be watched by rule",
        (false, true) => "not be recorded by series",
    };
    let cause = kind.cause.map_or_default(|cause| format!("{}: ", cause.name()));
    let line = format!("{twins} twin{} would {effect} {} ({cause}{reason}), such as {twin}", plural(*twins), kind.name);
    match *ending_alarms {
        0 => line,
        alarms => format!("{line}; {alarms} open alarm{} would end", plural(alarms)),
    }
}
