//! The definition of a rule.

use std::collections::BTreeMap;

use twin_core::alarm::Severity;
use twin_core::aws;
use twin_core::ids::DefinitionName;
use twin_core::json::compact_len;
use twin_core::merge::ops_of_patch;
use twin_core::numbers::WallTime;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::rules::check_ops;
use twin_core::section::SectionKind;
use twin_core::value::Value;

use super::schedule::Schedule;
use super::{AlarmWords, StoredDefinition};
use crate::body::{Body, beyond};
use crate::evaluator::{RuleCondition, Threshold};
use crate::fields::{Condition, Selector, TwinFields};
use crate::limits::{DURATION_MS_MAX, RULE_PATCHES_BYTES_MAX, RULE_PROPERTIES_MAX, SILENCE_MS_MIN};

const MEMBERS: [&str; 12] = [
    "where",
    "when",
    "for",
    "until",
    "silentFor",
    "during",
    "desired",
    "otherwise",
    "alarm",
    "run",
    "required",
    "translations",
];
const SECTIONS: [SectionKind; 3] = [SectionKind::Tags, SectionKind::Desired, SectionKind::Reported];

/// A rule: a definition that sets `desired` and opens an alarm while a condition holds for a twin.
#[derive(Clone, Debug)]
pub struct Rule {
    /// The rule's name, which is also its alarm's.
    pub name: DefinitionName,
    /// The rule runs on the box that serves a twin, and never in the cluster.
    pub runs_in_store: bool,
    /// The revision of the last edit.
    pub revision: u64,
    pub(crate) selector: Selector,
    pub(crate) during: Option<Schedule>,
    pub(crate) trigger: Trigger,
    /// The source text of `when` and `until`. A rule generated from a watch has neither.
    pub(crate) when: Option<String>,
    pub(crate) until: Option<String>,
    pub(crate) properties: Vec<RuleProperty>,
    /// The severity of the rule's alarm; `None` if the rule has no alarm.
    pub severity: Option<Severity>,
    /// Overrides coverage. If `true`, every selected twin must have the values that `when` reads. If `false`, coverage
    /// ignores the rule.
    pub(crate) required: Option<bool>,
    pub(super) words: BTreeMap<&'static str, AlarmWords>,
}

/// The conditions that start and end a rule.
#[derive(Clone, Debug)]
pub(crate) enum Trigger {
    Condition { when: RuleCondition, until: Option<RuleCondition>, for_ms: u64 },
    Silence { for_ms: u64 },
}

/// A desired property that a rule writes. A null `value` removes the property.
#[derive(Clone, Debug)]
pub(crate) struct RuleProperty {
    pub(crate) path: Path,
    pub(crate) value: Value,
    pub(crate) otherwise: Option<Value>,
}

impl Rule {
    /// Returns true if the rule opens an alarm.
    pub const fn has_alarm(&self) -> bool {
        self.severity.is_some()
    }

    /// The threshold comparison that starts the rule, if the rule was generated from a watch.
    pub(crate) fn threshold(&self) -> Option<&Threshold> {
        let Trigger::Condition { when, .. } = &self.trigger else { return None };
        if let RuleCondition::Threshold(threshold) = when { Some(threshold) } else { None }
    }

    /// Returns true if the rule was generated from a template's watch.
    pub fn is_of_watch(&self) -> bool {
        self.threshold().is_some()
    }

    /// The text of `when`. For a rule generated from a watch, it contains the twin's own limit.
    pub(crate) fn when_text(&self, twin: TwinFields<'_>) -> Option<String> {
        self.when.clone().or_else(|| self.threshold()?.text(twin))
    }

    /// Returns true if the coverage audit checks the rule. It skips rules that have no alarm, rules whose `required` is
    /// `false`, and rules whose `when` reads only tags or desired values and so does not depend on the device.
    pub fn is_audited(&self) -> bool {
        let reads_device = match &self.trigger {
            Trigger::Condition { when, .. } => when.paths().any(|(kind, _)| kind == SectionKind::Reported),
            Trigger::Silence { .. } => true,
        };
        self.has_alarm() && self.required != Some(false) && reads_device
    }

    pub(super) fn parse(stored: &StoredDefinition) -> Result<Self, Refusal> {
        let body = Body::new(&stored.body, Path::root(), "a rule", &MEMBERS)?;
        let selector = Selector::parse(&body)?;
        let trigger = trigger(&body)?;
        let properties = properties(&body)?;

        let known = [&["severity"][..], &AlarmWords::MEMBERS].concat();
        let alarm = body.get("alarm").map(|alarm| Body::new(alarm, body.path("alarm"), "alarm", &known)).transpose()?;
        let severity = alarm.as_ref().map(severity).transpose()?;
        if properties.is_empty() && severity.is_none() {
            return Err(body.invalid("alarm", "a rule needs an action: `desired`, `alarm` or both"));
        }
        body.read("run", "cluster or store", |run| run.as_str().filter(|run| ["cluster", "store"].contains(run)))?;

        let name = stored.name.clone();
        let revision = stored.revision;
        let runs_in_store = stored.runs_in_store();
        let rule = Self {
            name,
            runs_in_store,
            revision,
            selector,
            during: Schedule::parse(&body)?,
            when: body.text("when")?.map(str::to_owned),
            until: body.text("until")?.map(str::to_owned),
            trigger,
            properties,
            severity,
            words: AlarmWords::of_rule(&body, alarm.as_ref())?,
            required: body.read("required", "true or false, and needs `alarm`", |value| match value {
                Value::Bool(is_required) => severity.and(Some(*is_required)),
                _ => None,
            })?,
        };

        if runs_in_store && matches!(rule.trigger, Trigger::Silence { .. }) {
            return Err(body.invalid(
                "run",
                "a rule with `silentFor` can run only in the cluster, not in the store (on a gateway)",
            ));
        }
        if runs_in_store && rule.reads().any(|(kind, _)| kind == SectionKind::Tags) {
            return Err(body.invalid(
                "run",
                "a rule that runs in the store can use tags only in `where`, because gateways cannot read tags",
            ));
        }

        Ok(rule)
    }

    /// Returns true if the rule's `where` selects the twin. For a rule generated from a watch, the watch must also
    /// apply to the twin.
    pub fn selects(&self, twin: TwinFields<'_>) -> bool {
        let is_watched = |threshold: &Threshold| matches!(twin, TwinFields::Site(_)) || threshold.limit(twin).is_some();
        self.selector.selects(twin) && self.threshold().is_none_or(is_watched)
    }

    /// Evaluates the starting condition, ignoring `for`. Returns `None` if the result is unknown. `silent_ms` returns
    /// the time since the device was last heard from.
    pub fn holds(&self, twin: TwinFields<'_>, silent_ms: impl FnOnce() -> u64) -> Option<bool> {
        match &self.trigger {
            Trigger::Condition { until: Some(until), .. } if until.holds(twin) => Some(false),
            Trigger::Condition { when, .. } => when.truth(twin),
            Trigger::Silence { for_ms } => Some(silent_ms() >= *for_ms),
        }
    }

    /// Returns true if the rule may start at time `at`, in a zone with UTC offset `offset_s`. `at` is `None` if the
    /// clock is untrusted, and `offset_s` is `None` if the site has no zone.
    ///
    /// **Invariant:** a rule with an alarm may always start if the local time is unknown.
    pub(crate) fn is_in_force(&self, at: Option<WallTime>, offset_s: Option<i32>) -> bool {
        let Some(during) = &self.during else { return true };
        let has_alarm = self.severity.is_some();
        match at.filter(|_| offset_s.is_some() || !has_alarm) {
            Some(at) => during.contains(at.get().div_euclid(1000) + i64::from(offset_s.unwrap_or(0))),
            None => has_alarm,
        }
    }

    /// Returns true if the end of a `during` period ends the rule, as it ends an offer. An alarm must outlast the
    /// period, and `until` states another end.
    pub(crate) const fn ends_with_period(&self) -> bool {
        self.during.is_some() && self.severity.is_none() && self.until.is_none()
    }

    /// Returns true if the report carries a value that the rule reads.
    pub(crate) fn reads_any(&self, report: &twin_core::report::PackedReport) -> bool {
        let mut read = self.reads().filter(|(kind, _)| *kind == SectionKind::Reported);
        read.any(|(_, path)| report.paths().any(|written| written.covers(path)))
    }

    /// The desired properties that the rule writes.
    pub fn writes(&self) -> impl Iterator<Item = &Path> {
        self.properties.iter().map(|property| &property.path)
    }

    /// The property that the rule writes at a path.
    pub(crate) fn property(&self, path: &Path) -> Option<&RuleProperty> {
        self.properties.iter().find(|property| property.path == *path)
    }

    /// The properties that `when` and `until` read.
    pub(crate) fn reads(&self) -> impl Iterator<Item = (SectionKind, &Path)> {
        let conditions = match &self.trigger {
            Trigger::Condition { when, until, .. } => [Some(when), until.as_ref()],
            Trigger::Silence { .. } => [None, None],
        };
        conditions.into_iter().flatten().flat_map(RuleCondition::paths)
    }
}

fn trigger(body: &Body<'_>) -> Result<Trigger, Refusal> {
    if let Some(for_ms) = body.duration_ms("silentFor", SILENCE_MS_MIN..=DURATION_MS_MAX)? {
        return match ["when", "for", "until"].into_iter().find(|member| body.get(member).is_some()) {
            Some(member) => Err(body.invalid(member, format!("{member} cannot be combined with silentFor"))),
            None => Ok(Trigger::Silence { for_ms }),
        };
    }
    let condition =
        |member| Condition::parse(body, member, &SECTIONS).map(|own| own.map(Box::new).map(RuleCondition::Query));
    Ok(Trigger::Condition {
        when: condition("when")?
            .ok_or_else(|| body.invalid("when", "a rule needs a trigger: `when` or `silentFor`"))?,
        until: condition("until")?,
        for_ms: body.duration_ms("for", 0..=DURATION_MS_MAX)?.unwrap_or(0),
    })
}

fn severity(alarm: &Body<'_>) -> Result<Severity, Refusal> {
    let severity = alarm.read("severity", "warning, major or critical", |value| {
        Severity::ALL.into_iter().find(|severity| *severity > Severity::Info && Some(severity.name()) == value.as_str())
    })?;
    Ok(severity.unwrap_or_default())
}

fn properties(body: &Body<'_>) -> Result<Vec<RuleProperty>, Refusal> {
    let desired = leaves(body, "desired")?;
    let otherwise = leaves(body, "otherwise")?;

    if let Some((path, _)) = otherwise.iter().find(|(path, _)| desired.iter().all(|(own, _)| own != path)) {
        return Err(body.invalid(
            "otherwise",
            format!("`otherwise` sets {path}, but may only set properties that the rule's `desired` sets"),
        ));
    }
    if desired.len() > RULE_PROPERTIES_MAX {
        return Err(beyond(
            "/desired",
            RULE_PROPERTIES_MAX,
            format!("a rule can set at most {RULE_PROPERTIES_MAX} properties"),
        ));
    }

    let bytes: usize =
        desired.iter().chain(&otherwise).map(|(path, value)| path.to_string().len() + compact_len(value)).sum();
    if bytes > RULE_PATCHES_BYTES_MAX {
        let message = format!(
            "the rule's `desired` and `otherwise` have {bytes} bytes in total; the limit is {RULE_PATCHES_BYTES_MAX}"
        );
        return Err(beyond("/desired", RULE_PATCHES_BYTES_MAX, message));
    }

    let property = |(path, value): (Path, Value)| {
        let otherwise = otherwise.iter().find(|(own, _)| *own == path).map(|(_, value)| value.clone());
        RuleProperty { path, value, otherwise }
    };
    Ok(desired.into_iter().map(property).collect())
}

/// Splits a merge patch into the properties that it sets or removes.
fn leaves(body: &Body<'_>, member: &str) -> Result<Vec<(Path, Value)>, Refusal> {
    let Some(patch) = body.read(member, "a JSON object", |patch| patch.as_object().map(|_| patch))? else {
        return Ok(Vec::new());
    };
    if aws::sets_job(patch) {
        return Err(body.invalid(member, aws::refuse_job().to_string()));
    }
    let ops = ops_of_patch(patch.clone());
    check_ops(&ops, SectionKind::Desired).map_err(|violation| body.invalid(member, violation.to_string()))?;
    let leaf = |op| match op {
        Op::Set { value: Value::Object(_), .. } | Op::Replace { .. } => None,
        Op::Set { path, value } => Some((path, value)),
        Op::Remove { path } => Some((path, Value::Null)),
    };
    Ok(ops.into_iter().filter_map(leaf).collect())
}
