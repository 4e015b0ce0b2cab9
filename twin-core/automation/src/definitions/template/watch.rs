//! A property's `watch`, and the ordinary rules that are generated ("lowered") from it.
//!
//! **Invariant:** generated rules are never stored. Each compilation derives them again from the templates.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use twin_core::alarm::Severity;
use twin_core::ids::DefinitionName;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};
use twin_words::Language;

use super::limits::{LimitedProperty, Side, StatedLimits};
use super::own_limits::{number, range};
use super::{Definitions, Template};
use crate::body::{Body, beyond, invalid};
use crate::definitions::{AlarmWords, DefinitionKind, Rule, Schedule, StoredDefinition, Trigger};
use crate::evaluator::{RuleCondition, Threshold};
use crate::limits::{GUARD_DELAY_MS_MAX, RULES_MAX, WATCH_DELAY_MS};

const MEMBERS: [&str; 7] = ["for", "severity", "critical", "valid", "during", "instruction", "actions"];

/// The settings of the alarms that open when a property is beyond its limits.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    for_ms: u64,
    severity: Severity,
    /// A critical alarm opens immediately if a reading is beyond a limit by more than this margin.
    pub(super) critical: Option<f64>,
    pub(super) valid: Option<RangeInclusive<f64>>,
    during: Option<Schedule>,
    words: AlarmWords,
}

impl Watch {
    /// Parses the member `watch` of a property's description. `fixed` holds the description's `min` and `max`. Returns
    /// `None` if `watch` is absent or `false`.
    pub(super) fn parse(description: &Body<'_>, fixed: [Option<f64>; 2]) -> Result<Option<Self>, Refusal> {
        let empty = Value::empty_object();
        let table = description.read("watch", "true, false or a table", |value| match value {
            Value::Bool(is_on) => Some(is_on.then_some(&empty)),
            table => table.as_object().map(|_| Some(table)),
        })?;
        let Some(table) = table.flatten() else { return Ok(None) };
        let body = Body::new(table, description.path("watch"), "a watch", &MEMBERS)?;

        if ["min", "max", "minTag", "maxTag"].into_iter().all(|member| description.get(member).is_none()) {
            return Err(description.invalid("watch", "a watch needs `min` or `max` beside it"));
        }

        let severity = body.read("severity", "major or critical", |value| {
            [Severity::Major, Severity::Critical].into_iter().find(|one| Some(one.name()) == value.as_str())
        })?;
        let critical = body.read("critical", "a positive margin beyond the limit, such as 4", |value| {
            number(value.into()).filter(|margin| *margin > 0.0)
        })?;
        // Also accept the text `LOW..HIGH`, which is the syntax of `valid` in a message map.
        let valid = body.read("valid", "the lowest and the highest plausible value, such as [-40, 60]", |value| {
            let Some((low, high)) = value.as_str().and_then(|text| text.split_once("..")) else { return range(value) };
            Some(low.trim().parse().ok()?..=high.trim().parse().ok()?).filter(|range| !range.is_empty())
        })?;

        let can_alarm = |valid: &RangeInclusive<f64>| {
            let outermost = |side: Side| Some(side.widen(fixed[side as usize]?, critical.unwrap_or(0.0)));
            Side::ALL.into_iter().filter_map(outermost).all(|limit| *valid.start() < limit && limit < *valid.end())
        };
        if !valid.as_ref().is_none_or(can_alarm) {
            return Err(body.invalid("valid", "valid must reach beyond the limits, or no alarm could open"));
        }

        Ok(Some(Self {
            for_ms: body.duration_ms("for", 0..=GUARD_DELAY_MS_MAX)?.unwrap_or(WATCH_DELAY_MS),
            severity: severity.unwrap_or(Severity::Major),
            critical,
            valid,
            during: Schedule::parse(&body)?,
            words: AlarmWords::parse(&body)?,
        }))
    }
}

/// One of the four rules that a watch can generate.
#[derive(Clone, Copy)]
struct Level {
    name: &'static str,
    side: Side,
    is_far: bool,
}

const LEVELS: [Level; 4] = [
    Level { name: "high", side: Side::Max, is_far: false },
    Level { name: "low", side: Side::Min, is_far: false },
    Level { name: "very-high", side: Side::Max, is_far: true },
    Level { name: "very-low", side: Side::Min, is_far: true },
];

/// The other alarm of a watch's side.
pub(crate) struct LinkedAlarm {
    pub(crate) name: String,
    /// Whether the other alarm is the one at the `critical` margin.
    pub(crate) is_far: bool,
}

impl LinkedAlarm {
    /// The alarm that is linked to a rule's alarm; `None` unless the name is that of a watch's alarm.
    pub(crate) fn of(name: &str) -> Option<Self> {
        let (watch, level) = name.rsplit_once('.').filter(|(watch, _)| watch.contains('.'))?;
        let own = LEVELS.into_iter().find(|own| own.name == level)?;
        let other = LEVELS.into_iter().find(|other| other.side == own.side && other.is_far != own.is_far)?;
        Some(Self { name: format!("{watch}.{}", other.name), is_far: other.is_far })
    }
}

/// A watch, together with the template and property that declare it.
struct Source<'a> {
    template: &'a Template,
    property: &'a Arc<LimitedProperty>,
    stated: &'a StatedLimits,
    watch: &'a Watch,
}

impl Source<'_> {
    fn refusal(&self, message: impl Into<String>) -> Refusal {
        invalid(format!("/properties/{}/watch", self.property.name), message)
    }

    /// The levels that need a rule. Considers all templates, since another template may give a twin a limit that this
    /// template lacks.
    fn levels(&self) -> impl Iterator<Item = Level> {
        LEVELS.into_iter().filter(|level| {
            (!level.is_far || self.watch.critical.is_some())
                && self.property.declarations.iter().any(|declaration| declaration.stated.has(level.side))
        })
    }

    fn rule(&self, level: Level) -> Result<Rule, Refusal> {
        let name = format!("{}.{}.{}", self.template.name, self.property.name, level.name);
        let name = DefinitionName::new(&name)
            .map_err(|error| self.refusal(format!("the watch would have the alarm {name:?}: {error}")))?;

        let threshold = |margin, is_within| {
            let property = self.property.clone();
            let template = property.position(&self.template.name);
            RuleCondition::Threshold(Threshold { property, template, side: level.side, margin, is_within })
        };
        let (trigger, severity) = if let Some(margin) = self.watch.critical.filter(|_| level.is_far) {
            let until = Some(threshold(0.0, true));
            (Trigger::Condition { when: threshold(margin, false), until, for_ms: 0 }, Severity::Critical)
        } else {
            let for_ms = self.watch.for_ms;
            (Trigger::Condition { when: threshold(0.0, false), until: None, for_ms }, self.watch.severity)
        };

        let mut words: BTreeMap<_, _> = Language::all().map(|one| (one.code(), self.words(level, one))).collect();
        words.insert("", self.words(level, Language::default()));

        Ok(Rule {
            name,
            runs_in_store: false,
            revision: self.property.declarations.iter().map(|declaration| declaration.revision).max().unwrap_or(0),
            selector: self.template.selector.clone(),
            during: self.watch.during.clone(),
            trigger,
            when: None,
            until: None,
            properties: Vec::new(),
            severity: Some(severity),
            required: Some(true),
            words,
        })
    }

    /// The alarm's texts in `language`: the template's translation, falling back to its untranslated texts, and then to
    /// the built-in texts. The title is always built in.
    fn words(&self, level: Level, language: Language) -> AlarmWords {
        let scale = self.stated.scale();
        let is_cold = scale.is_some_and(|scale| self.stated.maxima().any(|max| scale.is_cold(max)));
        let kind = if is_cold { "cold" } else { "value" };
        let built_in = |part: &str| language.get(&format!("alarm.{kind}.{}.{part}", level.name));

        let name = self.property.name.as_str();
        let translation = self.template.translations.get(language.code());
        let described = [translation.map(|one| &one.properties), Some(&self.template.properties)];
        let title = described.into_iter().flatten().find_map(|all| all.get(name)?.as_object()?.get("title")?.as_str());
        let title = title.unwrap_or(name).replace(['{', '}'], "");

        let own = || translation.and_then(|one| one.watches.get(name)).into_iter().chain([&self.watch.words]);
        let actions = own().map(|words| words.actions.clone()).find(|actions| !actions.is_empty());
        let built_in_actions = || built_in("actions").into_iter().flat_map(str::lines).map(str::to_owned).collect();
        AlarmWords {
            title: built_in("title").map(|text| text.replace("{property}", &title)),
            instruction: own()
                .find_map(|words| words.instruction.as_deref())
                .or(built_in("instruction"))
                .map(str::to_owned),
            actions: actions.unwrap_or_else(built_in_actions),
            property: None,
        }
    }
}

impl Definitions {
    /// Collects the templates' limits, and regenerates the rules that derive from watches.
    pub(in crate::definitions) fn lower_watches(&mut self) -> Result<(), Refusal> {
        self.limited = LimitedProperty::all(&self.templates);
        self.rules.retain(|rule| !rule.is_of_watch());
        let mut rules_of_one_twin = self.rules.len();

        for property in &self.limited {
            let sources = self.templates.iter().filter_map(|template| {
                let stated = template.limits.get(&property.name)?;
                Some(Source { template, property, stated, watch: stated.watch.as_ref()? })
            });
            rules_of_one_twin += sources.clone().map(|source| source.levels().count()).max().unwrap_or(0);

            for source in sources {
                for level in source.levels() {
                    let rule = source.rule(level)?;
                    let Err(at) = self.rules.binary_search_by(|other| other.name.cmp(&rule.name)) else {
                        return Err(
                            source.refusal(format!("a watch and another rule would both be named {}", rule.name))
                        );
                    };
                    self.rules.insert(at, rule);
                }
            }
        }

        if rules_of_one_twin > RULES_MAX {
            let message =
                format!("with those of watches, a twin could have {rules_of_one_twin} rules; the limit is {RULES_MAX}");
            return Err(beyond("", RULES_MAX, message));
        }

        for series in self.series.iter_mut().filter(|series| series.is_of_watch) {
            series.watched = self.limited.iter().find(|property| property.path == series.path).cloned();
        }
        Ok(())
    }
}

fn is_watched(description: &Members) -> bool {
    description.get("watch").is_some_and(|watch| *watch != Value::Bool(false))
}

impl StoredDefinition {
    fn descriptions(&self) -> impl Iterator<Item = (&str, &Members)> {
        let body = self.body.as_object().filter(|_| self.kind == DefinitionKind::Template);
        let properties = body.and_then(|body| body.get("properties")?.as_object());
        properties.into_iter().flatten().filter_map(|(name, description)| Some((&**name, description.as_object()?)))
    }

    /// Is this a template with a watch?
    pub fn has_watch(&self) -> bool {
        self.descriptions().any(|(_, members)| is_watched(members))
    }

    /// Refuses a template's new or edited limit that is not binding, unless it states `watch`. `old` is the stored
    /// version of the definition.
    pub fn check_new_limits(&self, old: Option<&Self>) -> Result<(), Refusal> {
        let is_new = |own: &(&str, &Members)| !old.is_some_and(|old| old.descriptions().any(|known| known == *own));
        for (name, _) in self.descriptions().filter(is_new) {
            if Template::parse(self)?.limits[name].only_seem_binding() {
                let message = format!(
                    "nothing would check the limit of {name}: add `watch = true` for alarms, or `watch = false` to only display it"
                );
                return Err(invalid(format!("/properties/{name}"), message));
            }
        }
        Ok(())
    }
}
