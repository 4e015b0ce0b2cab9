//! Parses a policy, and checks it against the roles and sinks.

use std::sync::Arc;

use twin_automation::limits::READING_TIME_MIN;
use twin_automation::{
    Alarm, AlarmSource, Body, Definitions, Schedule, Selector, Sink, SinkFormat, SiteLookup, StoredDefinition,
    TwinFields, UNKNOWN_DEVICES_ALARM, beyond,
};
use twin_automation_engine::SiteZone;
use twin_cluster::feature::FeatureContext;
use twin_core::alarm::Severity;
use twin_core::ids::{DefinitionName, SiteId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::{Number, Value};
use twin_people::AddressBook;
use twin_sinks::mail_address;

use crate::limits::{COUNT_DEFAULT, COUNT_MAX, DELAY_MS_MAX, EVERY_MS_MIN, SITES_NAMED_MAX, STEPS_MAX};

/// Alarms that store staff cannot act on. Steps that target a role are skipped for these alarms, unless the policy
/// names the alarm.
const FOR_OPERATORS: [&str; 4] = ["behaviour-failed", "rule-failed", "template-failed", UNKNOWN_DEVICES_ALARM];

/// The site's state that determines which of a policy's steps apply.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Occasion {
    /// The site's local time, in seconds since 1970. `None` if the site has no time zone or the clock is not set; steps
    /// then apply at any hour.
    pub(crate) local_s: Option<i64>,
}

impl Occasion {
    /// Returns a site's current `Occasion`. Does blocking I/O.
    pub(crate) fn now(cell: &FeatureContext, site: &SiteId) -> Result<Self, Refusal> {
        let now = cell.clock().wall();
        let zone = SiteZone::own(&cell.site_profiles().of(site)?).filter(|_| now >= READING_TIME_MIN);
        let local_s = zone.map(|zone| now.get().div_euclid(1000) + i64::from(zone.offset_s(now)));
        Ok(Self { local_s })
    }
}

/// A notification policy: selects alarms, and defines who is notified and when.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    pub(crate) number: u64,
    pub(crate) revision: u64,
    selector: Selector,
    names: Option<Vec<String>>,
    except: Vec<String>,
    severities: Option<Vec<Severity>>,
    pub(crate) steps: Vec<Step>,
    /// The target to notify when a step reaches nobody.
    pub(crate) fallback: Target,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) to: Target,
    pub(crate) after_ms: u64,
    every_ms: u64,
    repeats: u64,
    during: Option<Schedule>,
    /// Whether the step is currently skipped for this alarm. It stays in the list, since each `Wait` refers to its step
    /// by index.
    pub(crate) is_skipped: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Role(DefinitionName),
    Address(String),
    Sink(DefinitionName),
}

impl Step {
    const fn once(to: Target, after_ms: u64) -> Self {
        Self { to, after_ms, every_ms: 0, repeats: 0, during: None, is_skipped: false }
    }

    /// Returns the step's next firing time later than `after_ms`, in milliseconds since the escalation began. Pass
    /// `None` to get the first firing. Returns `None` if no firing remains or the step is skipped.
    pub(crate) fn next_ms(&self, after_ms: Option<u64>) -> Option<u64> {
        let mut firings = (0..=self.repeats).map(|repeat| self.after_ms + repeat * self.every_ms);
        firings.find(|at_ms| Some(*at_ms) > after_ms && !self.is_skipped)
    }

    fn parse(value: &Value, at: Path) -> Result<Self, Refusal> {
        let body = Body::new(value, at, "a step", &["to", "after", "every", "count", "during"])?;
        let every_ms = body.duration_ms("every", EVERY_MS_MIN..=DELAY_MS_MAX)?;
        let count =
            body.read("count", &format!("an integer from 1 to {COUNT_MAX}, and needs `every`"), |count| match count {
                Value::Number(Number::Integer(count)) => {
                    every_ms.and(u64::try_from(*count).ok()).filter(|count| (1..=COUNT_MAX).contains(count))
                }
                _ => None,
            })?;
        Ok(Self {
            to: Target::parse(&body, "to")?,
            after_ms: body.duration_ms("after", 0..=DELAY_MS_MAX)?.unwrap_or(0),
            every_ms: every_ms.unwrap_or(0),
            repeats: every_ms.map_or(0, |_| count.unwrap_or(COUNT_DEFAULT)),
            during: Schedule::parse(&body)?,
            is_skipped: false,
        })
    }
}

impl Target {
    pub(crate) const fn role(&self) -> Option<&DefinitionName> {
        if let Self::Role(role) = self { Some(role) } else { None }
    }

    fn parse(body: &Body<'_>, member: &str) -> Result<Self, Refusal> {
        let expected = r#"one of {"role": NAME}, {"address": ADDRESS} and {"sink": NAME}"#;
        let target = body.read(member, expected, |value| {
            let (kind, text) = value.as_object().filter(|members| members.len() == 1)?.first_key_value()?;
            match &**kind {
                "role" => text.as_str()?.parse().ok().map(Self::Role),
                "address" => mail_address(text.as_str()?).map(Self::Address),
                "sink" => text.as_str()?.parse().ok().map(Self::Sink),
                _ => None,
            }
        })?;
        target.ok_or_else(|| body.invalid(member, format!("{member} is required: {expected}")))
    }

    /// Returns the reason why nothing can be sent to the target, if there is one.
    fn fault(&self, definitions: &Definitions, has_role: impl Fn(&DefinitionName) -> bool) -> Option<String> {
        match self {
            Self::Sink(name) if step_sink(definitions, name).is_none() => Some(format!(
                "there is no sink {name} of format webhook, chat or mqtt (an e-mail goes to a role or an address)"
            )),
            Self::Role(name) if !has_role(name) => Some(format!("there is no role {name}")),
            Self::Role(_) | Self::Address(_) if definitions.mail_sink().is_none() => {
                Some("there is no sink of format email, so nobody can get an e-mail".to_owned())
            }
            _ => None,
        }
    }
}

/// Finds a sink that accepts individual messages about alarms.
pub(crate) fn step_sink<'d>(definitions: &'d Definitions, name: &DefinitionName) -> Option<&'d Sink> {
    let sink = definitions.sinks.iter().find(|sink| sink.name == *name)?;
    matches!(sink.format, SinkFormat::Webhook | SinkFormat::Chat | SinkFormat::Mqtt).then_some(sink)
}

/// A target of a policy to which nothing can be sent.
pub(crate) struct TargetFault {
    /// The JSON pointer to the target in the policy.
    pub(crate) pointer: String,
    pub(crate) why: String,
}

impl Policy {
    pub(crate) fn parse(body: &Value) -> Result<Self, Refusal> {
        let body =
            Body::new(body, Path::root(), "a policy", &["where", "alarms", "except", "severity", "steps", "fallback"])?;

        let steps =
            body.read("steps", "an array", |steps| if let Value::Array(steps) = steps { Some(steps) } else { None })?;
        let steps = steps.ok_or_else(|| body.missing("steps"))?;
        if steps.is_empty() || steps.len() > STEPS_MAX {
            return Err(beyond("/steps", STEPS_MAX, format!("a policy has 1 to {STEPS_MAX} steps")));
        }

        let step = |(value, at): (&Value, usize)| Step::parse(value, body.path("steps").child(&at.to_string()));
        let list = |member| match body.texts(member)? {
            Some(texts) if texts.is_empty() => {
                Err(body.invalid(member, format!("{member} is empty, and would select nothing; omit it to select all")))
            }
            texts => Ok(texts),
        };
        let severity = |name: &&str| {
            let known =
                Severity::ALL.into_iter().find(|severity| *severity > Severity::Info && severity.name() == *name);
            known.ok_or_else(|| body.invalid("severity", "severity must list some of warning, major and critical"))
        };

        Ok(Self {
            number: 0,
            revision: 0,
            selector: Selector::parse(&body)?,
            names: list("alarms")?.map(|names| names.into_iter().map(str::to_owned).collect()),
            except: body.texts("except")?.into_iter().flatten().map(str::to_owned).collect(),
            severities: list("severity")?.map(|names| names.iter().map(severity).collect()).transpose()?,
            steps: steps.iter().zip(0..).map(step).collect::<Result<_, _>>()?,
            fallback: Target::parse(&body, "fallback")?,
        })
    }

    pub(crate) fn of_stored(stored: &StoredDefinition, sites: &SiteLookup) -> Result<Self, Refusal> {
        let mut policy = Self { number: stored.number, revision: stored.revision, ..Self::parse(&stored.body)? };
        policy.selector.bind(sites);
        Ok(policy)
    }

    /// The shortest delay of any step, in milliseconds. The steps with this delay are the policy's first steps.
    pub(crate) fn first_ms(&self) -> u64 {
        self.steps.iter().map(|step| step.after_ms).min().unwrap_or(0)
    }

    /// Returns the policy as it currently applies to an alarm of a twin or a site, or `None` if it does not apply.
    ///
    /// The fallback is added as a first step if the alarm reports a twin whose alarms would reach nobody, or if no
    /// first step applies.
    pub(crate) fn applied_to(
        self: &Arc<Self>,
        alarm: &Alarm,
        owner: TwinFields<'_>,
        occasion: Occasion,
    ) -> Option<Arc<Self>> {
        let audience = alarm.audience.as_deref();
        let is_selected = audience.is_some_and(|audience| audience.policies.contains(&self.number))
            || self.takes(&alarm.name, alarm.severity, owner);
        let is_unrouted = audience.is_some_and(|audience| audience.fallbacks.contains(&self.number));

        let skips_roles = alarm.source == AlarmSource::System
            && FOR_OPERATORS.contains(&alarm.name.as_str())
            && !self.names.as_ref().is_some_and(|names| names.contains(&alarm.name));
        let is_skipped = |step: &Step| {
            let is_outside =
                step.during.as_ref().zip(occasion.local_s).is_some_and(|(during, now_s)| !during.contains(now_s));
            is_outside || skips_roles && step.to.role().is_some()
        };
        if !is_unrouted && (!is_selected || !self.steps.iter().any(is_skipped)) {
            return is_selected.then(|| self.clone());
        }

        // Derive a distinct revision, so that any change to the effective steps counts as a policy edit, and a new step
        // has to be delivered and accepted.
        let mut policy =
            Self { revision: if is_unrouted { !self.revision } else { self.revision }, ..Self::clone(self) };
        policy.steps.retain(|_| is_selected);
        for (step, bit) in policy.steps.iter_mut().zip((0..u64::BITS).rev()) {
            step.is_skipped = is_skipped(step);
            policy.revision ^= u64::from(step.is_skipped) << bit;
        }

        let after_ms = if is_unrouted { 0 } else { self.first_ms() };
        let mut first = policy.steps.iter().filter(|step| !step.is_skipped && step.after_ms == after_ms);
        if !first.any(|step| !is_unrouted || step.to == self.fallback) {
            policy.steps.push(Step::once(self.fallback.clone(), after_ms));
        }
        Some(Arc::new(policy))
    }

    /// Returns whether the policy would select an alarm with this name, severity and owner.
    pub(crate) fn takes(&self, name: &str, severity: Severity, owner: TwinFields<'_>) -> bool {
        self.severities.as_ref().is_none_or(|severities| severities.contains(&severity))
            && self.names.as_ref().is_none_or(|names| names.iter().any(|own| own == name))
            && self.except.iter().all(|other| other != name)
            && self.selector.selects(owner)
    }

    /// Returns true if the policy could select a system alarm, which needs no rule. The alarms of buses and bridges end
    /// in `-offline`.
    pub(crate) fn takes_system_alarms(&self, twin: TwinFields<'_>) -> bool {
        let Some(names) = &self.names else { return self.takes("", Severity::Major, twin) };
        let is_of_system = |name: &String| {
            name.starts_with("unwatched-")
                || ["-offline", "-fault", "-failed", "-flapping", "-overruled"].iter().any(|end| name.ends_with(end))
        };
        names.iter().any(is_of_system) && self.selector.selects(twin)
    }

    /// Returns the policy's first target to which nothing can be sent, if any.
    pub(crate) fn fault(
        &self,
        definitions: &Definitions,
        has_role: impl Fn(&DefinitionName) -> bool,
    ) -> Option<TargetFault> {
        let steps = self.steps.iter().enumerate().map(|(at, step)| (format!("/steps/{at}/to"), &step.to));
        let mut targets = steps.chain([("/fallback".to_owned(), &self.fallback)]);
        targets.find_map(|(pointer, target)| Some(TargetFault { pointer, why: target.fault(definitions, &has_role)? }))
    }

    /// Returns warnings about an unusable target, a `where` that matches no site, and the sites in which a step or the
    /// fallback reaches nobody. The last check skips the default site, which every cluster has but few use.
    pub(crate) fn warnings(&self, definitions: &Definitions, book: &AddressBook) -> Vec<String> {
        let directory = &book.directory;
        let steps = self.steps.iter().zip(1..).map(|(step, at)| (format!("step {at}"), &step.to));

        let unstaffed = |(what, target): (String, &Target)| {
            let Target::Role(role) = target else { return None };
            let sites = directory.sites().iter().map(|(site, _)| site).filter(|site| !book.is_staffed(role, site));
            let is_covered = |site: &&str| *site != "default" && self.selector.selects(TwinFields::Site(site));
            let sites: Vec<&str> = sites.map(SiteId::as_str).filter(is_covered).collect();
            let named = sites[..sites.len().min(SITES_NAMED_MAX)].join(", ");
            let more = if sites.len() > SITES_NAMED_MAX {
                format!(" and {} more sites", sites.len() - SITES_NAMED_MAX)
            } else {
                String::new()
            };
            (!sites.is_empty()).then(|| {
                format!("{what} reaches nobody in {named}{more}: role {role} has nobody with an address there")
            })
        };

        let fault = self.fault(definitions, |role| directory.has_role(role)).map(|fault| fault.why);
        let covers_site =
            directory.sites().iter().any(|(site, _)| self.selector.selects(TwinFields::Site(site.as_str())));
        let fault = fault.or_else(|| (!covers_site).then(|| "`where` matches no site, so nobody is told".to_owned()));
        fault
            .into_iter()
            .chain(steps.chain([("the fallback".to_owned(), &self.fallback)]).filter_map(unstaffed))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use twin_testkit::generated::assert_folder_keys;

    use super::Policy;

    fn error(body: &str) -> String {
        let body = twin_core::json::parse(body.as_bytes(), "the definition").unwrap();
        Policy::parse(&body).map(drop).unwrap_err().to_string()
    }

    #[test]
    fn the_manual_has_the_keys_of_policies() {
        assert_folder_keys("Policy", &[("", &error(r#"{"x": 1}"#)), ("steps.", &error(r#"{"steps": [{"x": 1}]}"#))]);
    }
}
