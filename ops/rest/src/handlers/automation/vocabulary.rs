//! `/api/v1/vocabulary`: the texts that a user interface needs to display the devices and alarms of several sites.
//!
//! Templates, alarm texts and sites' conventions share one route, since every screen needs them together.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_automation::{AlarmWords, TwinFields};
use twin_core::id_pattern::IdPattern;
use twin_core::site::SiteProfile;
use twin_core::value::{Members, Value};
use twin_words::Language;
use utoipa::ToSchema;

use crate::RestState;
use crate::declaration::routes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::parse_site;

routes! {
    GET "/vocabulary" => get {
        scope: Read, cell: SiteParameter, site_tokens: SiteParameter, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getVocabulary", summary = "Reads the titles, units and alarm texts for the caller's sites",
            params(
                ("site" = Option<String>, Query, description = "Only for this site"),
                ("language" = Option<String>, Query, description = "`en` (the default), `de`, `es` or `zh`. Any other gives English"),
            ),
            responses((status = 200, description = "The vocabulary", body = Vocabulary<'_>)),
        )
    }
}

/// The texts of templates and rules in one language.
#[derive(Serialize, ToSchema)]
struct Vocabulary<'a> {
    /// The templates that describe properties, ordered by name. If several set the same member of a description, the
    /// first one wins. The description of a binding limit has `binding: true`.
    templates: Vec<TemplateTexts<'a>>,
    /// The display texts of each rule's alarm, by rule name.
    alarms: BTreeMap<String, AlarmTexts>,
    /// For each series that has a report: the property that it records, keyed by series name.
    series: BTreeMap<String, String>,
    /// Each site's time zone, locale and temperature unit, keyed by site id.
    sites: BTreeMap<String, SiteConventions<'a>>,
}

/// A template's property descriptions, and the twins that they apply to.
#[derive(Serialize, ToSchema)]
struct TemplateTexts<'a> {
    name: &'a str,
    title: Option<String>,
    /// The template's pattern for twin ids.
    id: Option<&'a str>,
    /// The template's `where` condition.
    condition: Option<&'a str>,
    /// A query condition that selects every twin whose id matches the pattern, and possibly other twins.
    candidates: Option<String>,
    #[schema(value_type = Object)]
    properties: Members,
}

/// The display texts of an alarm.
#[derive(Serialize, ToSchema)]
pub(super) struct AlarmTexts {
    /// The headline, in which `{device}` stands for the device's title.
    title: Option<String>,
    instruction: Option<String>,
    /// Predefined notes that a person can choose from when acknowledging the alarm.
    actions: Vec<String>,
    /// The first reported property that the rule reads.
    property: Option<String>,
}

impl From<AlarmWords> for AlarmTexts {
    fn from(AlarmWords { title, instruction, actions, property, .. }: AlarmWords) -> Self {
        Self { title, instruction, actions, property }
    }
}

/// A site's time zone, and its tags `locale` and `temperatureUnit`.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct SiteConventions<'a> {
    time_zone: Option<&'a str>,
    locale: Option<&'a str>,
    temperature_unit: Option<&'a str>,
}

impl<'a> From<&'a SiteProfile> for SiteConventions<'a> {
    fn from(profile: &'a SiteProfile) -> Self {
        let [locale, temperature_unit] =
            ["locale", "temperatureUnit"].map(|tag| profile.tags.get(tag).and_then(Value::as_str));
        Self { time_zone: profile.time_zone.as_deref(), locale, temperature_unit }
    }
}

pub(super) fn language(query: &QueryParameters) -> Language {
    query.get("language").and_then(Language::of).unwrap_or_default()
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let language = language(&query).code();

    let automation = rest.cluster.automation();
    let profiles = automation.profiles(query.get("site").map(parse_site).transpose()?)?;
    let sites: Vec<_> = profiles.iter().map(|(site, _)| site).collect();
    let definitions = sites.first().map(|site| automation.definitions_for(site)).transpose()?.unwrap_or_default();

    let templates = definitions.template_words(language, &sites).into_iter().map(|template| TemplateTexts {
        name: template.name.as_str(),
        title: template.title,
        id: template.pattern.map(IdPattern::as_str),
        condition: template.condition,
        candidates: template.pattern.map(IdPattern::wide_condition),
        properties: template.properties,
    });
    let rules = definitions.rules.iter().filter(|rule| rule.has_alarm());
    let rules = rules.filter(|rule| sites.iter().any(|site| rule.selects(TwinFields::Site(site.as_str()))));
    let series = definitions
        .kept_series()
        .filter_map(|(name, number, _)| Some((name.to_string(), definitions.property_of(number)?)));

    let body = Vocabulary {
        templates: templates.collect(),
        alarms: rules.map(|rule| (rule.name.to_string(), rule.words(language).into())).collect(),
        series: series.collect(),
        sites: profiles.iter().map(|(site, profile)| (site.to_string(), profile.into())).collect(),
    };
    json(StatusCode::OK, &body)
}
