//! Decides whether a twin is watched: whether each alarm rule that should apply to the twin would open its alarm, and
//! notify a person.
//!
//! **Invariant:** a pair (a twin with one of its rules or binding limits) is watched only if there is evidence for
//! every step from the device to the notified person. An absent value alone is not a lapse, so a rule about batteries
//! does not apply to devices without a battery.

mod limits;

use std::cell::RefCell;

use serde::{Deserialize, Serialize};
use twin_core::alarm::Severity;
use twin_core::availability::{DeviceAvailability, UnknownValue};
use twin_core::ids::{DefinitionName, TwinId};
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_core::view::{Scalar, SectionWalk};

pub use self::limits::LimitPair;
use crate::agenda::Agenda;
use crate::definitions::{Definitions, Rule, Trigger, TwinLimit};
use crate::evaluator::RuleCondition;
use crate::fields::{TwinFields, dotted, section_name};
use crate::limits::{TWIN_SERIES_MAX, UNHEARD_MS_MAX};
use crate::time::SiteTime;
use crate::turn::is_mapped;

/// The reasons why a coverage pair may be unwatched, in the order in which they are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LapseCause {
    /// The device has never been heard from, or has never reported a required value.
    Pending,
    /// The device, its bus or its gateway is offline.
    Offline,
    /// No gateway serves the device. For a store rule: no agent serves it.
    Unserved,
    /// The device declares no availability and has been silent for too long, or a value with a binding limit is too
    /// old.
    Silent,
    /// The value is faulty or expired, or it is required but was removed.
    Unknown,
    /// The value exists, but the rule's `when` evaluates to unknown, or `until` holds together with `when`, so that the
    /// rule cannot start.
    Unreadable,
    /// The rule would select the twin if the twin had its template's tags, and no other rule checks the value.
    Untagged,
    /// The alarm would reach nobody.
    Unrouted,
    /// No rule would notify a person of a reading just beyond a binding limit, or the twin has lost that limit.
    Unguarded,
    /// The value is beyond a binding limit, and no rule reports that.
    Outside,
    /// A series selects the twin, but cannot record the value.
    Unrecorded,
}

impl LapseCause {
    /// All causes, in their order.
    pub const ALL: [Self; 11] = [
        Self::Pending,
        Self::Offline,
        Self::Unserved,
        Self::Silent,
        Self::Unknown,
        Self::Unreadable,
        Self::Untagged,
        Self::Unrouted,
        Self::Unguarded,
        Self::Outside,
        Self::Unrecorded,
    ];

    /// The name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Offline => "offline",
            Self::Unserved => "unserved",
            Self::Silent => "silent",
            Self::Unknown => "unknown",
            Self::Unreadable => "unreadable",
            Self::Untagged => "untagged",
            Self::Unrouted => "unrouted",
            Self::Unguarded => "unguarded",
            Self::Outside => "outside",
            Self::Unrecorded => "unrecorded",
        }
    }

    fn because(self, reason: impl Into<String>) -> Lapse {
        Lapse { cause: self, reason: reason.into(), delay_ms: None }
    }
}

/// The reason why a pair is not watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lapse {
    /// The first coverage check that failed.
    pub cause: LapseCause,
    /// A human-readable explanation.
    pub reason: String,
    /// The delay before the lapse opens an alarm, if it differs from the default delay for its cause.
    pub delay_ms: Option<u64>,
}

impl Lapse {
    /// The `delay_ms` of a lapse that is only displayed and never opens an alarm.
    pub const NEVER: u64 = u64::MAX;

    fn after(self, delay_ms: u64) -> Self {
        Self { delay_ms: Some(delay_ms), ..self }
    }
}

/// An alarm rule, a series or one side of a binding limit that applies to a twin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoveragePair {
    /// The name of the rule or series, or of the limit's template.
    pub name: DefinitionName,
    /// The alarm's severity; `None` for a series.
    pub severity: Option<Severity>,
    /// The reported values that the pair reads, among those that the twin has or should have. For a rule about silence,
    /// the root path.
    pub values: Vec<Path>,
    /// The reason why the pair is not watched; `None` if it is watched.
    pub lapse: Option<Lapse>,
    /// The limit's details, if this is the pair of a binding limit.
    pub limit: Option<LimitPair>,
}

impl CoveragePair {
    /// The cause of the pair's lapse; `None` if the pair is watched.
    pub fn cause(&self) -> Option<LapseCause> {
        self.lapse.as_ref().map(|lapse| lapse.cause)
    }

    /// Returns true if the pair is for a rule, rather than for a series or a binding limit.
    pub const fn is_of_rule(&self) -> bool {
        self.severity.is_some() && self.limit.is_none()
    }

    /// Returns true if both pairs are for the same side (minimum or maximum) of the same property's limit.
    pub fn is_same_limit(&self, other: &Self) -> bool {
        let side = |pair: &Self| pair.limit.as_ref().map(|limit| limit.side);
        side(self).is_some() && side(self) == side(other) && self.values == other.values
    }

    /// The API name of the pair's kind: binding limit, rule or series.
    pub const fn kind(&self) -> &'static str {
        match (&self.limit, self.severity) {
            (Some(_), _) => "limit",
            (None, Some(_)) => "rule",
            (None, None) => "series",
        }
    }
}

/// The state of the link over which a device's reports arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceLink {
    /// The device is connected, or needs no persistent connection.
    Served,
    /// The device's gateway or its own connection is down.
    Offline,
    /// No gateway has attached the device, so its readings can arrive only through a template's `messages`.
    Detached,
    /// The device's gateway was removed, or no longer serves it.
    Abandoned,
    /// The device's credentials are disabled.
    Disabled,
}

/// The clock against which a coverage audit checks a twin.
#[derive(Clone, Copy, Debug)]
pub struct AuditClock {
    /// The node's wall clock.
    pub now: WallTime,
    /// The factor by which a simulation shortens `maxAge`.
    pub speedup: u64,
}

/// The facts about a twin that are not in its fields. Each fact is fetched only when needed.
pub trait CoverageFacts {
    /// The availability that was declared for the device.
    fn availability(&self) -> &DeviceAvailability;
    /// The milliseconds since the device was last heard from; `None` if it never was.
    fn unheard_ms(&self) -> Option<u64>;
    /// The state of the device's link.
    fn link(&self) -> DeviceLink;
    /// Returns true if the device's gateway is an agent, and can therefore run store rules.
    fn has_agent(&self) -> bool;
    /// The twin's agenda, or `None` if it is unreadable.
    fn agenda(&self) -> Option<&Agenda>;

    /// The audit's clock. `None` in a preview, which checks neither the age of values nor whether they are within their
    /// limits.
    fn clock(&self) -> Option<AuditClock>;

    /// The time on the site's clock, if it can be read.
    fn site_time(&self) -> Option<SiteTime> {
        None
    }

    /// The current offset of the site's time zone from UTC, or `None` if the site has no time zone.
    fn utc_offset_s(&self) -> Option<i32>;
    /// The reason why this alarm of the twin would reach nobody; `None` if there is no routing fault.
    fn route_fault(&self, alarm: &str, severity: Severity) -> Option<&'static str>;
}

/// Checks the coverage of each alarm rule, binding limit and series that applies to a twin.
pub fn coverage(
    definitions: &Definitions,
    id: &TwinId,
    twin: TwinFields<'_>,
    facts: &dyn CoverageFacts,
) -> Vec<CoveragePair> {
    if id.is_move_placeholder() {
        return Vec::new();
    }
    let reported = match twin {
        TwinFields::Stored(_, rows) => rows.walk(SectionKind::Reported).ok().map(RefCell::new),
        _ => None,
    };
    let subject = Subject { definitions, id, twin, reported, facts, limits: definitions.binding_limits(twin) };
    let rules = definitions.rules.iter().filter(|rule| rule.is_audited());
    let selects = |rule: &&Rule| !(rule.is_of_watch() && subject.limits.is_empty()) && rule.selects(twin);
    let (selecting, others): (Vec<&Rule>, Vec<&Rule>) = rules.partition(selects);
    let mut pairs: Vec<_> = selecting.into_iter().filter_map(|rule| subject.rule_pair(rule)).collect();
    pairs.extend(subject.untagged_pairs(others, &pairs));
    pairs.extend(subject.limit_pairs(&pairs));
    pairs.extend(subject.lost_pairs());
    // A device whose row was removed from its table is watched only while its readings arrive.
    if pairs.iter().filter_map(CoveragePair::cause).any(|cause| cause <= LapseCause::Unknown) && twin.is_retired() {
        return Vec::new();
    }
    pairs.extend(subject.series_pairs());

    let pending = pairs.iter_mut().filter_map(|pair| pair.lapse.as_mut());
    for lapse in pending.filter(|lapse| lapse.cause == LapseCause::Pending) {
        lapse.delay_ms = Some(subject.pending_delay_ms().unwrap_or(UNHEARD_MS_MAX));
    }
    pairs
}

struct Subject<'a> {
    definitions: &'a Definitions,
    id: &'a TwinId,
    twin: TwinFields<'a>,
    /// A cursor over a stored twin's reported values. Looking them up takes most of an audit's time.
    reported: Option<RefCell<SectionWalk<'a>>>,
    facts: &'a dyn CoverageFacts,
    limits: Vec<TwinLimit<'a>>,
}

impl Subject<'_> {
    fn value(&self, path: &Path) -> Option<Scalar<'_>> {
        match &self.reported {
            Some(reported) => reported.borrow_mut().scalar(path).ok().flatten(),
            None => self.twin.section(SectionKind::Reported, path),
        }
    }

    fn unknown(&self, path: &Path) -> Option<&UnknownValue> {
        self.facts.availability().unknown.iter().find(|value| value.path.covers(path))
    }

    fn measures(&self, path: &Path) -> bool {
        self.value(path).is_some() || self.unknown(path).is_some()
    }

    fn is_valid(&self, path: &Path) -> bool {
        self.unknown(path).is_none() && self.value(path).is_some()
    }

    fn was_recorded(&self, path: &Path) -> bool {
        let mut series = self.definitions.series.iter();
        let has_step = |number| self.facts.agenda().is_none_or(|agenda| agenda.step_of(number).is_some());
        series.any(|series| {
            series.path == *path
                && series.selects(self.twin)
                && self.facts.unheard_ms().is_some()
                && has_step(series.number)
        })
    }

    fn is_required(&self, rule: &Rule, path: &Path) -> bool {
        let mut series = self.definitions.series.iter().filter(|series| series.path == *path);
        rule.required == Some(true)
            || series.any(|series| series.is_meant_for(self.twin))
            || self.definitions.maps_property(self.id, self.twin, path)
            || self.was_recorded(path)
    }

    /// Checks the coverage of one rule. Returns `None` if the rule does not apply to the twin.
    fn rule_pair(&self, rule: &Rule) -> Option<CoveragePair> {
        let mut lacking = Vec::new();
        let values = values_of(rule, |path| {
            let is_valid = self.is_valid(path);
            let is_lacking = !is_valid && (self.unknown(path).is_some() || self.is_required(rule, path));
            lacking.extend(is_lacking.then(|| path.clone()));
            is_valid || is_lacking
        });
        if values.is_empty() {
            return None;
        }
        let lapse = self
            .pending_lapse(&lacking)
            .or_else(|| self.device_lapse(rule.runs_in_store, &values))
            .or_else(|| self.unknown_lapse(lacking.first()))
            .or_else(|| self.condition_lapse(rule, &values))
            .or_else(|| self.route_lapse(rule));
        Some(CoveragePair { name: rule.name.clone(), severity: rule.severity, values, lapse, limit: None })
    }

    /// Returns the `pending` lapse, if any. `lacking` lists the values that the twin should have but does not.
    fn pending_lapse(&self, lacking: &[Path]) -> Option<Lapse> {
        if self.facts.unheard_ms().is_none() {
            return Some(LapseCause::Pending.because("the device has never been heard"));
        }

        let path = lacking.iter().find(|path| self.unknown(path).is_none() && !self.was_recorded(path))?;
        Some(LapseCause::Pending.because(format!("the device has not reported {}", dotted(path))))
    }

    fn device_lapse(&self, runs_in_store: bool, values: &[Path]) -> Option<Lapse> {
        let declared = self.facts.availability();
        let map = || self.definitions.templates[self.definitions.messages_of(self.id, self.twin)?].messages.as_ref();
        let is_fed = || map().is_some();
        let is_unmapped = |path: &Path| !path.is_root() && map().is_some_and(|map| !is_mapped(&map.values, path));

        Some(match self.facts.link() {
            DeviceLink::Disabled => LapseCause::Unserved.because("the device is disabled"),
            _ if declared.is_offline() => {
                LapseCause::Offline.because(format!("the device is offline: {}", declared.reason))
            }
            DeviceLink::Detached if !is_fed() => {
                LapseCause::Unserved.because("no gateway serves the device, and no template reads its messages")
            }
            DeviceLink::Detached if values.iter().any(is_unmapped) => {
                LapseCause::Unserved.because("the template's `messages` lacks a property that the rule reads")
            }
            DeviceLink::Abandoned => LapseCause::Unserved.because("no gateway serves the device"),
            DeviceLink::Offline => LapseCause::Offline.because("the device or its gateway is disconnected"),
            _ if runs_in_store && !self.facts.has_agent() => {
                LapseCause::Unserved.because("the rule runs in the store, and no agent serves the device")
            }
            // If the device disconnected deliberately, the template's `expect` decides whether it is silent.
            _ if declared.state.is_none() && self.is_silent() && !(declared.has_left() && is_fed()) => {
                LapseCause::Silent.because("the device declares no availability, and has not been heard for too long")
            }
            _ => return None,
        })
    }

    fn is_silent(&self) -> bool {
        let limits = self.definitions.rules.iter().filter_map(|rule| match rule.trigger {
            Trigger::Silence { for_ms } if rule.has_alarm() && rule.selects(self.twin) => Some(for_ms),
            _ => None,
        });
        let max_ages = self.limits.iter().filter_map(|limit| limit.max_age_ms());
        self.facts.unheard_ms() > Some(limits.min().unwrap_or_else(|| max_ages.fold(UNHEARD_MS_MAX, u64::max)))
    }

    fn unknown_lapse(&self, lacking: Option<&Path>) -> Option<Lapse> {
        let why = self.unknown(lacking?).map_or("the value was removed", |value| &value.reason);
        Some(LapseCause::Unknown.because(format!("{} is unknown: {why}", dotted(lacking?))))
    }

    fn condition_lapse(&self, rule: &Rule, values: &[Path]) -> Option<Lapse> {
        let Trigger::Condition { when, until, .. } = &rule.trigger else { return None };
        if let Some(threshold) = rule.threshold() {
            let limit = threshold.limit(self.twin)?;
            let tag_fault = || limit.tag_fault(threshold.side, self.twin);
            return self.reading_lapse(limit).or_else(|| Some(LapseCause::Unreadable.because(tag_fault()?)));
        }

        // An `until` that reads a different value, such as a defrost flag, suppresses the rule on purpose, and so is
        // not a lapse.
        let is_reversed = |until: &RuleCondition| {
            let mut read = until.paths().filter(|(kind, _)| *kind == SectionKind::Reported).peekable();
            read.peek().is_some() && read.all(|(_, path)| values.contains(path)) && until.holds(self.twin)
        };
        let reason = match when.truth(self.twin) {
            None => self.why_unreadable(when),
            Some(true) if until.as_ref().is_some_and(is_reversed) => {
                "`when` holds, but so does `until`, so the rule cannot start".to_owned()
            }
            Some(_) => return None,
        };
        Some(LapseCause::Unreadable.because(reason))
    }

    /// Explains why a condition evaluates to unknown: names the first missing operand, or else lists the types of all
    /// operands.
    fn why_unreadable(&self, when: &RuleCondition) -> String {
        let describe = |(kind, path): (SectionKind, &Path)| {
            format!("{}.{} is {}", section_name(kind), dotted(path), type_name(self.twin.section(kind, path)))
        };
        match when.paths().find(|(kind, path)| self.twin.section(*kind, path).is_none()) {
            Some(missing) => describe(missing),
            None => when.paths().map(describe).collect::<Vec<_>>().join(", "),
        }
    }

    fn route_lapse(&self, rule: &Rule) -> Option<Lapse> {
        let severity = rule.severity.filter(|severity| *severity > Severity::Warning)?;
        Some(LapseCause::Unrouted.because(self.facts.route_fault(rule.name.as_str(), severity)?))
    }

    /// Returns the `untagged` pairs: the rules in `others` that would check a value if the twin had its template's
    /// tags. Skips values that are already covered by a pair in `judged`.
    fn untagged_pairs(&self, others: Vec<&Rule>, judged: &[CoveragePair]) -> Vec<CoveragePair> {
        let mut retagged = None;
        let pair = |rule: &Rule| {
            let mut values = values_of(rule, |path| self.measures(path) || self.is_required(rule, path));
            values.retain(|path| !judged.iter().any(|pair| pair.values.contains(path)));
            if values.is_empty() {
                return None;
            }

            let twin =
                retagged.get_or_insert_with(|| self.definitions.with_template_tags(self.id, self.twin)).as_ref()?;
            rule.selects(TwinFields::Live(twin)).then(|| {
                let lapse =
                    LapseCause::Untagged.because("the twin lacks the tags that its template gives to new twins");
                CoveragePair {
                    name: rule.name.clone(),
                    severity: rule.severity,
                    values,
                    lapse: Some(lapse),
                    limit: None,
                }
            })
        };
        // A rule generated from a watch depends on tags only if the `where` of a template reads them.
        let reads_tags = |rule: &&Rule| rule.threshold().is_none_or(|threshold| threshold.property.reads_tags());
        others.into_iter().filter(reads_tags).filter_map(pair).collect()
    }

    fn series_pairs(&self) -> Vec<CoveragePair> {
        let selected = self.definitions.series.iter().filter(|series| series.selects(self.twin));
        let pairs = selected.enumerate().filter(|(_, series)| self.measures(&series.path)).map(|(at, series)| {
            let reason = match self.value(&series.path) {
                _ if at >= TWIN_SERIES_MAX => {
                    Some(format!("a twin keeps only the first {TWIN_SERIES_MAX} series by name"))
                }
                value @ Some(Scalar::Text(_) | Scalar::Other) => {
                    Some(format!("{} is {}", dotted(&series.path), type_name(value)))
                }
                _ => None,
            };
            let lapse = reason.map(|reason| LapseCause::Unrecorded.because(reason));
            CoveragePair {
                name: series.name.clone(),
                severity: None,
                values: vec![series.path.clone()],
                lapse,
                limit: None,
            }
        });
        pairs.collect()
    }
}

/// Returns the reported paths in a rule's `when` that satisfy the predicate `counts`. For a rule about silence, returns
/// the root path.
fn values_of(rule: &Rule, mut counts: impl FnMut(&Path) -> bool) -> Vec<Path> {
    let Trigger::Condition { when, .. } = &rule.trigger else { return vec![Path::root()] };
    when.paths()
        .filter(|(kind, path)| *kind == SectionKind::Reported && counts(path))
        .map(|(_, path)| path.clone())
        .collect()
}

const fn type_name(value: Option<Scalar<'_>>) -> &'static str {
    match value {
        None => "missing",
        Some(Scalar::Integer(_) | Scalar::Float(_)) => "a number",
        Some(Scalar::Bool(_)) => "a boolean",
        Some(Scalar::Text(_) | Scalar::Time(_)) => "text",
        Some(Scalar::Other) => "an object or an array",
    }
}
