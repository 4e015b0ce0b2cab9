//! Parses the request body that starts a bulk change.

use twin_changes::limits::CHANGE_SETTLE_DEFAULT;
use twin_changes::{ChangePlan, ChangeTargets, RolloutOptions, RolloutWave, WaveAdvanceRule};
use twin_core::duration_text;
use twin_core::ids::{ChangeId, SiteId};
use twin_core::path::Path;
use twin_core::time_text::parse_time;
use twin_core::value::{Members, Number, Value};
use twin_query::ParsedQuery;
use utoipa::ToSchema;

use super::method;
use crate::limits::{CHANGE_SETTLE_MAX, CHANGE_WAVE_SITES_MAX, CHANGE_WAVES_MAX, CHANGE_WHERE_CHARACTERS_MAX};
use crate::openapi::section_schema::SectionInput;
use crate::request::body::{members, members_at, without_reserved};
use crate::request::problem::HttpProblem;
use crate::routes::twins::queries::bad_query_problem;

/// A change of many twins.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a body that is read by hand, to name what is wrong in it")]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = ChangeInput)]
pub(crate) struct PlanBody {
    /// A name for the change, which also makes retries safe: the same change with the same id is started only once.
    #[schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$", example = "prices-1223")]
    id: String,
    /// A query condition (see docs/queries.md). The change applies to the twins that match it when the change starts.
    #[schema(min_length = 1, max_length = 8000, example = "tags.sku = '4711'")]
    r#where: Option<String>,
    /// Instead of `where`: `true` means that the twins are uploaded with `PUT /api/v1/changes/{id}/twins`, each with
    /// its own values.
    list: Option<bool>,
    /// Merge patch of `desired`.
    desired: Option<SectionInput>,
    /// Merge patch of `tags`.
    tags: Option<SectionInput>,
    /// Instead of `desired` and `tags`: a method to call on each device, at most once. Not allowed with `list` or
    /// `settle`.
    method: Option<twin_api::changes::ChangeMethod>,
    /// The earliest start time, by the node's clock.
    #[schema(format = DateTime)]
    start_at: Option<String>,
    /// The waves, in rollout order; the last must be `{"percent": 100}`. By default all twins are changed at once.
    #[schema(max_items = 16)]
    waves: Option<Vec<WaveBody>>,
    /// The condition for starting the next wave, checked once all devices have responded or `settle` has elapsed. If
    /// omitted, the next wave always starts at that point.
    next: Option<NextBody>,
    /// The condition that pauses the change, checked continuously.
    halt: Option<HaltBody>,
    /// Number of devices in a wave that must respond before `next` and `halt` are evaluated (all devices, in a smaller
    /// wave); 1 by default.
    #[schema(minimum = 1, maximum = 10_000_000)]
    at_least: Option<u64>,
    /// How long the devices of a wave have to respond, as an ISO 8601 duration; 30 minutes by default, 30 days at most.
    #[schema(
        example = "PT30M",
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    settle: Option<String>,
    /// The soak time: how long to wait after a wave has passed before checking `next` and `halt` again. An ISO 8601
    /// duration of at most 30 days; none by default. Needs at least two waves.
    #[schema(
        example = "PT10M",
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    soak: Option<String>,
    /// Pauses before each wave after the first, until `POST /api/v1/changes/{id}/approve`. Needs at least two waves.
    approve: Option<bool>,
    /// Prefetches the uploaded content that `desired` references to each wave's gateways before the wave's twins are
    /// patched. The value is the longest wait for the downloads, as an ISO 8601 duration of at most 30 days.
    #[schema(
        example = "PT6H",
        max_length = 32,
        pattern = "^([0-9]+[smhd]|P([0-9]+D)?(T([0-9]+H)?([0-9]+M)?([0-9]+S)?)?)$"
    )]
    prefetch: Option<String>,
    /// A query condition. A patched twin counts as applied only while it matches the condition.
    #[schema(min_length = 1, max_length = 8000, example = "properties.reported.version = '2.1'")]
    applied_if: Option<String>,
    /// A query condition. A patched twin counts as rejected while it matches the condition.
    #[schema(min_length = 1, max_length = 8000, example = "properties.reported.selfTest.passed = false")]
    failed_if: Option<String>,
}

/// A wave: whole sites that are changed together. Specify either `sites` or `percent`.
#[derive(ToSchema)]
#[allow(dead_code, reason = "as above")]
#[serde(deny_unknown_fields)]
#[schema(as = ChangeWave)]
pub(crate) struct WaveBody {
    /// The ids of the wave's sites.
    #[schema(min_items = 1, max_items = 1000)]
    sites: Option<Vec<String>>,
    /// Adds sites until this wave and the earlier ones cover this percentage of all twins.
    #[schema(minimum = 0.01, maximum = 100)]
    percent: Option<f64>,
}

/// The condition for starting the next wave.
#[derive(ToSchema)]
#[allow(dead_code, reason = "as above")]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = ChangeNext)]
pub(crate) struct NextBody {
    /// Percentage of devices that must have applied the change. Offline devices that have not responded do not count.
    #[schema(minimum = 0.01, maximum = 100)]
    applied_percent: f64,
}

/// The condition for pausing a change.
#[derive(ToSchema)]
#[allow(dead_code, reason = "as above")]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = ChangeHalt)]
pub(crate) struct HaltBody {
    /// The change pauses if more than this percentage of the responding devices reject it.
    #[schema(minimum = 0, maximum = 100)]
    rejected_percent: f64,
}

const MEMBERS: [&str; 17] = [
    "id",
    "where",
    "list",
    "desired",
    "tags",
    "method",
    "startAt",
    "waves",
    "next",
    "halt",
    "atLeast",
    "settle",
    "soak",
    "approve",
    "prefetch",
    "appliedIf",
    "failedIf",
];

/// Parses a request body into a change's id and plan. Null members count as absent.
pub(super) fn read(body: Value) -> Result<(ChangeId, ChangePlan), HttpProblem> {
    let mut given = members(body, &MEMBERS, "a change")?;
    given.retain(|_, value| *value != Value::Null);
    let id = match given.remove("id") {
        Some(Value::String(id)) => {
            ChangeId::new(&id).map_err(|error| HttpProblem::rule("id", "/id", error.to_string()))?
        }
        _ => {
            return Err(HttpProblem::rule(
                "missing-member",
                "/id",
                "id is required and must be a string, such as \"prices-1223\"",
            ));
        }
    };

    let targets = targets(&mut given)?;
    let tags = section(&mut given, "tags")?;
    let desired = section(&mut given, "desired")?;
    let method = given.remove("method").map(method::read).transpose()?;

    match (&targets, tags.is_none() && desired.is_none()) {
        (ChangeTargets::Where(_), true) if method.is_some() && !given.contains_key("settle") => {}
        _ if method.is_some() => {
            let detail =
                "a change that calls a method requires `where`, and cannot have `list`, `desired`, `tags` or `settle`";
            return Err(HttpProblem::rule("method", "/method", detail));
        }
        (ChangeTargets::List, false) => {
            return Err(HttpProblem::rule(
                "list",
                "/list",
                "`desired` and `tags` are not allowed with `list`, because the list provides each twin's values",
            ));
        }
        (ChangeTargets::List, true) | (_, false) => {}
        (_, true) => {
            return Err(HttpProblem::rule(
                "missing-member",
                "/desired",
                "a change must set `desired`, `tags` or both, or call a `method`",
            ));
        }
    }

    let start_at = match text(&mut given, "startAt", "a timestamp such as \"2026-12-24T00:00:00+01:00\"")? {
        None => None,
        Some(at) => Some(parse_time(&at).ok_or_else(|| {
            HttpProblem::rule(
                "time",
                "/startAt",
                format!("{at:?} is not an RFC 3339 timestamp such as \"2026-12-24T00:00:00+01:00\""),
            )
        })?),
    };

    let waves = waves(given.remove("waves"))?;
    let next_applied = percent_of(&mut given, "next", "appliedPercent", 1)?;
    let halt_rejected = percent_of(&mut given, "halt", "rejectedPercent", 0)?;
    let at_least = match given.remove("atLeast") {
        None => 1,
        Some(Value::Number(Number::Integer(count))) if (1..=10_000_000).contains(&count) => count.cast_unsigned(),
        Some(_) => {
            return Err(HttpProblem::rule(
                "bad-number",
                "/atLeast",
                "atLeast must be a number of devices from 1 to 10000000",
            ));
        }
    };
    let settle_default_ms = if method.is_some() { 0 } else { CHANGE_SETTLE_DEFAULT.as_millis() as u64 };
    let settle_ms = duration_ms(&mut given, "settle")?.unwrap_or(settle_default_ms);
    let rule = WaveAdvanceRule { next_applied, halt_rejected, at_least, settle_ms };

    let options = options(&mut given, waves.len())?;
    if method.is_some() && options.has_prefetch_or_conditions() {
        let detail = "a change that calls a method cannot have `prefetch`, `appliedIf` or `failedIf`";
        return Err(HttpProblem::rule("method", "/method", detail));
    }

    Ok((id, ChangePlan { targets, tags, desired, start_at, waves, rule, method, job: None, options }))
}

fn options(given: &mut Members, wave_count: usize) -> Result<RolloutOptions, HttpProblem> {
    let needs_approval = match given.remove("approve") {
        None => false,
        Some(Value::Bool(approve)) => approve,
        Some(_) => return Err(HttpProblem::rule("not-a-boolean", "/approve", "approve must be true or false")),
    };
    let options = RolloutOptions {
        prefetch_ms: duration_ms(given, "prefetch")?,
        applied_if: condition(given, "appliedIf")?,
        failed_if: condition(given, "failedIf")?,
        soak_ms: duration_ms(given, "soak")?.unwrap_or(0),
        needs_approval,
    };
    if options.has_gates() && wave_count < 2 {
        let detail = "`soak` and `approve` hold a change between its waves, so they need at least two waves";
        return Err(HttpProblem::rule("waves", if needs_approval { "/approve" } else { "/soak" }, detail));
    }
    Ok(options)
}

fn duration_ms(given: &mut Members, member: &str) -> Result<Option<u64>, HttpProblem> {
    let Some(duration) = text(given, member, "an ISO 8601 duration such as \"PT30M\"")? else { return Ok(None) };
    let most = CHANGE_SETTLE_MAX.as_millis() as u64;
    duration_text::parse(&duration).filter(|ms| *ms <= most).map(Some).ok_or_else(|| {
        let detail = format!(
            "{member} must be an ISO 8601 duration of at most 30 days, such as \"PT30M\" or \"P1D\", not {duration:?}"
        );
        HttpProblem::rule("time", format!("/{member}"), detail)
    })
}

fn condition(given: &mut Members, member: &str) -> Result<Option<String>, HttpProblem> {
    let Some(condition) = text(given, member, "a string (the condition that selects the twins)")? else {
        return Ok(None);
    };
    let pointer = format!("/{member}");
    if condition.chars().count() > CHANGE_WHERE_CHARACTERS_MAX {
        let detail = format!("`{member}` exceeds the limit of {CHANGE_WHERE_CHARACTERS_MAX} characters");
        return Err(HttpProblem::rule("string-length", pointer, detail).with_limit(CHANGE_WHERE_CHARACTERS_MAX as u64));
    }
    ParsedQuery::parse_condition(&condition).map_err(|error| bad_query_problem(&error).at(pointer))?;
    Ok(Some(condition))
}

fn targets(given: &mut Members) -> Result<ChangeTargets, HttpProblem> {
    match (condition(given, "where")?, given.remove("list")) {
        (Some(condition), None | Some(Value::Bool(false))) => Ok(ChangeTargets::Where(condition)),
        (None, Some(Value::Bool(true))) => Ok(ChangeTargets::List),
        _ => {
            let detail = "select the twins either with `where`, such as \"tags.sku = '4711'\", or by setting `list` to true and uploading \
                a list";
            Err(HttpProblem::rule("missing-member", "/where", detail))
        }
    }
}

fn text(given: &mut Members, member: &str, what: &str) -> Result<Option<String>, HttpProblem> {
    match given.remove(member) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.into())),
        Some(_) => Err(HttpProblem::rule("not-a-string", format!("/{member}"), format!("{member} must be {what}"))),
    }
}

fn section(given: &mut Members, member: &str) -> Result<Option<Value>, HttpProblem> {
    match given.remove(member) {
        None => Ok(None),
        Some(patch @ Value::Object(_)) => Ok(Some(without_reserved(patch))),
        Some(_) => {
            let detail = format!("{member} must be a JSON object (a merge patch)");
            Err(HttpProblem::rule("not-an-object", format!("/{member}"), detail))
        }
    }
}

pub(super) fn waves(given: Option<Value>) -> Result<Vec<RolloutWave>, HttpProblem> {
    let wrong = |pointer: String, detail: &str| HttpProblem::rule("waves", pointer, detail);
    let shape = "a wave must have the form {\"sites\": [\"store-1\"]} or {\"percent\": 10}";
    let waves = match given {
        None => return Ok(Vec::new()),
        Some(Value::Array(waves)) if (1..=CHANGE_WAVES_MAX).contains(&waves.len()) => waves,
        Some(_) => {
            let detail = format!("waves must be an array of 1 to {CHANGE_WAVES_MAX} waves; {shape}");
            return Err(wrong("/waves".into(), &detail).with_limit(CHANGE_WAVES_MAX as u64));
        }
    };

    let mut read = Vec::with_capacity(waves.len());
    for (at, wave) in waves.into_iter().enumerate() {
        let place = Path::from_keys(["waves".to_owned(), at.to_string()]);
        let mut wave = members_at(&place, wave, &["sites", "percent"], "a wave")?;
        read.push(match (wave.remove("sites"), wave.remove("percent")) {
            (None, Some(part)) => RolloutWave::Percent(
                percent(&part, 1)
                    .ok_or_else(|| wrong(format!("{place}/percent"), "percent must be above 0 and at most 100"))?,
            ),
            (Some(Value::Array(sites)), None) if (1..=CHANGE_WAVE_SITES_MAX).contains(&sites.len()) => {
                let site = |site: Value| match site {
                    Value::String(site) => {
                        SiteId::new(&site).map_err(|error| wrong(format!("{place}/sites"), &error.to_string()))
                    }
                    _ => Err(wrong(format!("{place}/sites"), "sites must contain only strings (site ids)")),
                };
                RolloutWave::Sites(sites.into_iter().map(site).collect::<Result<_, _>>()?)
            }
            _ => {
                return Err(wrong(
                    place.to_string(),
                    &format!("{shape}; `sites` must list 1 to {CHANGE_WAVE_SITES_MAX} sites"),
                ));
            }
        });
    }

    if read.last() != Some(&RolloutWave::Percent(10_000)) {
        let detail = "the last wave must be {\"percent\": 100}, which covers all remaining twins; to change only some sites, select them in `where`";
        return Err(wrong(format!("/waves/{}", read.len() - 1), detail));
    }
    Ok(read)
}

/// Removes `member` from `given`, and parses it as an object with a single percentage member named `inner`. Returns the
/// percentage in hundredths of a percent. `least` is the minimum, in the same unit.
fn percent_of(given: &mut Members, member: &str, inner: &str, least: u32) -> Result<Option<u32>, HttpProblem> {
    let Some(value) = given.remove(member) else { return Ok(None) };
    let mut of_rule = members_at(&Path::from_keys([member]), value, &[inner], member)?;
    let part = of_rule.remove(inner).and_then(|part| percent(&part, least));
    part.map(Some).ok_or_else(|| {
        HttpProblem::rule(
            "bad-number",
            format!("/{member}/{inner}"),
            format!("{inner} must be a percentage of at most 100"),
        )
    })
}

fn percent(value: &Value, least: u32) -> Option<u32> {
    let number = value.as_f64()?;
    (f64::from(least) / 100.0..=100.0).contains(&number).then_some((number * 100.0).round() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::json::parse;

    fn plan(text: &str) -> Result<ChangePlan, String> {
        read(parse(text.as_bytes(), "test").unwrap()).map(|(_, plan)| plan).map_err(|problem| {
            let body = problem.response().into_body();
            let bytes = actix_web::body::MessageBody::try_into_bytes(body).ok().unwrap();
            serde_json::from_slice::<serde_json::Value>(&bytes).unwrap()["pointer"].as_str().unwrap_or("").to_owned()
        })
    }

    #[test]
    fn plan_with_waves_and_thresholds_is_parsed() {
        let read = plan(
            r#"{"id": "prices-1223", "where": "tags.sku = '4711'", "desired": {"price": 2.49}, "startAt": "2026-12-24T00:00:00+01:00",
                "waves": [{"sites": ["store-1"]}, {"percent": 12.5}, {"percent": 100}], "next": {"appliedPercent": 98},
                "halt": {"rejectedPercent": 2}, "atLeast": 50, "settle": "PT30M"}"#,
        )
        .unwrap();
        let store = SiteId::new("store-1").unwrap();
        assert_eq!(
            read.waves,
            [RolloutWave::Sites(vec![store]), RolloutWave::Percent(1250), RolloutWave::Percent(10_000)]
        );
        let rule =
            WaveAdvanceRule { next_applied: Some(9800), halt_rejected: Some(200), at_least: 50, settle_ms: 1_800_000 };
        assert_eq!((read.rule, read.start_at.is_some()), (rule, true));
    }

    #[test]
    fn invalid_member_is_reported_by_its_json_pointer() {
        for (more, pointer) in [
            (r#""where": "tags.sku ~ 1""#, "/where"),
            (r#""desired": 3"#, "/desired"),
            (r#""startAt": "tomorrow""#, "/startAt"),
            (r#""settle": "30 minutes""#, "/settle"),
            (r#""settle": "P31D""#, "/settle"),
            (r#""soak": "PT1M""#, "/soak"),
            (r#""approve": true, "waves": [{"percent": 100}]"#, "/approve"),
            (r#""approve": "yes", "waves": [{"percent": 1}, {"percent": 100}]"#, "/approve"),
            (r#""prefetch": "6 hours""#, "/prefetch"),
            (r#""appliedIf": "tags.sku ~ 1""#, "/appliedIf"),
            (r#""failedIf": true"#, "/failedIf"),
            (r#""atLeast": 0"#, "/atLeast"),
            (r#""next": {"appliedPercent": 101}"#, "/next/appliedPercent"),
            (r#""next": {"applied": 1}"#, "/next/applied"),
            (r#""waves": []"#, "/waves"),
            (r#""waves": [{"percent": 10}]"#, "/waves/0"),
            (r#""waves": [{"percent": 0}, {"percent": 100}]"#, "/waves/0/percent"),
            (r#""waves": [{"sites": ["a b"]}, {"percent": 100}]"#, "/waves/0/sites"),
            (r#""waves": [{"percent": 5, "sites": ["a"]}, {"percent": 100}]"#, "/waves/0"),
            (r#""wave": 1"#, "/wave"),
            (r#""method": {"name": "reboot"}"#, "/method"),
            (r#""method": {"name": ""}"#, "/method/name"),
            (r#""method": {"name": "reboot", "timeoutSeconds": 301}"#, "/method/timeoutSeconds"),
        ] {
            let name = more.split('"').nth(1).unwrap();
            let mut members = vec![r#""id": "x""#.to_owned(), more.to_owned()];
            for (other, member) in [("where", r#""where": "tags.a = 1""#), ("desired", r#""desired": {"a": 1}"#)] {
                if other != name {
                    members.push(member.to_owned());
                }
            }
            assert_eq!(plan(&format!("{{{}}}", members.join(", "))).unwrap_err(), pointer, "{more}");
        }
        assert_eq!(plan("{}").unwrap_err(), "/id");
        assert_eq!(plan(r#"{"id": "x", "where": "tags.a = 1"}"#).unwrap_err(), "/desired");
    }
}
