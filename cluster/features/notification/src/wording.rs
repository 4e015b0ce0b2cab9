//! Formats an alarm and its values in a site's language and units.

use twin_automation::{Alarm, AlarmSource, AlarmWords, Definitions, SENSOR_ALARM, TwinFields};
use twin_automation_engine::SiteZone;
use twin_cluster::feature::FeatureContext;
use twin_core::ids::{SiteId, TwinId};
use twin_core::json::to_compact;
use twin_core::refusal::Refusal;
use twin_core::site::SiteProfile;
use twin_core::value::{Members, Value};
use twin_words::Language;

use crate::site_pass::with_owner;

/// Returns the display texts of an alarm, from its rule or from the built-in defaults.
pub fn alarm_words(definitions: &Definitions, alarm: &Alarm, language: Language) -> AlarmWords {
    let name = alarm.name.as_str();
    let rule = definitions.rules.iter().find(|rule| alarm.source == AlarmSource::Rule && rule.name.as_str() == name);
    let mut words = rule.map_or_default(|rule| rule.words(language.code()));

    if alarm.source == AlarmSource::System || alarm.source == AlarmSource::Device && name == SENSOR_ALARM {
        // All `unwatched-CAUSE` alarms share one set of texts, and so do all `PART-offline` alarms.
        let ids = [
            Some(name),
            name.starts_with("unwatched-").then_some("unwatched"),
            name.ends_with("-offline").then_some("outage"),
        ];
        let text = |part| ids.iter().flatten().find_map(|id| language.get(&format!("alarm.{id}.{part}")));
        words.title = text("title").map(|title| title.replace("{part}", name.trim_end_matches("-offline")));
        // Each cause has a headline of its own, so that the end of one alarm is not read as the end of another.
        if let Some(reason) = text("reason").filter(|_| language.get(&format!("alarm.{name}.title")).is_none()) {
            words.title = words.title.map(|title| format!("{title}: {reason}"));
        }
        words.instruction = text("instruction")
            .map(str::to_owned)
            .or_else(|| Some(language.say("There is a technical problem. Tell your IT contact.", &[])));
    }

    if words.actions.is_empty() {
        words.actions = vec![
            language.say("I am checking it", &[]),
            language.say("Cause fixed", &[]),
            language.say("Technician called", &[]),
        ];
    }
    words
}

/// The language, time zone and temperature scale of a message. The default is English, UTC and the stored units.
#[derive(Clone)]
pub(crate) struct Style {
    pub(crate) language: Language,
    pub(crate) zone: SiteZone,
    /// The temperature scale: `C` or `F`. Any other value, such as an empty string, keeps the stored units.
    scale: String,
}

impl Style {
    pub(crate) fn of(profile: &SiteProfile) -> Self {
        let tag = |name| profile.tags.get(name).and_then(Value::as_str).unwrap_or_default();
        Self {
            language: Language::of(tag("locale")).unwrap_or_default(),
            zone: SiteZone::of(profile),
            scale: tag("temperatureUnit").trim_start_matches('°').to_ascii_uppercase(),
        }
    }
}

impl Default for Style {
    fn default() -> Self {
        Self::of(&SiteProfile::default())
    }
}

/// The texts for one alarm. If a title is empty, the id is shown instead.
#[derive(Clone, Default)]
pub(crate) struct Wording {
    pub(crate) style: Style,
    pub(crate) site: String,
    pub(crate) twin: String,
    /// See [`unwatched_devices`].
    pub(crate) unwatched: Vec<String>,
    pub(crate) alarm: AlarmWords,
    /// The descriptions of the properties in the alarm's details.
    pub(crate) properties: Members,
}

fn plain(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(", "),
        _ => value.as_str().map_or_else(|| to_compact(value), str::to_owned),
    }
}

/// Returns the titles of the devices named by an alarm about unwatched devices. Uses the id of a device without a
/// title. Does blocking I/O.
pub(crate) fn unwatched_devices(cell: &FeatureContext, site: &SiteId, alarm: &Alarm) -> Result<Vec<String>, Refusal> {
    let details = alarm.details.as_object().filter(|_| alarm.audience.is_some());
    let Some(Value::Array(ids)) = details.and_then(|details| details.get("devices")) else { return Ok(Vec::new()) };
    let title = |id: &str| {
        let Ok(twin) = TwinId::new(id) else { return Ok(id.to_owned()) };
        let title = |owner: TwinFields<'_>| owner.title().unwrap_or(id).to_owned();
        with_owner(cell, site, Some(&twin), title)
    };
    ids.iter().filter_map(Value::as_str).map(title).collect()
}

impl Wording {
    /// Reads the texts for an alarm. Does blocking I/O.
    pub(crate) fn read(
        cell: &FeatureContext,
        definitions: &Definitions,
        (site, twin): (&SiteId, Option<&TwinId>),
        alarm: &Alarm,
        style: Style,
    ) -> Result<Self, Refusal> {
        let tags = with_owner(cell, site, twin, |owner| owner.tags()?.as_object().cloned())?.unwrap_or_default();
        let described = twin.map(|twin| definitions.describe_in(style.language.code(), twin, site, &tags));
        let mut properties = described.unwrap_or_default().properties;
        properties.retain(|name, _| alarm.details.as_object().is_some_and(|details| details.contains_key(name)));
        Ok(Self {
            site: cell.sites().site_stale(site).map_or_default(|site| site.title),
            twin: tags.get("title").and_then(Value::as_str).unwrap_or_default().to_owned(),
            unwatched: unwatched_devices(cell, site, alarm)?,
            alarm: alarm_words(definitions, alarm, style.language),
            properties,
            style,
        })
    }

    /// A line for each of an alarm's details.
    pub(crate) fn details(&self, alarm: &Alarm) -> Vec<String> {
        let language = self.style.language;
        match &alarm.details {
            Value::Null => Vec::new(),
            Value::Object(members) if alarm.audience.is_some() && members.contains_key("unwatched") => {
                let shown = |name: &str| members.get(name).map_or_default(plain);
                let [count, rules, reason] = ["unwatched", "rules", "reason"].map(shown);
                let devices = if self.unwatched.is_empty() { shown("devices") } else { self.unwatched.join(", ") };
                let values = [("rules", rules.as_str()), ("count", &count), ("devices", &devices)];

                // The stored reason is English. Other languages have a sentence for each cause.
                let translated =
                    language.get(&format!("alarm.{}.reason", alarm.name)).filter(|_| language != Language::default());
                let reason = translated.map_or(reason, str::to_owned);
                vec![
                    if rules.is_empty() {
                        language.say("Devices: {count} ({devices})", &values)
                    } else {
                        language.say("Devices not monitored by {rules}: {count} ({devices})", &values)
                    },
                    language.say("Reason: {reason}", &[("reason", &reason)]),
                ]
            }
            Value::Object(members) => {
                let descriptions = self.properties.values().filter_map(Value::as_object);
                let tags = descriptions.flat_map(|own| [own.get("minTag"), own.get("maxTag")]);
                let limits: Vec<&str> = tags.flatten().filter_map(Value::as_str).collect();
                let values = members
                    .iter()
                    .filter(|(name, _)| self.properties.contains_key(*name) || !limits.contains(&&***name));
                values.map(|(name, value)| self.detail(name, value, alarm.limits.get(name))).collect()
            }
            other => vec![plain(other)],
        }
    }

    fn detail(&self, name: &str, value: &Value, limit: Option<&Value>) -> String {
        let language = self.style.language;
        let Some(description) = self.properties.get(name).and_then(Value::as_object) else {
            let value = if value.as_f64().is_some() {
                plain(value).replace('.', language.decimal_mark())
            } else {
                plain(value)
            };
            return match name {
                "reason" => language.say("Reason: {reason}", &[("reason", &value)]),
                "property" => format!("{}: {value}", language.say("Value", &[])),
                _ => language.say("{name} then: {value}", &[("name", name), ("value", &value)]),
            };
        };

        let title = description.get("title").and_then(Value::as_str).unwrap_or(name);
        let shown = self.value(name, value, description);
        match limit.map(|limit| self.value(name, limit, description)) {
            Some(limit) => language.say(
                "{name} was {value}; the limit is {limit}",
                &[("name", title), ("value", &shown), ("limit", &limit)],
            ),
            None => language.say("{name} was {value}", &[("name", title), ("value", &shown)]),
        }
    }

    /// Formats a value in the site's units. Unless `description` sets `absolute`, only the rule's own reading is
    /// converted, since any other value may be a temperature difference.
    fn value(&self, name: &str, value: &Value, description: &Members) -> String {
        let label = description.get("labels").and_then(|labels| labels.as_object()?.get(&*plain(value)));
        let (None, Some(stored)) = (label, value.as_f64()) else { return plain(label.unwrap_or(value)) };
        let is_reading = self.alarm.property.as_deref() == Some(name);
        let is_absolute = description.get("absolute").map_or(is_reading, |flag| *flag == Value::Bool(true));
        let decimals = description.get("decimals").and_then(|decimals| plain(decimals).parse().ok());
        let unit = description.get("unit").and_then(Value::as_str).unwrap_or_default();
        let (shown, unit, decimals) = match (unit, self.style.scale.as_str()) {
            ("°C", "F") if is_absolute => (stored * 1.8 + 32.0, "°F", decimals.or(Some(1))),
            ("°F", "C") if is_absolute => ((stored - 32.0) / 1.8, "°C", decimals.or(Some(1))),
            _ => (stored, unit, decimals),
        };
        format!("{} {unit}", self.style.language.number(shown, decimals)).trim_end().to_owned()
    }
}
