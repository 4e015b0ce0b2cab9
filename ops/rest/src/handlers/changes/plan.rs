//! Checks the request body that starts a bulk change.

use twin_api::changes as api;
use twin_changes::limits::CHANGE_SETTLE_DEFAULT;
use twin_changes::{ChangePlan, ChangeTargets, RolloutOptions, RolloutWave, WaveAdvanceRule};
use twin_core::duration_text;
use twin_core::ids::{ChangeId, SiteId};
use twin_core::time_text::{parse_time, parse_zoned_time};
use twin_core::value::Value;
use twin_query::ParsedQuery;

use super::method;
use crate::handlers::twins::queries::bad_query_problem;
use crate::limits::{CHANGE_SETTLE_MAX, CHANGE_WAVE_SITES_MAX, CHANGE_WAVES_MAX, CHANGE_WHERE_CHARACTERS_MAX};
use crate::request::body::without_reserved;
use crate::request::problem::HttpProblem;
use crate::request::typed::in_range;

/// Converts a request body to a change's id and plan.
pub(super) fn read(given: api::ChangeInput<Value>) -> Result<(ChangeId, ChangePlan), HttpProblem> {
    let id = ChangeId::new(&given.id).map_err(|error| HttpProblem::rule("id", "/id", error.to_string()))?;
    let targets = targets(condition("where", given.r#where)?, given.list == Some(true))?;
    let tags = section("tags", given.tags)?;
    let desired = section("desired", given.desired)?;
    let method = given.method.map(method::read).transpose()?;

    match (&targets, tags.is_none() && desired.is_none()) {
        (ChangeTargets::Where(_), true) if method.is_some() && given.settle.is_none() => {}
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

    let parse_start = |at: String| {
        let example = "such as \"2026-12-24T00:00:00+01:00\"";
        parse_zoned_time(&at).ok_or_else(|| match parse_time(&at) {
            Some(_) => {
                HttpProblem::bad_request("invalid", format!("the start time {at:?} needs a time and a zone, {example}"))
                    .at("/startAt")
            }
            None => HttpProblem::rule("time", "/startAt", format!("{at:?} is not an RFC 3339 timestamp {example}")),
        })
    };
    let start_at = given.start_at.map(parse_start).transpose()?;

    let waves = waves(given.waves)?;
    let settle_default_ms = if method.is_some() { 0 } else { CHANGE_SETTLE_DEFAULT.as_millis() as u64 };
    let rule = WaveAdvanceRule {
        next_applied: given.next.map(|next| percent("/next/appliedPercent", next.applied_percent, 0.0)).transpose()?,
        halt_rejected: given
            .halt
            .map(|halt| percent("/halt/rejectedPercent", halt.rejected_percent, 0.0))
            .transpose()?,
        at_least: in_range("atLeast", given.at_least, 1..=10_000_000)?.unwrap_or(1),
        settle_ms: duration_ms("settle", given.settle)?.unwrap_or(settle_default_ms),
    };

    let options = RolloutOptions {
        prefetch_ms: duration_ms("prefetch", given.prefetch)?,
        applied_if: condition("appliedIf", given.applied_if)?,
        failed_if: condition("failedIf", given.failed_if)?,
        soak_ms: duration_ms("soak", given.soak)?.unwrap_or(0),
        needs_approval: given.approve == Some(true),
        discards_coverage: false,
    };
    if options.has_gates() && waves.len() < 2 {
        let detail = "`soak` and `approve` hold a change between its waves, so they need at least two waves";
        return Err(HttpProblem::rule("waves", if options.needs_approval { "/approve" } else { "/soak" }, detail));
    }
    if method.is_some() && options.has_prefetch_or_conditions() {
        let detail = "a change that calls a method cannot have `prefetch`, `appliedIf` or `failedIf`";
        return Err(HttpProblem::rule("method", "/method", detail));
    }

    Ok((id, ChangePlan { targets, tags, desired, start_at, waves, rule, method, job: None, options }))
}

fn duration_ms(member: &str, given: Option<String>) -> Result<Option<u64>, HttpProblem> {
    let Some(duration) = given else { return Ok(None) };
    let most = CHANGE_SETTLE_MAX.as_millis() as u64;
    duration_text::parse(&duration).filter(|ms| *ms <= most).map(Some).ok_or_else(|| {
        let detail = format!(
            "{member} must be an ISO 8601 duration of at most 30 days, such as \"PT30M\" or \"P1D\", not {duration:?}"
        );
        HttpProblem::rule("time", format!("/{member}"), detail)
    })
}

fn condition(member: &str, given: Option<String>) -> Result<Option<String>, HttpProblem> {
    let Some(condition) = given else { return Ok(None) };
    let pointer = format!("/{member}");
    if condition.chars().count() > CHANGE_WHERE_CHARACTERS_MAX {
        let detail = format!("`{member}` exceeds the limit of {CHANGE_WHERE_CHARACTERS_MAX} characters");
        return Err(HttpProblem::rule("string-length", pointer, detail).with_limit(CHANGE_WHERE_CHARACTERS_MAX as u64));
    }
    ParsedQuery::parse_condition(&condition).map_err(|error| bad_query_problem(&error).at(pointer))?;
    Ok(Some(condition))
}

fn targets(condition: Option<String>, is_list: bool) -> Result<ChangeTargets, HttpProblem> {
    match (condition, is_list) {
        (Some(condition), false) => Ok(ChangeTargets::Where(condition)),
        (None, true) => Ok(ChangeTargets::List),
        _ => {
            let detail = "select the twins either with `where`, such as \"tags.sku = '4711'\", or by setting `list` to true and uploading \
                a list";
            Err(HttpProblem::rule("missing-member", "/where", detail))
        }
    }
}

/// Checks the merge patch in the member `desired` or `tags`.
pub(super) fn section(member: &str, given: Option<Value>) -> Result<Option<Value>, HttpProblem> {
    match given {
        None | Some(Value::Null) => Ok(None),
        Some(patch @ Value::Object(_)) => Ok(Some(without_reserved(patch))),
        Some(_) => {
            let detail = format!("{member} must be a JSON object (a merge patch)");
            Err(HttpProblem::rule("not-an-object", format!("/{member}"), detail))
        }
    }
}

pub(super) fn waves(given: Option<Vec<api::ChangeWave>>) -> Result<Vec<RolloutWave>, HttpProblem> {
    let wrong = |pointer: String, detail: &str| HttpProblem::rule("waves", pointer, detail);
    let shape = "a wave must have the form {\"sites\": [\"store-1\"]} or {\"percent\": 10}";
    let Some(waves) = given else { return Ok(Vec::new()) };
    if !(1..=CHANGE_WAVES_MAX).contains(&waves.len()) {
        let detail = format!("waves must be an array of 1 to {CHANGE_WAVES_MAX} waves; {shape}");
        return Err(wrong("/waves".into(), &detail).with_limit(CHANGE_WAVES_MAX as u64));
    }

    let wave = |(at, wave): (usize, api::ChangeWave)| match (wave.sites, wave.percent) {
        (None, Some(part)) => percent(&format!("/waves/{at}/percent"), part, 0.01).map(RolloutWave::Percent),
        (Some(sites), None) if (1..=CHANGE_WAVE_SITES_MAX).contains(&sites.len()) => {
            let sites = sites.iter().map(|site| SiteId::new(site)).collect::<Result<_, _>>();
            sites.map(RolloutWave::Sites).map_err(|error| wrong(format!("/waves/{at}/sites"), &error.to_string()))
        }
        _ => Err(wrong(
            format!("/waves/{at}"),
            &format!("{shape}; `sites` must list 1 to {CHANGE_WAVE_SITES_MAX} sites"),
        )),
    };
    let read = waves.into_iter().enumerate().map(wave).collect::<Result<Vec<_>, _>>()?;

    if read.last() != Some(&RolloutWave::Percent(10_000)) {
        let detail = "the last wave must be {\"percent\": 100}, which covers all remaining twins; to change only some sites, select them in `where`";
        return Err(wrong(format!("/waves/{}", read.len() - 1), detail));
    }
    Ok(read)
}

/// Converts a percentage to hundredths of a percent.
fn percent(pointer: &str, given: f64, least: f64) -> Result<u32, HttpProblem> {
    if !(least..=100.0).contains(&given) {
        let name = pointer.rsplit('/').next().unwrap_or_default();
        return Err(HttpProblem::rule("out-of-range", pointer, format!("{name} must be from {least} to 100")));
    }
    Ok((given * 100.0).round() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::json::parse;

    fn plan(text: &str) -> Result<ChangePlan, String> {
        let read = crate::request::typed::decode(&parse(text.as_bytes(), "test").unwrap()).and_then(read);
        read.map(|(_, plan)| plan).map_err(|problem| problem.pointer().unwrap_or_default().to_owned())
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
