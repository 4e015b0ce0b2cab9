//! Predicts whether an alarm would reach a person.

use std::collections::BTreeSet;
use std::sync::Arc;

use twin_automation::{Audience, Definitions, Rule, Sink, SiteLookup, TwinFields};
use twin_core::alarm::Severity;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::refusal::Refusal;
use twin_people::AddressBook;

use crate::policy::{Policy, Target, step_sink};

/// A snapshot of the policies, sinks and addresses, either current or from a draft.
pub struct AlarmReach {
    definitions: Arc<Definitions>,
    policies: Vec<Policy>,
    book: Arc<AddressBook>,
    /// The addresses that count as unreachable.
    pub rejected: BTreeSet<String>,
}

impl AlarmReach {
    /// Creates a snapshot, parsing the policies in `definitions`.
    pub fn new(definitions: Arc<Definitions>, sites: &SiteLookup, book: Arc<AddressBook>) -> Result<Self, Refusal> {
        let policies =
            definitions.policies.iter().map(|stored| Policy::of_stored(stored, sites)).collect::<Result<_, _>>()?;
        Ok(Self { definitions, policies, book, rejected: BTreeSet::new() })
    }

    /// Returns true if alarm notifications are configured at all. If not, people are expected to read alarms in the
    /// console.
    pub fn is_in_use(&self) -> bool {
        let definitions = &self.definitions;
        !self.policies.is_empty()
            || definitions.sinks.iter().any(Sink::sends_alarms)
            || definitions.has_watch()
            || definitions.mail_sink().is_some()
    }

    /// Returns true if delivery to `sink` counts as reaching a person. A sink without `pages` may be just an archive,
    /// so it does not count if a notification policy or a watch exists.
    fn is_person(&self, sink: &Sink) -> bool {
        let is_strict = || !self.policies.is_empty() || self.definitions.has_watch();
        sink.sends_alarms() && (sink.pages || !is_strict())
    }

    /// Returns the reason why a twin's alarm would reach nobody, or `None` if it would reach a person.
    pub fn fault(&self, alarm: &str, severity: Severity, site: &SiteId, twin: TwinFields<'_>) -> Option<&'static str> {
        let sinks = self.definitions.sinks.iter().filter(|sink| self.is_person(sink) && sink.selects(twin));
        let policies = self.policies.iter().filter(|policy| policy.takes(alarm, severity, twin));
        let targets = policies.flat_map(|policy| {
            let first = policy.steps.iter().filter(|step| step.after_ms == policy.first_ms());
            first.map(|step| &step.to).chain([&policy.fallback])
        });
        let mut routes = sinks.map(is_active).chain(targets.map(|target| self.reaches(target, site))).peekable();
        if routes.peek().is_none() {
            return Some("no policy or paging sink takes the alarm");
        }
        (!routes.any(|is_open| is_open))
            .then_some("the alarm's sinks are paused or missing, or it has nobody in the site whose address works")
    }

    /// The policies and sinks that would get an alarm.
    pub fn audience(&self, alarm: &str, severity: Severity, owner: TwinFields<'_>) -> Audience {
        let sinks = self.definitions.sinks.iter().filter(|sink| sink.sends_alarms() && sink.selects(owner));
        let policies = self.policies.iter().filter(|policy| policy.takes(alarm, severity, owner));
        Audience {
            policies: policies.map(|policy| policy.number).collect(),
            sinks: sinks.map(|sink| sink.number).collect(),
            ..Audience::default()
        }
    }

    /// Returns the policies whose fallbacks reach a person at `site`. If no fallback does, returns all policies, so
    /// that they keep retrying.
    pub fn fallbacks(&self, site: &SiteId) -> BTreeSet<u64> {
        let works = |policy: &Policy| self.reaches(&policy.fallback, site);
        let none_works = !self.policies.iter().any(works);
        self.policies.iter().filter(|policy| none_works || works(policy)).map(|policy| policy.number).collect()
    }

    /// Removes from `idle` the policies that would select any alarm of `twin`, whether a rule's alarm or a system
    /// alarm.
    pub fn retain_idle(&self, idle: &mut BTreeSet<DefinitionName>, twin: TwinFields<'_>) {
        for (policy, stored) in self.policies.iter().zip(&self.definitions.policies) {
            let takes = |rule: &Rule| {
                rule.severity.is_some_and(|severity| policy.takes(rule.name.as_str(), severity, twin))
                    && rule.selects(twin)
            };
            if idle.contains(&stored.name)
                && (policy.takes_system_alarms(twin) || self.definitions.rules.iter().any(takes))
            {
                idle.remove(&stored.name);
            }
        }
    }

    /// Returns the warnings of all policies, such as steps that reach nobody in some sites, each prefixed with its
    /// policy's name.
    pub fn warnings(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (policy, stored) in self.policies.iter().zip(&self.definitions.policies) {
            let warnings = policy.warnings(&self.definitions, &self.book);
            all.extend(warnings.iter().map(|warning| format!("policy {}: {warning}", stored.name)));
        }
        all
    }

    fn reaches(&self, target: &Target, site: &SiteId) -> bool {
        match target {
            Target::Sink(name) => step_sink(&self.definitions, name).is_some_and(is_active),
            Target::Role(role) if !self.book.is_staffed(role, site) => false,
            Target::Role(role)
                if !self.rejected.is_empty() && self.book.addresses(role, site).is_subset(&self.rejected) =>
            {
                false
            }
            Target::Address(address) if self.rejected.contains(address) => false,
            Target::Role(_) | Target::Address(_) => self.definitions.mail_sink().is_some_and(is_active),
        }
    }
}

const fn is_active(sink: &Sink) -> bool {
    sink.paused.is_none()
}
