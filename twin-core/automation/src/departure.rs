//! A departure: the end of a **tenure**, which is a period in which a twin had the same place, title, limits and series
//! stored in blocks.
//!
//! A departure keeps a snapshot of the twin, so that site reports covering that period do not change, and late readings
//! from that period can still be evaluated.

use twin_core::command::TwinCommand;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::numbers::{Floor, WallTime};
use twin_core::op::Op;
use twin_core::record;
use twin_core::report::PackedReport;
use twin_core::section::SectionKind;
use twin_core::twin::{StepContext, Twin};
use twin_core::value::{Members, Value};
use twin_core::view::Scalar;

use crate::alarm::{Alarm, AlarmSource, Stamp};
use crate::definitions::{Definitions, Rule, draft};
use crate::ending::Ending;
use crate::fields::{Selector, TwinFields};
use crate::limits::{HISTORY_GAP_MS, TITLE_BYTES_MAX};
use crate::phase::{PhaseStep, RulePhase};
use crate::points::Point;
use crate::time::SiteTime;

/// A replaced twin's id, and its incarnation if that is known.
pub type Predecessor = (TwinId, Option<u64>);

record! {
    /// A snapshot of a twin just before a deletion, a move, a replacement or a change of tags. A stored deletion may
    /// have only the first three fields.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct Departure {
        /// The time of the departure.
        pub at: WallTime,
        /// The twin's title.
        pub title: Option<String>,
        /// The twin's tag `replaces`.
        pub replaces: Option<TwinId>,
        /// The twin's incarnation. `None` in a departure of only three fields.
        pub incarnation: Option<u64> = None,
        /// The number of earlier departures of this twin id in the site.
        pub number: u64 = 0,
        /// The twin was deleted.
        pub is_deletion: bool = true,
        /// The predecessor whose place this twin takes over, starting at the departure.
        pub takes_over: Option<Predecessor> = None,
        /// The numbers of the series, stored in blocks, that expected readings from the twin.
        pub series: Vec<u64> = Vec::new(),
        /// When the tags were last written. `None` if the twin did not exist yet, or the time is unknown.
        pub tagged_at: Option<WallTime> = None,
        /// For each series, the point for the part of the last step before the twin left its place. The series' block
        /// holds the point for the rest of that step.
        last_steps: Vec<(u64, Point)> = Vec::new(),
        /// The tags and the desired properties, if a series or a rule monitored the twin. The desired properties are
        /// empty unless a rule reads desired values.
        sections: Option<(Value, Value)> = None,
        /// The state of each alarm rule, as evaluated over late readings.
        spells: Vec<Spell> = Vec::new(),
        /// The latest reported values that the alarm rules read. They are kept because a late report may contain only
        /// some of these values.
        values: Vec<Op> = Vec::new(),
    }
}

record! {
    #[derive(Clone, Debug, PartialEq)]
    struct Spell {
        rule: DefinitionName,
        phase: RulePhase,
        measured_at: WallTime,
        /// The rule's alarm; set while the rule is active.
        alarm: Option<Alarm>,
    }
}

impl Spell {
    fn new(rule: &Rule, is_active: bool) -> Self {
        let phase = RulePhase::of_store(is_active, false);
        Self { rule: rule.name.clone(), phase, measured_at: WallTime::default(), alarm: None }
    }
}

/// The reported values that the twin's alarm rules read.
fn values_of(twin: &Twin, definitions: &Definitions) -> Vec<Op> {
    let judging = definitions.rules.iter().filter(|rule| rule.has_alarm() && rule.selects(TwinFields::Live(twin)));
    let mut values = Vec::new();
    for (kind, path) in judging.flat_map(Rule::reads).filter(|(kind, _)| *kind == SectionKind::Reported) {
        let value = twin.scalar(kind, path).and_then(Scalar::to_value);
        values.extend(value.map(|value| Op::Set { path: path.clone(), value }).filter(|op| !values.contains(op)));
    }
    values
}

/// A report that was measured before its twin's latest departure.
#[derive(Clone, Debug, PartialEq)]
pub struct FormerReading {
    /// The time of measurement.
    pub at: WallTime,
    /// The reported values.
    pub report: PackedReport,
    /// The rules that already evaluate the report on the current twin, and so are skipped for the former tenure.
    pub judged_by: Vec<DefinitionName>,
}

impl Departure {
    /// Takes a snapshot of a twin, without its tags and properties.
    pub fn of(twin: TwinFields<'_>, definitions: &Definitions, at: WallTime) -> Self {
        let clip = |title: &str| {
            title.char_indices().take_while(|(at, _)| *at < TITLE_BYTES_MAX).map(|(_, character)| character).collect()
        };
        let kept = definitions.block_layouts().map(|(number, _)| number);
        let series = kept.filter(|number| definitions.expects_readings(*number, twin)).collect();
        let tagged_at = match twin {
            TwinFields::Live(twin) => twin.tags().map(twin_core::section::Section::updated),
            TwinFields::Stored(_, rows) => rows.updated(SectionKind::Tags).ok(),
            TwinFields::Site(_) | TwinFields::Local(_) => None,
        };
        let title = twin.title().map(clip);
        Self { at, title, replaces: twin.replaces(), incarnation: Some(0), series, tagged_at, ..Self::default() }
    }

    /// Adds the twin's tags to the snapshot if any series expected readings from the twin. The tags are needed for its
    /// limits and for [`Self::was_selected`].
    #[must_use]
    pub fn with_tags(self, twin: TwinFields<'_>) -> Self {
        let tags = (!self.series.is_empty()).then(|| twin.tags()).flatten();
        Self { sections: tags.map(|tags| (tags, Value::empty_object())), ..self }
    }

    /// Returns true if the selector selects the twin as it was at the departure.
    pub fn was_selected(&self, selector: &Selector, site: &SiteId, id: &TwinId) -> bool {
        selector.selects(TwinFields::Live(&draft(id, site, &self.tags())))
    }

    /// The twin's tags as they were; empty if they were not kept.
    pub fn tags(&self) -> Members {
        self.sections.as_ref().and_then(|(tags, _)| tags.as_object()).cloned().unwrap_or_default()
    }

    /// A placeholder departure for a tenure that has not ended. It records only `replaces`.
    pub fn open(replaces: Option<TwinId>) -> Self {
        Self { at: crate::places::Timeline::OPEN, replaces, ..Self::default() }
    }

    /// The departure that ends the period before a twin was created as another twin's replacement. Readings that were
    /// queued before the creation were not measured in the predecessor's place.
    pub(crate) fn before_creation(created: Self, predecessor: Predecessor) -> Self {
        Self { title: None, replaces: None, tagged_at: None, takes_over: Some(predecessor), ..created }
    }

    /// Takes a snapshot of a twin, with everything that is needed to judge late readings.
    pub(crate) fn of_live(
        twin: &Twin,
        has_step: impl Fn(u64) -> bool,
        has_open_alarm: impl Fn(&Rule) -> bool,
        definitions: &Definitions,
        at: WallTime,
    ) -> Self {
        let departure = Self::of(TwinFields::Live(twin), definitions, at);
        let fields = TwinFields::Live(twin);
        let has_points = definitions.block_layouts().any(|(series, _)| has_step(series));
        let is_watched = has_points || !departure.series.is_empty() || definitions.monitors(fields, false);
        let sections = twin.tags().zip(twin.desired()).filter(|_| is_watched);
        let reads_desired =
            definitions.rules.iter().flat_map(Rule::reads).any(|(kind, _)| kind == SectionKind::Desired);
        // An open alarm lasts until the departure, so the rule's `Spell` starts as active and opens no second alarm.
        let open = definitions.rules.iter().filter(|rule| has_open_alarm(rule));
        Self {
            spells: open.map(|rule| Spell::new(rule, true)).collect(),
            values: values_of(twin, definitions),
            incarnation: Some(twin.incarnation().unwrap_or_default().get()),
            sections: sections.map(|(tags, desired)| {
                (tags.to_value(), if reads_desired { desired.to_value() } else { Value::empty_object() })
            }),
            ..departure
        }
    }

    /// Does this departure end the period before the twin's creation?
    pub const fn is_before_creation(&self) -> bool {
        self.takes_over.is_some() && self.tagged_at.is_none()
    }

    /// Returns true if a series or a rule may need the twin's readings from this tenure.
    pub const fn was_watched(&self) -> bool {
        !self.series.is_empty() || self.sections.is_some() || self.incarnation.is_none()
    }

    /// Returns true if the twin left its place. Otherwise only its tags or series changed.
    pub const fn leaves_place(&self) -> bool {
        self.is_deletion || self.takes_over.is_some()
    }

    /// Does the series step that starts at `start_s` contain the moment at which the twin left its place?
    pub const fn splits(&self, start_s: i64, step_s: i64) -> bool {
        self.leaves_place() && self.at.get().div_euclid(1000 * step_s) * step_s == start_s
    }

    /// The series' point for the earlier part of the step that the departure [splits](Self::splits); `None` if the
    /// departure is older than `kept_from`.
    pub fn last_step(&self, series: u64, kept_from: WallTime) -> Option<Point> {
        self.last_steps.iter().find(|(number, _)| *number == series && self.at >= kept_from).map(|(_, point)| *point)
    }

    /// Adds a point to the step that the departure [splits](Self::splits).
    pub fn add_to_last_step(&mut self, series: u64, point: Point) {
        match self.last_steps.iter_mut().find(|(number, _)| *number == series) {
            Some((_, last)) => *last = last.merged(point),
            None => self.last_steps.push((series, point)),
        }
    }

    /// Evaluates a late reading against the twin as it was during the tenure.
    ///
    /// # Errors
    /// The report breaks a document rule.
    pub fn take_reading(
        &mut self,
        definitions: &Definitions,
        (site, id): (&SiteId, &TwinId),
        FormerReading { at, report, judged_by }: &FormerReading,
        utc_offset_s: Option<i32>,
    ) -> Result<FormerEffects, twin_core::refusal::Refusal> {
        let mut twin = Twin::absent(id.clone());
        let (tags, desired) = self.sections.clone().unwrap_or_else(|| (Value::empty_object(), Value::empty_object()));
        let context = StepContext::new(*at, Floor::default());
        twin.step(TwinCommand::put(Some(site.clone()), tags, desired), context).answer?;

        let twin = twin.with_report(&self.values[..].into(), context)?.with_report(report, context)?;
        self.values = values_of(&twin, definitions);
        let fields = TwinFields::Live(&twin);
        let is_approximate = report.provenance().is_approximate;

        let selected = definitions.series.iter().filter(|series| {
            let is_selected = || self.incarnation.is_none() || definitions.expects_readings(series.number, fields);
            series.blocks.is_some() && (self.series.contains(&series.number) || is_selected())
        });
        let points = selected.filter_map(|series| {
            let is_carried = report.paths().any(|written| written.covers(&series.path));
            let value = twin.scalar(SectionKind::Reported, &series.path).filter(|_| is_carried)?;
            Some((series.number, Point::of(value, *at, series.step_ms, is_approximate)?))
        });
        let mut effects = FormerEffects { points: points.collect(), alarms: Vec::new() };

        for (index, rule) in definitions.rules.iter().enumerate() {
            let is_judging = rule.selects(fields) && !judged_by.contains(&rule.name);
            let Some(severity) = rule.severity.filter(|_| is_judging && rule.reads_any(report)) else { continue };

            let stored = self.spells.iter().position(|spell| spell.rule == rule.name).unwrap_or_else(|| {
                self.spells.push(Spell::new(rule, false));
                self.spells.len() - 1
            });
            let spell = &mut self.spells[stored];
            // Skip readings that are out of order, as when a box retries a request whose response was lost.
            if *at < spell.measured_at {
                continue;
            }

            let mut conditions = rule.conditions(fields, &spell.phase);
            conditions.starts &= rule.is_in_force(Some(*at), utc_offset_s);
            let is_after_gap = spell.measured_at < at.minus_ms(HISTORY_GAP_MS);
            spell.measured_at = *at;
            let step = PhaseStep { is_edited: is_after_gap, counts: false, is_approximate };
            let transitions = spell.phase.step(conditions, SiteTime(at.get().max(0).cast_unsigned()), step);

            let start = transitions.into_iter().flatten().find(|transition| transition.is_active);
            if let Some(start) = start {
                let opened_at = WallTime::new(start.due.0.cast_signed());
                let alarm = Alarm::new(index as u64 + 1, AlarmSource::Rule, rule.name.to_string(), severity, opened_at);
                let details = if conditions.starts { rule.details(fields) } else { Value::empty_object() };
                spell.alarm = Some(Alarm { details, is_late: true, is_approximate, ..alarm });
            }

            let ended = spell.alarm.clone().map(|alarm| alarm.ended(Stamp { at: *at, by: None }, Ending::Past));
            effects.alarms.extend(ended.map(|alarm| (alarm, start.is_some())));
            spell.alarm.take_if(|_| !spell.phase.is_active);
        }

        Ok(effects)
    }
}

/// The result of [`Departure::take_reading`].
#[derive(Debug)]
pub struct FormerEffects {
    /// The points, each with the number of its series.
    pub points: Vec<(u64, Point)>,
    /// The past alarms that the reading affects, each with `true` if the reading opens the alarm, and `false` if it
    /// extends the alarm.
    pub alarms: Vec<(Alarm, bool)>,
}
