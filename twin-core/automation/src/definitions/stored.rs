//! All definitions under one revision, as the registry stores them.

use std::fmt;

use serde::{Deserialize, Serialize};
use twin_core::duration_text;
use twin_core::ids::DefinitionName;
use twin_core::json::compact_len;
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::recovery::CounterRaise;
use twin_core::refusal::Refusal;
use twin_core::value::Value;

use super::SinkTarget;
use crate::body::{beyond, invalid};
use crate::limits::{
    BEHAVIOURS_MAX, DEFINITION_BYTES_MAX, DEFINITIONS_BYTES_MAX, FILTERS_MAX, RULES_MAX, SERIES_MAX, SINKS_MAX,
};
use crate::limits::{POLICIES_MAX, ROLES_MAX};

/// The pause reason that a restore sets on sinks.
pub const PAUSED_BY_RESTORE: &str = "the cluster was restored or recovered";

/// The pause reason that a backup without keys sets on sinks.
pub const PAUSED_BY_BACKUP: &str = "the sink's URL was not in the backup; PUT the sink again with its url";

/// The kinds of definitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DefinitionKind {
    /// Sets `desired` and opens an alarm while a condition holds.
    Rule,
    /// Refuses invalid `tags` and `desired`.
    Filter,
    /// Records a reported number over time, for charts.
    Series,
    /// Delivers alarms, events and readings.
    Sink,
    /// Runs the user's code.
    Behaviour,
    /// Grants people a permission scope in a set of sites. `twin-people` parses the definition.
    Role,
    /// The settings of sign-in. `twin-people` parses them.
    SignIn,
    /// Defines who is notified of alarms. `twin-notification` parses it.
    Policy,
    /// Gives new twins their initial values, describes their properties, and admits devices.
    Template,
}

impl DefinitionKind {
    const fn count_max(self) -> usize {
        match self {
            Self::Rule => RULES_MAX,
            Self::Filter => FILTERS_MAX,
            Self::Series => SERIES_MAX,
            Self::Sink => SINKS_MAX,
            Self::Behaviour => BEHAVIOURS_MAX,
            Self::Role => ROLES_MAX,
            Self::SignIn => 1,
            Self::Policy => POLICIES_MAX,
            Self::Template => crate::limits::TEMPLATES_MAX,
        }
    }
}

impl fmt::Display for DefinitionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rule => "rule",
            Self::Filter => "filter",
            Self::Series => "series",
            Self::Sink => "sink",
            Self::Behaviour => "behaviour",
            Self::Role => "role",
            Self::SignIn => "sign-in",
            Self::Policy => "policy",
            Self::Template => "template",
        })
    }
}

record! {
    /// A definition as it is stored.
    #[derive(Clone, Debug, PartialEq)]
    pub struct StoredDefinition {
        /// The kind.
        pub kind: DefinitionKind,
        /// The name, unique within the kind.
        pub name: DefinitionName,
        /// Identifies the points of a series and the queues of a sink. Never reused.
        pub number: u64,
        /// The revision of the last edit.
        pub revision: u64,
        /// The JSON that the user sent, without secrets.
        pub body: Value,
        /// The destination and credentials of a sink, or the identity provider and secrets of the sign-in settings.
        pub target: Option<SinkTarget>,
        /// Why a sink is paused.
        pub paused: Option<String>,
        /// The name of the configuration folder that wrote the definition last; `None` after any other write.
        pub folder: Option<String> = None,
    }
}

record! {
    /// All definitions of a cluster. An edit that fails leaves the set unchanged.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct DefinitionSet {
        /// Revision number, incremented by each edit. Zero if the cluster has never used automation.
        pub revision: u64,
        /// The revision of the latest edit that requires the affected twins to be woken.
        pub sweep_revision: u64,
        /// The definitions, ordered by kind and name.
        pub all: Vec<StoredDefinition>,
        /// The revision at the last restore or recovery. Revision numbers below this one do not reliably show which
        /// edits a twin has seen.
        pub restored_revision: u64 = 0,
        coverage: StoredCoverage = StoredCoverage::Off,
        /// Former versions of the templates whose `min` or `max` was edited, each with the time until which it applied,
        /// oldest first.
        pub former_limits: Vec<(WallTime, StoredDefinition)> = Vec::new(),
        /// The numbers of the series that watches use.
        pub watch_series: Vec<u64> = Vec::new(),
        /// The revision of the latest edit whose caller accepted a loss of coverage. Twins' older marks are outdated.
        pub consent_revision: u64 = 0,
    }
}

/// Whether the twins and boxes have been told that coverage is on. Coverage is on whatever is stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum StoredCoverage {
    Off,
    Automatic,
    Explicit,
    /// The only variant that is written.
    #[default]
    Limits,
}

impl DefinitionSet {
    /// The initial set of a cluster that starts using automation.
    pub const fn first() -> Self {
        Self {
            revision: 1,
            sweep_revision: 1,
            all: Vec::new(),
            restored_revision: 0,
            coverage: StoredCoverage::Limits,
            former_limits: Vec::new(),
            watch_series: Vec::new(),
            consent_revision: 0,
        }
    }

    /// Finds a definition.
    pub fn get(&self, kind: DefinitionKind, name: &DefinitionName) -> Option<&StoredDefinition> {
        self.position(kind, name).ok().map(|at| &self.all[at])
    }

    /// Creates or replaces a definition. Putting the same definition again changes nothing.
    ///
    /// # Errors
    /// The body is invalid, conflicts with another definition, would discard a series' stored points, or exceeds a
    /// limit.
    pub fn put(
        &mut self,
        kind: DefinitionKind,
        name: DefinitionName,
        mut body: Value,
        target: Option<SinkTarget>,
    ) -> Result<(), Refusal> {
        if kind == DefinitionKind::Series {
            refuse_keep_in_minutes(&body)?;
        }
        write_durations_in_iso(kind, &mut body);
        let old = self.get(kind, &name);
        if old.is_some_and(|old| old.body == body && old.target == target) {
            return Ok(());
        }
        let revision = self.revision + 1;
        let keeps_data = |old: &&StoredDefinition| {
            let is_same = |member| member_of(&old.body, member) == member_of(&body, member);
            kind != DefinitionKind::Series || is_same("path") && is_same("step")
        };
        let number = old.filter(keeps_data).map_or(revision, |old| old.number);
        let paused = old.filter(|old| old.target == target).and_then(|old| old.paused.clone());

        let mut next = self.clone();
        let definition = StoredDefinition { kind, name, number, revision, body, target, paused, folder: None };
        old.map_or(Ok(()), |old| definition.check_keeps_blocks(old))?;
        next.insert(definition)?;
        next.edited(kind, self.has_active_templates() || next.has_active_templates());
        next.follow_watches()?;
        *self = next;
        Ok(())
    }

    /// Removes a definition. Returns whether it existed.
    pub fn remove(&mut self, kind: DefinitionKind, name: &DefinitionName) -> bool {
        let Ok(at) = self.position(kind, name) else { return false };
        let had_active_templates = self.has_active_templates();
        self.all.remove(at);
        self.edited(kind, had_active_templates);

        // Ignore the result: once `check_removal` has passed, a removal never requires creating a series.
        if !self.watch_series.is_empty() {
            drop(self.follow_watches());
        }
        true
    }

    /// Records the configuration folder, if any, that has just written a definition. Returns whether it has changed.
    pub fn set_folder(&mut self, kind: DefinitionKind, name: &DefinitionName, folder: Option<String>) -> bool {
        self.position(kind, name).is_ok_and(|at| std::mem::replace(&mut self.all[at].folder, folder.clone()) != folder)
    }

    /// Records that the caller of the latest edit has accepted a loss of coverage.
    pub const fn consent(&mut self) {
        self.consent_revision = self.revision;
        self.sweep_revision = self.revision;
    }

    /// Adds or replaces a definition, and checks the count and size limits.
    pub(super) fn insert(&mut self, definition: StoredDefinition) -> Result<(), Refusal> {
        let kind = definition.kind;
        let size_bytes = compact_len(&definition.body);
        match self.position(kind, &definition.name) {
            Ok(at) => self.all[at] = definition,
            Err(at) => self.all.insert(at, definition),
        }
        self.check_limits(kind, size_bytes)
    }

    /// Converts a set that was stored with coverage or limits off. This wakes the twins that have a fault, and makes
    /// boxes fetch the list of expiring values again. Returns whether the set has changed.
    pub fn enable_coverage(&mut self) -> bool {
        let was_off = std::mem::take(&mut self.coverage) != StoredCoverage::Limits;
        if was_off {
            self.revision += 1;
            self.sweep_revision = self.revision;
        }
        was_off
    }

    /// Pauses a sink with `reason`, or resumes it if `reason` is `None`. Returns whether the sink exists.
    pub fn pause_sink(&mut self, name: &DefinitionName, reason: Option<String>) -> bool {
        let Ok(at) = self.position(DefinitionKind::Sink, name) else { return false };
        if self.all[at].paused != reason {
            self.all[at].paused = reason;
            self.edited(DefinitionKind::Sink, false);
        }
        true
    }

    /// Converts the set for a restored cluster. Sinks are paused, since the restored cluster may be a trial that runs
    /// beside the original.
    pub fn restored(mut self, raise: CounterRaise) -> Self {
        self.revision = raise.number(self.revision);
        self.sweep_revision = self.revision;
        self.restored_revision = self.revision;
        for sink in self.all.iter_mut().filter(|definition| definition.kind == DefinitionKind::Sink) {
            sink.paused.get_or_insert_with(|| PAUSED_BY_RESTORE.to_owned());
        }
        self
    }

    /// Removes the URLs and credentials of all sinks.
    pub fn without_secrets(mut self) -> Self {
        for definition in &mut self.all {
            if definition.target.take().is_some() {
                definition.paused = Some(PAUSED_BY_BACKUP.to_owned());
            }
        }
        self
    }

    fn position(&self, kind: DefinitionKind, name: &DefinitionName) -> Result<usize, usize> {
        self.all.binary_search_by(|definition| (definition.kind, &definition.name).cmp(&(kind, name)))
    }

    /// Returns true if any template has `messages` or a watch, and so affects the turns of twins.
    fn has_active_templates(&self) -> bool {
        self.all.iter().any(|definition| definition.has_messages() || definition.has_watch())
    }

    pub(super) fn edited(&mut self, kind: DefinitionKind, has_active_templates: bool) {
        self.revision += 1;
        let is_active = kind == DefinitionKind::Template && has_active_templates;
        if is_active || matches!(kind, DefinitionKind::Rule | DefinitionKind::Series | DefinitionKind::Behaviour) {
            self.sweep_revision = self.revision;
        }
    }

    fn check_limits(&self, kind: DefinitionKind, size_bytes: usize) -> Result<(), Refusal> {
        let count = self.all.iter().filter(|definition| definition.kind == kind).count();
        let total_bytes = self.all.iter().map(|definition| compact_len(&definition.body)).sum();
        for (found, limit, what) in [
            (count, kind.count_max(), format!("definitions of kind {kind}")),
            (size_bytes, DEFINITION_BYTES_MAX, "bytes in this definition".to_owned()),
            (total_bytes, DEFINITIONS_BYTES_MAX, "bytes in all definitions".to_owned()),
        ] {
            if found > limit {
                return Err(beyond("", limit, format!("there would be {found} {what}; the limit is {limit}")));
            }
        }
        Ok(())
    }
}

/// Refuses a series' `keep` such as `6m`, since users often write `m` for months.
fn refuse_keep_in_minutes(series: &Value) -> Result<(), Refusal> {
    let keep = member_of(series, "keep").and_then(Value::as_str);
    let Some(count) = keep.and_then(|keep| keep.strip_suffix('m')?.parse::<u32>().ok()) else { return Ok(()) };
    let days = u64::from(count) * 31;
    Err(invalid("/keep", format!("{count}m is ambiguous: write {days}d for months, or PT{count}M for minutes")))
}

/// Converts the body's durations to ISO 8601 format, which is the stored form of a short duration such as
/// `5m`.
fn write_durations_in_iso(kind: DefinitionKind, body: &mut Value) {
    let Value::Object(members) = body else { return };
    for (name, value) in members {
        match (kind, &**name, value) {
            (DefinitionKind::Policy, "steps", Value::Array(steps)) => {
                for step in steps {
                    write_durations_in_iso(kind, step);
                }
            }
            (DefinitionKind::Rule, "for" | "silentFor", Value::String(text))
            | (DefinitionKind::Series, "step" | "keep", Value::String(text))
            | (DefinitionKind::Policy, "after" | "every", Value::String(text)) => {
                if let Some(ms) = duration_text::parse_short(text) {
                    *text = duration_text::write(ms).into();
                }
            }
            _ => {}
        }
    }
}

fn member_of<'a>(body: &'a Value, member: &str) -> Option<&'a Value> {
    body.as_object()?.get(member)
}
