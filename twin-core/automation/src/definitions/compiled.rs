//! All definitions, parsed for use in turns.

use std::sync::Arc;

use twin_core::ids::{DefinitionName, TwinId};
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::section::SectionKind;
use twin_core::twin::Twin;
use twin_core::view::Scalar;

use super::filter::Filter;
use super::series::Series;
use super::template::{LimitedProperty, Template};
use super::{Behaviour, DefinitionKind, DefinitionSet, Rule, Sink, Trigger, for_store};
use super::{SinkFormat, StoredDefinition};
use crate::agenda::Agenda;
use crate::alarm::AlarmSource;
use crate::block::BlockLayout;
use crate::body::invalid;
use crate::fields::SiteLookup;
use crate::fields::{Selector, TwinFields, dotted};
use crate::limits::TWIN_SERIES_MAX;
use crate::store::{MonitoredValues, StoreDefinition};

/// A [`DefinitionSet`], parsed. Each kind is ordered by name.
#[derive(Debug, Default)]
pub struct Definitions {
    /// See [`DefinitionSet::revision`].
    pub revision: u64,
    /// See [`DefinitionSet::sweep_revision`].
    pub sweep_revision: u64,
    restored_revision: u64,
    pub(crate) consent_revision: u64,
    /// The rules, including those generated from watches.
    pub rules: Vec<Rule>,
    /// The total size of the rules' `when` and `until`.
    pub condition_bytes: usize,
    /// The sinks.
    pub sinks: Vec<Sink>,
    /// The behaviours.
    pub behaviours: Vec<Behaviour>,
    /// The notification policies, unparsed.
    pub policies: Vec<StoredDefinition>,
    pub(crate) filters: Vec<Filter>,
    pub(crate) series: Vec<Series>,
    pub(crate) templates: Vec<Template>,
    /// The properties that may have binding limits.
    pub(crate) limited: Vec<Arc<LimitedProperty>>,
    pub(super) former_limits: Vec<(WallTime, Template)>,
    pub(super) sites: Option<SiteLookup>,
    /// The definitions that are sent to boxes, each with its `where` selector.
    pub(crate) for_stores: Vec<(Selector, StoreDefinition)>,
}

/// The indexes of the definitions whose `where` selects a twin.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    pub(crate) rules: Vec<usize>,
    pub(crate) series: Vec<usize>,
    pub(crate) sinks: Vec<usize>,
    pub(crate) behaviour: Option<usize>,
    /// The template whose `messages` apply.
    pub(crate) messages: Option<usize>,
    pub(crate) limits: Vec<SelectedLimit>,
}

/// A property of a twin that has a binding limit.
#[derive(Clone, Debug)]
pub(crate) struct SelectedLimit {
    pub(crate) path: Path,
    pub(crate) template: DefinitionName,
    /// Whether the twin must report the property.
    pub(crate) is_required: bool,
    /// The number of the series that shows when the value was last reported.
    pub(crate) series: Option<u64>,
}

impl Definitions {
    /// Parses all definitions of a set.
    ///
    /// # Errors
    /// A definition is invalid, a rule reads a desired property that a rule writes, or there is more than one e-mail
    /// sink.
    pub fn compile(set: &DefinitionSet) -> Result<Self, Refusal> {
        let mut all = Self { revision: set.revision, sweep_revision: set.sweep_revision, ..Self::default() };
        all.restored_revision = set.restored_revision;
        all.consent_revision = set.consent_revision;

        for stored in &set.all {
            match stored.kind {
                DefinitionKind::Rule => all.rules.push(Rule::parse(stored)?),
                DefinitionKind::Filter => all.filters.push(Filter::parse(stored)?),
                DefinitionKind::Series => all.series.push(Series::parse(stored, set.is_series_of_watch(stored))?),
                DefinitionKind::Sink => all.sinks.push(Sink::parse(stored)?),
                DefinitionKind::Behaviour => all.behaviours.push(Behaviour::parse(stored)?),
                DefinitionKind::Policy => all.policies.push(stored.clone()),
                DefinitionKind::Template => all.templates.push(Template::parse(stored)?),
                DefinitionKind::Role | DefinitionKind::SignIn => {}
            }
            all.for_stores.extend(for_store::split(stored)?);
        }
        for (until, stored) in &set.former_limits {
            all.former_limits.push((*until, Template::parse(stored)?));
        }

        all.condition_bytes =
            all.rules.iter().flat_map(|rule| rule.when.iter().chain(&rule.until)).map(String::len).sum();
        all.lower_watches()?;
        all.check_for_loops()?;
        if all.sinks.iter().filter(|sink| sink.format == SinkFormat::Email).nth(1).is_some() {
            return Err(invalid("/format", "a cluster has one email sink: edit the existing one"));
        }

        Ok(all)
    }

    /// Lets templates and `where` selectors look up the tags of sites.
    pub fn with_sites(mut self, sites: &SiteLookup) -> Self {
        let selectors = self.rules.iter_mut().map(|rule| &mut rule.selector);
        selectors
            .chain(self.filters.iter_mut().map(|filter| &mut filter.selector))
            .chain(self.series.iter_mut().map(|series| &mut series.selector))
            .chain(self.sinks.iter_mut().map(|sink| &mut sink.selector))
            .chain(self.behaviours.iter_mut().map(|behaviour| &mut behaviour.selector))
            .chain(self.templates.iter_mut().map(|template| &mut template.selector))
            .chain(self.former_limits.iter_mut().map(|(_, template)| &mut template.selector))
            .chain(self.for_stores.iter_mut().map(|(selector, _)| selector))
            .for_each(|selector| selector.bind(sites));
        self.sites = Some(sites.clone());

        // Regenerate the rules of watches, since they hold copies of their templates' conditions.
        self.lower_watches().unwrap_or_else(|refusal| unreachable!("the same watches were lowered before: {refusal}"));
        self
    }

    /// Returns true if a change to the tags or time zone of the twin's site may affect the twin.
    pub fn may_affect(&self, twin: TwinFields<'_>, agenda: &Agenda) -> bool {
        !agenda.is_empty() || self.rules.iter().any(|rule| rule.selects(twin))
    }

    /// Returns true if the sites' records, which include cleared alarms, are kept. They are kept while any series has
    /// `keep` or `decimals`, which site reports require.
    pub fn keeps_record(&self) -> bool {
        self.block_layouts().next().is_some()
    }

    /// The series that are stored in blocks, which site reports can cover: each with its name, number and layout,
    /// ordered by name.
    pub fn kept_series(&self) -> impl Iterator<Item = (&DefinitionName, u64, BlockLayout)> {
        self.series.iter().filter_map(|series| Some((&series.name, series.number, series.blocks?)))
    }

    /// The reported property that a series records, as a dotted path like the property names in templates.
    pub fn property_of(&self, series: u64) -> Option<String> {
        self.series.iter().find(|own| own.number == series).map(|series| dotted(&series.path))
    }

    /// Returns true if the twin is expected to have readings in this series. A series without `where` selects every
    /// twin, even shelf labels, so readings are then expected only from twins that have the property or are watched for
    /// it.
    pub fn expects_readings(&self, number: u64, twin: TwinFields<'_>) -> bool {
        let is_expected =
            |series: &Series| series.is_meant_for(twin) || twin.section(SectionKind::Reported, &series.path).is_some();
        self.selected_series(twin).any(|series| series.number == number && is_expected(series))
    }

    /// Returns true if the series with this number selects all twins.
    pub fn selects_all(&self, number: u64) -> bool {
        self.series.iter().any(|series| series.number == number && series.selects_all())
    }

    /// Returns true if a series with `keep` or `decimals` selects the twin.
    pub fn has_kept_series(&self, twin: TwinFields<'_>) -> bool {
        self.selected_series(twin).any(|series| series.blocks.is_some())
    }

    /// The sink that sends e-mail.
    pub fn mail_sink(&self) -> Option<&Sink> {
        self.sinks.iter().find(|sink| sink.format == SinkFormat::Email)
    }

    /// Returns true if definitions edited after revision `swept` affect the twin, so that the twin must run a turn.
    pub fn affect(&self, twin: TwinFields<'_>, agenda: &Agenda, swept: u64) -> bool {
        let mut selecting = self.rules.iter().filter(|rule| rule.selects(twin));
        if swept < self.restored_revision {
            return self.may_affect(twin, agenda);
        }
        let is_unchanged =
            |name: &DefinitionName| self.rules.iter().any(|rule| rule.name == *name && rule.revision <= swept);
        let is_charted = |number| self.selected_series(twin).any(|series| series.number == number);
        let behaviour = self.behaviours.iter().find(|behaviour| behaviour.selector.selects(twin));
        let has_behaviour_alarm =
            || agenda.alarms.iter().any(|alarm| alarm.is_open() && alarm.source == AlarmSource::Behaviour);
        // Deleting one template can make another template's watch or limit apply to the twin.
        selecting.clone().any(|rule| rule.revision > swept || rule.is_of_watch())
            || !agenda.rules.iter().map(|state| &state.name).chain(&agenda.store_rules).all(is_unchanged)
            || agenda.watch.is_some()
            || agenda.mark.as_ref().is_some_and(|mark| mark.is_outdated(self))
            || agenda.heard_until.is_some() && !selecting.any(|rule| matches!(rule.trigger, Trigger::Silence { .. }))
            || !agenda.steps.iter().all(|(number, _)| is_charted(*number))
            || agenda.behaviour.as_ref().is_some_and(|state| behaviour.is_none_or(|own| own.number != state.number))
            || behaviour.is_none_or(|own| own.revision > swept) && has_behaviour_alarm()
    }

    pub(crate) fn selected_series<'a>(&'a self, twin: TwinFields<'a>) -> impl Iterator<Item = &'a Series> {
        self.series.iter().filter(move |series| series.selects(twin)).take(TWIN_SERIES_MAX)
    }

    /// Returns true if at least one rule, series or binding limit is defined, or a twin may have lost its limit.
    pub fn has_monitoring(&self) -> bool {
        !self.rules.is_empty() || !self.series.is_empty() || self.may_have_marks()
    }

    /// Returns true if a template has, or has ever had, limits that may be binding.
    pub(crate) fn may_have_marks(&self) -> bool {
        self.has_binding_limit() || !self.former_limits.is_empty()
    }

    /// Returns true if a rule or a series reads a reported value that the twin has. If `is_unknown` is set (some of the
    /// twin's values are declared unknown), a value counts even if it is absent. A definition that merely selects the
    /// twin does not count, since a definition without `where` also selects every shelf label.
    pub fn monitors(&self, twin: TwinFields<'_>, is_unknown: bool) -> bool {
        self.monitored_paths(twin).any(|path| is_unknown || twin.section(SectionKind::Reported, path).is_some())
    }

    /// The reported properties that the twin's rules, store rules and series read.
    pub(crate) fn monitored_paths<'a>(&'a self, twin: TwinFields<'a>) -> impl Iterator<Item = &'a Path> {
        let read = self.rules.iter().filter(move |rule| rule.selects(twin)).flat_map(Rule::reads);
        read.filter(|(kind, _)| *kind == SectionKind::Reported)
            .map(|(_, path)| path)
            .chain(self.selected_series(twin).map(|series| &series.path))
    }

    /// The monitored paths, plus the paths that would be monitored if the twin had its templates' tags. An expired
    /// value is the only evidence that the twin measures a property, so forgetting that value after a change of tags
    /// would hide the `untagged` lapse.
    pub(crate) fn expected_paths(&self, id: &TwinId, twin: TwinFields<'_>) -> Vec<Path> {
        let mut paths: Vec<Path> = self.monitored_paths(twin).cloned().collect();
        if let Some(retagged) = self.with_template_tags(id, twin) {
            paths.extend(self.monitored_paths(TwinFields::Live(&retagged)).cloned());
        }
        paths
    }

    /// The values of a twin whose freshness its box must confirm.
    pub fn monitored_values(&self, id: &TwinId, twin: TwinFields<'_>) -> MonitoredValues {
        let mut paths = self.expected_paths(id, twin);
        paths.sort_unstable();
        paths.dedup();
        let kept = self.selected_series(twin).filter(|series| series.blocks.is_some());
        let is_number = |path: &&Path| {
            matches!(twin.section(SectionKind::Reported, path), Some(Scalar::Integer(_) | Scalar::Float(_)))
        };
        let numbers = paths.iter().filter(is_number).cloned().collect();
        MonitoredValues { paths, numbers, step_ms: kept.map(|series| series.step_ms).min(), expire: true }
    }

    /// The definitions that boxes get.
    pub fn store_definitions(&self) -> impl Iterator<Item = &StoreDefinition> {
        self.for_stores.iter().map(|(_, definition)| definition)
    }

    /// The revisions of the definitions that determine what boxes run. If any behaviour runs in the store, the
    /// revisions of the cluster's behaviours are included too, since those can take over a store behaviour's twins.
    pub fn store_revisions(&self) -> Vec<u64> {
        let has_rivals = self.behaviours.iter().any(|behaviour| behaviour.runs_in_store);
        let rivals = self.behaviours.iter().filter(|behaviour| has_rivals && !behaviour.runs_in_store);
        let own = self.store_definitions().map(|definition| definition.revision);
        own.chain(rivals.map(|behaviour| behaviour.revision)).collect()
    }

    /// The numbers of all series.
    pub fn series_numbers(&self) -> impl Iterator<Item = u64> {
        self.series.iter().map(|series| series.number)
    }

    /// The number and layout of each series that is stored in blocks.
    pub fn block_layouts(&self) -> impl Iterator<Item = (u64, BlockLayout)> {
        self.series.iter().filter_map(|series| Some((series.number, series.blocks?)))
    }

    /// The longest retention time among the series that are stored in blocks, in milliseconds; 0 if there is no such
    /// series.
    pub fn longest_keep_ms(&self) -> u64 {
        self.block_layouts().map(|(_, layout)| layout.keep_ms).max().unwrap_or(0)
    }

    /// Finds a sink by its number.
    pub fn sink(&self, number: u64) -> Option<&Sink> {
        self.sinks.iter().find(|sink| sink.number == number)
    }

    /// Checks a change of `tags` or `desired` against all filters.
    ///
    /// # Errors
    /// A filter refuses the change. The violation's code is [`FILTER_CODE_PREFIX`](super::FILTER_CODE_PREFIX) followed
    /// by the filter's name.
    pub fn check_filters(&self, before: &Twin, after: &Twin) -> Result<(), Refusal> {
        self.filters.iter().try_for_each(|filter| filter.check(before, after))
    }

    /// Refuses a change to any tag that a filter reads. Used for callers that are limited to particular sites.
    pub(crate) fn check_tags_of_site_caller(&self, before: &Twin, after: &Twin) -> Result<(), Refusal> {
        self.filters.iter().try_for_each(|filter| filter.check_tags_unchanged(before, after))
    }

    /// The index of the twin's behaviour: the first by name that selects it.
    pub(crate) fn behaviour_of(&self, twin: &Twin) -> Option<usize> {
        self.behaviours.iter().position(|behaviour| behaviour.selector.selects(TwinFields::Live(twin)))
    }

    pub(crate) fn select(&self, twin: &Twin) -> Selection {
        fn indexes<T>(all: &[T], selects: impl Fn(&T) -> bool) -> impl Iterator<Item = usize> {
            all.iter().enumerate().filter_map(move |(at, one)| selects(one).then_some(at))
        }
        if twin.id().is_move_placeholder() {
            return Selection::default();
        }
        let behaviour = self.behaviour_of(twin);
        let messages = self.messages_of(twin.id(), TwinFields::Live(twin));
        let twin = TwinFields::Live(twin);
        Selection {
            behaviour,
            messages,
            rules: indexes(&self.rules, |rule| rule.selects(twin)).collect(),
            series: indexes(&self.series, |series| series.selects(twin)).take(TWIN_SERIES_MAX).collect(),
            sinks: indexes(&self.sinks, |sink| sink.selects(twin)).collect(),
            limits: self.selected_limits(twin),
        }
    }

    pub(crate) fn selected_limits(&self, twin: TwinFields<'_>) -> Vec<SelectedLimit> {
        let selected = self.binding_limits(twin).into_iter().map(|limit| SelectedLimit {
            path: limit.property.path.clone(),
            template: limit.template().clone(),
            is_required: limit.is_required(),
            series: self.confirming_series(limit, twin).map(|series| series.number),
        });
        selected.collect()
    }

    fn check_for_loops(&self) -> Result<(), Refusal> {
        for reader in &self.rules {
            for (_, read) in reader.reads().filter(|(kind, _)| *kind == SectionKind::Desired) {
                let overlaps = |writer: &&Rule| writer.writes().any(|path| path.covers(read) || read.covers(path));
                if let Some(writer) = self.rules.iter().find(overlaps) {
                    let reader = &reader.name;
                    let read = dotted(read);
                    let writer = &writer.name;
                    let message = format!(
                        "rule {reader} reads properties.desired.{read}, which rule {writer} writes; rules must not trigger each other"
                    );
                    return Err(invalid("", message));
                }
            }
        }
        Ok(())
    }
}
