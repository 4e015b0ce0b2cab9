//! The titles, units and labels that templates give a twin's properties.

use std::collections::BTreeMap;

use twin_core::id_pattern::IdPattern;
use twin_core::ids::{DefinitionName, SiteId, TwinId};
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};

use super::{Definitions, InitialValues, Template, draft, own_limits};
use crate::body::Body;
use crate::definitions::wording::{AlarmWords, is_line};
use crate::fields::TwinFields;
use crate::limits::{SERIES_DECIMALS_MAX, TITLE_CHARS_MAX};

/// A template with a title. A site's devices are grouped by these templates.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct DeviceKind {
    /// The template's name.
    pub name: DefinitionName,
    /// The template's title.
    pub title: String,
    /// A query condition that selects the template's twins in the site.
    pub condition: String,
    /// The descriptions of properties.
    pub properties: Members,
}

/// A human-readable description of a twin, derived from the definitions.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct TwinDescription {
    /// The descriptions of properties.
    pub properties: Members,
    /// The name and `when` condition of each rule that selects the twin and has an alarm. Rules about silence have no
    /// `when`, and are omitted.
    pub rules: Vec<(DefinitionName, String)>,
}

/// A template's texts in one language, with the selectors of the twins that they apply to.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TemplateWords<'a> {
    /// The template's name.
    pub name: &'a DefinitionName,
    /// The template's `id`.
    pub pattern: Option<&'a IdPattern>,
    /// The template's `where`.
    pub condition: Option<&'a str>,
    /// The template's title.
    pub title: Option<String>,
    /// The descriptions of properties.
    pub properties: Members,
}

/// A member of a template's `translations`.
#[derive(Clone, Debug, Default)]
pub(super) struct Translation {
    title: Option<String>,
    pub(super) properties: Members,
    /// The translated alarm texts of watches, by property.
    pub(super) watches: BTreeMap<String, AlarmWords>,
}

impl Translation {
    pub(super) fn parse(body: &Body<'_>, described: &Members) -> Result<Self, Refusal> {
        let mut properties = body.read("properties", "an object", Value::as_object)?.cloned().unwrap_or_default();
        let mut watches = BTreeMap::new();
        for (name, value) in &mut properties {
            if !described.contains_key(name) {
                return Err(body.invalid("properties", format!("the template does not describe a property {name:?}")));
            }
            let at = body.path("properties").child(name);
            let own = Body::new(value, at.clone(), "a property's translation", &["title", "labels", "watch"])?;
            check(value, at)?;

            if let Some(watch) = own.get("watch") {
                let stated = described[name].as_object().and_then(|description| description.get("watch"));
                if stated.is_none_or(|stated| *stated == Value::Bool(false)) {
                    return Err(own.invalid("watch", format!("the property {name:?} has no watch")));
                }
                let words = Body::new(watch, own.path("watch"), "a watch's translation", &["instruction", "actions"])?;
                watches.insert(name.to_string(), AlarmWords::parse(&words)?);
            }
            if let Value::Object(members) = value {
                members.remove("watch");
            }
        }
        Ok(Self { title: short_text(body, "title")?.map(str::to_owned), properties, watches })
    }
}

impl Template {
    fn translated(&self, language: &str) -> TemplateWords<'_> {
        let Translation { title, mut properties, .. } = self.translations.get(language).cloned().unwrap_or_default();
        InitialValues::fill(&mut properties, &self.properties);
        TemplateWords {
            name: &self.name,
            pattern: self.pattern.as_ref(),
            condition: self.condition.as_deref(),
            title: title.or_else(|| self.title.clone()),
            properties,
        }
    }
}

pub(super) fn short_text<'a>(body: &Body<'a>, member: &str) -> Result<Option<&'a str>, Refusal> {
    body.read(member, &format!("one line of at most {TITLE_CHARS_MAX} characters"), |value| {
        value.as_str().filter(|text| is_line(text, TITLE_CHARS_MAX))
    })
}

/// Checks a property's description.
pub(super) fn check(value: &Value, at: Path) -> Result<Body<'_>, Refusal> {
    let body = Body::new(
        value,
        at,
        "a property's description",
        &[
            "title",
            "unit",
            "decimals",
            "min",
            "max",
            "minTag",
            "maxTag",
            "limitRange",
            "labels",
            "list",
            "absolute",
            "watch",
            "maxAge",
        ],
    )?;

    short_text(&body, "title")?;
    short_text(&body, "unit")?;
    body.read("decimals", &format!("an integer from 0 to {SERIES_DECIMALS_MAX}"), |value| {
        (0..=SERIES_DECIMALS_MAX).find(|decimals| *value == Value::from(i64::from(*decimals)))
    })?;
    for flag in ["list", "absolute"] {
        body.flag(flag)?;
    }
    body.read("labels", "an object with a short text for each value", |value| {
        value
            .as_object()?
            .values()
            .all(|label| label.as_str().is_some_and(|text| is_line(text, TITLE_CHARS_MAX)))
            .then_some(())
    })?;

    let number = |member| body.read(member, "a number", |value| own_limits::number(value.into()));
    if number("min")?.zip(number("max")?).is_some_and(|(min, max)| min > max) {
        return Err(body.invalid("min", "min must not be greater than max"));
    }

    Ok(body)
}

impl Definitions {
    /// The unit of each property that a template gives one.
    pub fn units(&self) -> Vec<(Path, String)> {
        let described = self.templates.iter().flat_map(|template| &template.properties);
        let with_unit = described.filter_map(|(name, description)| {
            Some((Path::from_keys(name.split('.')), description.as_object()?.get("unit")?.as_str()?.to_owned()))
        });
        with_unit.collect()
    }

    /// Returns the texts, in `language`, of the templates that describe properties and may select twins of these sites.
    /// The description of each property with a binding limit gets the member `binding`.
    pub fn template_words<'a>(&'a self, language: &str, sites: &[&SiteId]) -> Vec<TemplateWords<'a>> {
        let is_relevant = |template: &&Template| {
            !template.properties.is_empty()
                && sites.iter().any(|site| template.selector.selects(TwinFields::Site(site.as_str())))
        };
        let words = |template: &'a Template| {
            let mut words = template.translated(language);
            for property in
                self.limited.iter().filter(|property| property.binding_templates().any(|name| *name == template.name))
            {
                if let Some(Value::Object(description)) = words.properties.get_mut(&*property.name) {
                    description.insert("binding".into(), Value::Bool(true));
                }
            }
            words
        };
        self.templates.iter().filter(is_relevant).map(words).collect()
    }

    /// The templates with a title that may select twins of a site.
    pub fn device_kinds(&self, site: &SiteId) -> Vec<DeviceKind> {
        let kind = |template: &Template| {
            let by_id = template.pattern.as_ref().map(|pattern| pattern.condition_in(site));
            let parts =
                [Some(format!("site = '{site}'")), by_id, template.condition.as_ref().map(|text| format!("({text})"))];
            Some(DeviceKind {
                name: template.name.clone(),
                title: template.title.clone()?,
                condition: parts.into_iter().flatten().collect::<Vec<_>>().join(" AND "),
                properties: template.properties.clone(),
            })
        };
        self.templates
            .iter()
            .filter(|template| template.selector.selects(TwinFields::Site(site.as_str())))
            .filter_map(kind)
            .collect()
    }

    /// Describes a twin with these tags.
    pub fn describe(&self, id: &TwinId, site: &SiteId, tags: &Members) -> TwinDescription {
        self.describe_in("", id, site, tags)
    }

    /// Like [`Self::describe`], with the translations into a language.
    pub fn describe_in(&self, language: &str, id: &TwinId, site: &SiteId, tags: &Members) -> TwinDescription {
        let twin = draft(id, site, tags);
        let mut properties = Members::new();
        for template in self.templates.iter().filter(|template| template.selects(&twin)) {
            let mut own = template.translated(language).properties;
            // A twin's watch comes from a single template, and is not merged.
            for (name, description) in &mut own {
                let has_watch =
                    properties.get(name).and_then(Value::as_object).is_some_and(|first| first.contains_key("watch"));
                if let (true, Value::Object(description)) = (has_watch, description) {
                    description.remove("watch");
                }
            }
            InitialValues::fill(&mut properties, &own);
        }

        for limit in self.limit_tags(id, TwinFields::Live(&twin)) {
            if let Some((Value::Object(description), own @ Value::Number(_))) =
                properties.get_mut(&*limit.property).zip(tags.get(&*limit.tag))
            {
                description.insert(if limit.is_max { "max" } else { "min" }.into(), own.clone());
            }
        }

        let rules = self.rules.iter().filter(|rule| rule.severity.is_some() && rule.selects(TwinFields::Live(&twin)));
        TwinDescription {
            properties,
            rules: rules
                .filter_map(|rule| Some((rule.name.clone(), rule.when_text(TwinFields::Live(&twin))?)))
                .collect(),
        }
    }
}
