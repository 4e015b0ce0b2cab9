//! Checks the coverage of each binding limit of a twin, as a backstop for missing or faulty rules.
//!
//! **Invariant:** the expected behaviour is derived from the template's limit, never from the rules that are being
//! checked.

use twin_core::alarm::Severity;
use twin_core::availability::AvailabilityState;
use twin_core::duration_text;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_core::value::Members;

use super::{CoveragePair, Lapse, LapseCause, Subject, type_name};
use crate::definitions::{Definitions, Excess, NoReading, Rule, Series, Side, Trigger, TwinLimit, draft};
use crate::fields::{TwinFields, dotted};
use crate::limits::{
    GUARD_DELAY_MS_MAX, MAX_AGE_MS, READING_AHEAD_MAX, SERIES_STEP_MS, SILENT_VALUE_DELAY_MS, UNHEARD_MS_MAX,
    UNLISTED_PENDING_MS,
};

/// The fields of a [`CoveragePair`] that are specific to one side of a binding limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitPair {
    /// Whether the pair is about the minimum or the maximum.
    pub side: Side,
    /// The rules that would notify a person of a reading just beyond the limit.
    pub guards: Vec<(DefinitionName, Severity)>,
    /// Whether the template defines a watch for the limit.
    pub is_watched: bool,
    /// The tag that may hold the twin's own limit.
    pub tag: Option<String>,
    /// Whether the twin has the tag that `tag` names.
    pub has_own: bool,
    /// Whether the current reading is beyond the limit.
    pub is_exceeded: bool,
    /// Weaknesses of the definitions that are not lapses.
    pub warnings: Vec<String>,
}

impl Rule {
    fn reads_value(&self, path: &Path) -> bool {
        let Trigger::Condition { when, .. } = &self.trigger else { return false };
        when.paths().any(|(kind, read)| kind == SectionKind::Reported && read == path)
    }

    const fn is_prompt(&self) -> bool {
        matches!(self.trigger, Trigger::Condition { for_ms, .. } if for_ms <= GUARD_DELAY_MS_MAX)
    }

    /// Returns true if a reading just beyond the limit could start the rule, and the rule's `for` is at most
    /// `GUARD_DELAY_MS_MAX`. Other reported values are treated as missing.
    fn could_guard(&self, limit: TwinLimit<'_>, side: Side, twin: TwinFields<'_>) -> bool {
        let path = &limit.property.path;
        let Trigger::Condition { when, until, .. } = &self.trigger else { return false };
        if !self.is_prompt() || !self.reads_value(path) {
            return false;
        }

        // A missing limit is reported as a separate lapse, whose alarm goes to the recipients of the rules that read
        // the value.
        let Some(bound) = limit.bound(side, twin) else { return true };
        let reading = side.widen(bound, limit.resolution());
        when.truth_with(twin, path, reading) != Some(false)
            && until.as_ref().is_none_or(|until| until.truth_with(twin, path, reading) != Some(true))
    }
}

impl Definitions {
    fn alarm_rules<'a>(&'a self, twin: TwinFields<'_>) -> Vec<&'a Rule> {
        self.rules.iter().filter(|rule| rule.has_alarm() && rule.selects(twin)).collect()
    }

    /// Finds a block-stored series whose current step shows when the limit's value was last reported. The series' step
    /// length must be short enough for the value's `maxAge`. Every report that carries the value advances the current
    /// step, even if the value is unchanged, so the value's age needs no separate row.
    pub(crate) fn confirming_series<'a>(&'a self, limit: TwinLimit<'_>, twin: TwinFields<'a>) -> Option<&'a Series> {
        let step_ms_max = SERIES_STEP_MS.max(limit.max_age_ms()? / 2);
        let kept =
            self.selected_series(twin).filter(|series| series.blocks.is_some() && series.path == limit.property.path);
        kept.filter(|series| series.step_ms <= step_ms_max).min_by_key(|series| series.step_ms)
    }

    fn warnings_about(&self, limit: TwinLimit<'_>, side: Side, twin: TwinFields<'_>, rules: &[&Rule]) -> Vec<String> {
        let name = &limit.property.name;
        let mut warnings = Vec::new();

        if !rules.iter().any(|rule| rule.could_guard(limit, side, twin)) {
            warnings
                .push(format!("no rule opens an alarm just beyond the {} of {name}: add `watch = true`", side.name()));
        }
        if let Some(other) = limit.loosened_by(side) {
            warnings.push(format!("template {other} comes first by name, and loosens the {} of {name}", side.name()));
        }
        if limit.max_age_ms().is_some() && self.confirming_series(limit, twin).is_none() {
            warnings.push(format!(
                "no series with `keep` and a short step records {name}, so any message of a device counts as a fresh value"
            ));
        }
        warnings
    }

    /// Returns warnings about the binding limits that a new twin would get, each with the name of the limit's template.
    pub fn limit_warnings(&self, id: &TwinId, site: &SiteId) -> Vec<(DefinitionName, String)> {
        let twin = draft(id, site, &self.initial_values(id, site, &Members::new()).tags);
        let twin = TwinFields::Live(&twin);
        let rules = self.alarm_rules(twin);

        let mut all = Vec::new();
        for limit in self.binding_limits(twin) {
            for side in Side::ALL.into_iter().filter(|side| limit.has(*side)) {
                let warnings = self.warnings_about(limit, side, twin, &rules);
                all.extend(warnings.into_iter().map(|warning| (limit.template().clone(), warning)));
            }
        }
        all
    }

    /// Returns true if any value that the rule reads is beyond a binding limit.
    pub(crate) fn is_still_outside(&self, rule: &Rule, twin: TwinFields<'_>) -> bool {
        let is_exceeded = |limit: &TwinLimit<'_>| Side::ALL.into_iter().any(|side| limit.excess(side, twin).is_some());
        self.binding_limits(twin).iter().any(|limit| rule.reads_value(&limit.property.path) && is_exceeded(limit))
    }
}

impl Subject<'_> {
    /// Returns a pair for each side of each binding limit that applies to the twin. If the twin has no binding limit,
    /// returns the result of `stray_pair` instead. `judged` holds the pairs of the twin's rules.
    pub(super) fn limit_pairs(&self, judged: &[CoveragePair]) -> Vec<CoveragePair> {
        if self.limits.is_empty() {
            return self.stray_pair().into_iter().collect();
        }

        let rules = self.definitions.alarm_rules(self.twin);
        let applies = |limit: &&TwinLimit<'_>| {
            limit.is_required() || self.measures(&limit.property.path) || self.was_recorded(&limit.property.path)
        };
        let sides = self.limits.iter().filter(applies).flat_map(|limit| Side::ALL.map(|side| (*limit, side)));
        sides
            .filter(|(limit, side)| limit.has(*side))
            .map(|(limit, side)| self.limit_pair(limit, side, &rules, judged))
            .collect()
    }

    fn limit_pair(&self, limit: TwinLimit<'_>, side: Side, rules: &[&Rule], judged: &[CoveragePair]) -> CoveragePair {
        let values = vec![limit.property.path.clone()];
        let is_watched = limit.watch().is_some();
        let readers: Vec<&Rule> =
            rules.iter().copied().filter(|rule| rule.reads_value(&values[0]) && self.tells_person(rule)).collect();
        let guards: Vec<&Rule> =
            readers.iter().copied().filter(|rule| rule.could_guard(limit, side, self.twin)).collect();

        // A minimum may be meant for display only. So a minimum with neither a guard nor a
        // watch is checked only for `outside`; all other lapses are reported on the maximum's pair.
        let lapse = if guards.is_empty() && side == Side::Min && !is_watched {
            self.outside_lapse(limit, side, &readers, &guards)
        } else {
            let lacking = if self.is_valid(&values[0]) { &[][..] } else { &values[..] };
            self.pending_lapse(lacking)
                .or_else(|| self.unrecorded_yet(limit))
                .or_else(|| self.device_lapse(false, &values))
                .or_else(|| self.unknown_lapse(lacking.first()))
                .or_else(|| self.reading_lapse(limit))
                .or_else(|| self.age_lapse(limit))
                .or_else(|| limit.tag_fault(side, self.twin).map(|reason| LapseCause::Unreadable.because(reason)))
                .or_else(|| guards.is_empty().then(|| unguarded(limit, side, judged)))
                .or_else(|| self.outside_lapse(limit, side, &readers, &guards))
        };

        let guards: Vec<_> = guards.iter().filter_map(|rule| Some((rule.name.clone(), rule.severity?))).collect();
        CoveragePair {
            name: limit.template().clone(),
            severity: guards.iter().map(|(_, severity)| *severity).max().or(Some(Severity::Major)),
            values,
            lapse,
            limit: Some(LimitPair {
                side,
                guards,
                is_watched,
                tag: limit.tag(side).map(str::to_owned),
                has_own: limit.own(side, self.twin).is_some(),
                is_exceeded: limit.excess(side, self.twin).is_some(),
                warnings: self.definitions.warnings_about(limit, side, self.twin, rules),
            }),
        }
    }

    /// Returns a pair with a lapse if the device is on the device list and reports a property that has a binding limit
    /// in some template, but the device's name matches no template. Returns `None` if an alarm rule with a `where`
    /// selects the twin.
    fn stray_pair(&self) -> Option<CoveragePair> {
        let mut reported = self.definitions.limited.iter().filter(|_| self.twin.applied("row").is_some());
        let (property, template) = reported.find_map(|property| {
            self.measures(&property.path).then(|| Some((property, property.binding_templates().next()?)))?
        })?;

        let has_own_rule = self.definitions.alarm_rules(self.twin).iter().any(|rule| rule.selector.is_some());
        if has_own_rule || self.definitions.has_own_template(self.id, self.twin) {
            return None;
        }

        let reason = format!("the device reports {}, but no template selects it: check its name", property.name);
        Some(unlimited_pair(template, &property.path, reason))
    }

    /// Returns a pair with a lapse for each marked property that has no binding limit any more. A preview has none,
    /// since it compares the limits themselves.
    pub(super) fn lost_pairs(&self) -> Vec<CoveragePair> {
        let is_audit = self.definitions.may_have_marks() && self.facts.clock().is_some();
        let mark = is_audit.then(|| self.facts.agenda()?.mark.as_deref()).flatten();
        let marked =
            mark.filter(|mark| !mark.is_outdated(self.definitions)).into_iter().flat_map(|mark| &mark.properties);

        let lost = marked.filter(|marked| self.limits.iter().all(|limit| limit.property.path != marked.path));
        let pair = lost.map(|marked| {
            let name = dotted(&marked.path);
            let reason =
                format!("{name} has lost its limit: restore it, or write the twin's tags with discard=coverage");
            unlimited_pair(&marked.template, &marked.path, reason)
        });
        pair.collect()
    }

    fn tells_person(&self, rule: &Rule) -> bool {
        (!rule.runs_in_store || self.facts.has_agent())
            && rule.severity.is_some_and(|severity| self.facts.route_fault(rule.name.as_str(), severity).is_none())
    }

    /// How long the twin may be `pending` before the lapse opens an alarm; `None` if it has no binding limit.
    pub(super) fn pending_delay_ms(&self) -> Option<u64> {
        let max_age_ms = self.limits.iter().map(|limit| limit.max_age_ms().unwrap_or(UNHEARD_MS_MAX)).min()?;
        let has_worked = self.facts.unheard_ms().is_some()
            || self.twin.is_successor()
            || self.facts.agenda().is_some_and(|agenda| agenda.is_marked(None));

        Some(if has_worked {
            max_age_ms
        } else if self.twin.applied("row").is_some() {
            UNHEARD_MS_MAX
        } else {
            UNLISTED_PENDING_MS
        })
    }

    /// Returns a `pending` lapse if the value was last reported before its series was created, so that its age is
    /// unknown.
    fn unrecorded_yet(&self, limit: TwinLimit<'_>) -> Option<Lapse> {
        self.facts.clock()?;
        let series = self.definitions.confirming_series(limit, self.twin)?;
        let is_new = limit.reading(self.twin).is_ok() && self.facts.agenda()?.step_of(series.number).is_none();

        let name = &limit.property.name;
        is_new
            .then(|| LapseCause::Pending.because(format!("the device has not reported {name} since its series began")))
    }

    pub(super) fn reading_lapse(&self, limit: TwinLimit<'_>) -> Option<Lapse> {
        let name = &limit.property.name;
        Some(match limit.reading(self.twin).err()? {
            NoReading::Implausible(value) => {
                LapseCause::Unknown.because(format!("{name} is unknown: {value} is not plausible"))
            }
            NoReading::Missing | NoReading::NotNumber => {
                let found = type_name(self.value(&limit.property.path));
                LapseCause::Unreadable.because(format!("properties.reported.{name} is {found}"))
            }
        })
    }

    /// The lapse of a value that has not been confirmed within its `maxAge`.
    fn age_lapse(&self, limit: TwinLimit<'_>) -> Option<Lapse> {
        let clock = self.facts.clock()?;
        let max_age_ms = limit.max_age_ms()?;
        let is_too_old = |age_ms: u64| age_ms.saturating_mul(clock.speedup) > max_age_ms;
        let is_heard = self.facts.availability().state == Some(AvailabilityState::Polled)
            || !self.facts.unheard_ms().is_none_or(is_too_old);

        let is_confirmed = self.definitions.confirming_series(limit, self.twin).map_or(is_heard, |series| {
            self.facts.agenda().and_then(|agenda| agenda.step_of(series.number)).is_some_and(|step| {
                let start_ms = step.start_s.saturating_mul(1000);
                let end_ms = start_ms.saturating_add_unsigned(series.step_ms.min(SERIES_STEP_MS));
                start_ms <= clock.now.plus(READING_AHEAD_MAX).get()
                    && !is_too_old(clock.now.get().saturating_sub(end_ms).max(0).cast_unsigned())
            })
        });
        let silence_ms = || {
            let (_, arrived_at) = self.facts.agenda()?.mark.as_ref()?.of(&limit.property.path)?.step?;
            let step_ms = self.definitions.confirming_series(limit, self.twin)?.step_ms.min(SERIES_STEP_MS);
            Some(self.facts.site_time()?.since(arrived_at.plus(step_ms)))
        };
        if is_confirmed && !silence_ms().is_some_and(is_too_old) {
            return None;
        }

        let hint = if is_heard {
            ", although the device is heard: check the value's name, and the device's clock"
        } else {
            ""
        };
        let reason = format!("{} is older than {}{hint}", limit.property.name, in_words(max_age_ms));
        let delay_ms = if limit.states_max_age() { max_age_ms } else { SILENT_VALUE_DELAY_MS };
        Some(LapseCause::Silent.because(reason).after(delay_ms))
    }

    /// Returns the `outside` lapse if the reading is beyond its limit, none of the rules in `readers` has an open
    /// alarm, and no guard is about to open an alarm.
    fn outside_lapse(&self, limit: TwinLimit<'_>, side: Side, readers: &[&Rule], guards: &[&Rule]) -> Option<Lapse> {
        let clock = self.facts.clock()?;
        let Excess { value, bound } = limit.excess(side, self.twin)?;

        // Count a running `for` timer only if the rule reads no other reported value. Another value, such as a door's
        // state, could restart the timer indefinitely.
        let is_bound_to_alarm = |rule: &&Rule| {
            rule.reads().all(|(kind, path)| kind != SectionKind::Reported || *path == limit.property.path)
                && self.facts.agenda().is_some_and(|agenda| agenda.is_about_to_alarm(&rule.name))
        };
        let has_alarm = |rule: &&Rule| self.facts.agenda().is_some_and(|agenda| agenda.has_open_alarm(&rule.name));
        if readers.iter().any(has_alarm) || guards.iter().any(is_bound_to_alarm) {
            return None;
        }

        let is_in_force = |rule: &&Rule| rule.is_in_force(Some(clock.now), self.facts.utc_offset_s());
        let reason =
            format!("{} is {value}, beyond its {} of {bound}, and no alarm is open", limit.property.name, side.name());
        let lapse = LapseCause::Outside.because(reason);
        Some(if guards.iter().any(is_in_force) { lapse } else { lapse.after(Lapse::NEVER) })
    }
}

/// The pair of a property that should have the limit of `template`, but has none.
fn unlimited_pair(template: &DefinitionName, path: &Path, reason: String) -> CoveragePair {
    let limit = LimitPair {
        side: Side::Max,
        guards: Vec::new(),
        is_watched: false,
        tag: None,
        has_own: false,
        is_exceeded: false,
        warnings: Vec::new(),
    };
    CoveragePair {
        name: template.clone(),
        severity: Some(Severity::Major),
        values: vec![path.clone()],
        lapse: Some(LapseCause::Unguarded.because(reason)),
        limit: Some(limit),
    }
}

/// The lapse of a limit without guards. If a rule's lapse explains the missing guard, that lapse is reused, so that one
/// fault opens one alarm.
fn unguarded(limit: TwinLimit<'_>, side: Side, judged: &[CoveragePair]) -> Lapse {
    let lapses =
        judged.iter().filter(|pair| pair.values.contains(&limit.property.path)).filter_map(|pair| pair.lapse.as_ref());
    let mut explaining = lapses
        .filter(|lapse| matches!(lapse.cause, LapseCause::Unserved | LapseCause::Untagged | LapseCause::Unrouted));

    explaining.next().cloned().unwrap_or_else(|| {
        let name = &limit.property.name;
        LapseCause::Unguarded
            .because(format!("no rule would tell a person if {name} were just beyond its {}", side.name()))
    })
}

fn in_words(ms: u64) -> String {
    if ms == MAX_AGE_MS { "two hours".to_owned() } else { format!("its maxAge of {}", duration_text::write(ms)) }
}
