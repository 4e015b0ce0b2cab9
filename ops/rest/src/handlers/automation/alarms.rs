//! `/api/v1/alarms`, and the actions on an open alarm.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_api::MissingCell;
use twin_api::automation as api;
use twin_automation::limits::NOTE_CHARS_MAX;
use twin_automation::{AlarmAction, AlarmSelector, AlarmSource, Stamp};
use twin_automation_engine::limits::ALARM_PAGE_MAX;
use twin_automation_engine::{AlarmCommand, AlarmQuery, ListedAlarm};
use twin_core::alarm::Severity;
use twin_core::ids::TwinId;
use twin_core::time_text::rfc3339;
use twin_core::value::{Members, Value};
use utoipa::ToSchema;

use crate::RestState;
use crate::all_cells::{PARTIAL, missing_cells, suggest_partial};
use crate::declaration::{CellOf, Route, SiteTokens, routes};
use crate::request::body::{AcceptedContentType, check_content_type, malformed, read_bytes};
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{alarm_action, collection, parse_site, site_id, twin_id};
use crate::request::typed::decode;
use crate::routing::auth::admitted;

routes! {
    GET "/alarms" => list {
        scope: Read, cell: SiteParameter, site_tokens: SiteParameter, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listAlarms", summary = "Lists open or recently cleared alarms",
            params(
                ("state" = Option<String>, Query, description = "`open` (the default), or `cleared` for the last eight cleared alarms of each twin and site", pattern = "^(open|cleared)?$"),
                ("site" = Option<String>, Query, description = "Only alarms of this site"),
                ("twin" = Option<String>, Query, description = "Only alarms of this twin"),
                ("severity" = Option<String>, Query, description = "Only alarms of at least this severity", pattern = "^(info|warning|major|critical)?$"),
                ("acknowledged" = Option<String>, Query, description = "Only acknowledged (`true`) or unacknowledged (`false`) alarms", pattern = "^(true|false)?$"),
                ("limit" = Option<String>, Query, description = "Maximum number of alarms per page, 1 to 1000 (default: 100)", pattern = "^[0-9]*$"),
                ("cursor" = Option<String>, Query, description = "`next` from the previous page"),
                ("partial" = Option<bool>, Query, description = "`true`: leave out cells (Raft groups) that are unavailable, and name them in `missingCells`"),
            ),
            responses((status = 200, description = "One page of results", body = AlarmPageBody<'_>), (status = 404, description = "Site not found")),
        )
    }

    POST "/{owner}s/{id}/alarms/{name}/{action}" => act {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess,
        idempotency: Refused("acknowledging or clearing an alarm (use `number` instead)"),
        variants: each_owner_and_action,
        openapi(
            tag = "automation", operation_id = "{action}{Owner}Alarm",
            summary = "{Action}s an open alarm of a {owner}",
            description = "An acknowledged alarm stays open. With a note, an acknowledgement also takes an ended alarm, and adds only the note. If the rule of a cleared alarm is still active, it reopens the alarm after its \
                           `for` duration.",
            params(
                ("name" = String, Path, description = "The alarm's name, percent-encoded", min_length = 1, pattern = r"^(?!\.{1,2}$)"),
                ("source" = Option<String>, Query, description = "The alarm's source. Required if several sources (device, rule, system) have an open alarm with this name", pattern = "^(device|rule|behaviour|system)?$"),
                ("number" = Option<String>, Query, description = "The alarm's `number`. If given, a delayed request cannot affect a later alarm with the same name", pattern = "^[0-9]*$"),
            ),
            request_body(content = Option<api::NoteInput>, content_type = "application/json"),
            responses(
                (status = 200, description = "The updated alarm", body = AlarmBody<'_>),
                (status = 404, description = "The {owner} or the open alarm was not found"),
                (status = 409, description = "The alarm cannot be cleared, because its value is beyond a binding limit (`still-outside`)"),
            ),
        )
    }
}

/// Expands the template into the four routes that acknowledge or clear an alarm of a twin or a site.
fn each_owner_and_action(template: Route) -> Vec<Route> {
    let of_site = Route { cell: CellOf::Site, site_tokens: SiteTokens::SiteInPath, ..template.clone() };
    let actions = |route: Route, owner| {
        ["acknowledge", "clear"].map(|action| route.variant(&[("owner", owner), ("action", action)]))
    };
    [actions(template, "twin"), actions(of_site, "site")].concat()
}

const PAGE_DEFAULT: u64 = 100;

/// An occurrence of an alarm, from its opening to its clearing.
#[derive(Serialize, ToSchema)]
#[schema(as = AlarmOccurrence)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AlarmBody<'a> {
    /// The id of the site that the alarm belongs to.
    site: &'a str,
    /// The id of the alarm's twin; null for an alarm of the site itself, such as for an offline gateway.
    device_id: Option<&'a str>,
    /// The alarm's name, such as the name of the rule that opened it, or the name that the device supplied.
    name: &'a str,
    /// What opened the alarm: `device`, `rule`, `behaviour` or `system`.
    source: &'static str,
    /// Identifies the occurrence within its twin or site.
    number: u64,
    /// `warning`, `major` or `critical`.
    severity: &'static str,
    /// `open` or `cleared`.
    state: &'static str,
    /// When the alarm opened.
    opened_at: String,
    /// Whether the alarm was detected in a backlog of reports, and so was raised after `openedAt`.
    late: bool,
    /// True if the alarm's times are estimates, because the gateway had no trustworthy clock. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    approximate: bool,
    /// Number of times that the alarm was raised during this occurrence.
    count: u64,
    /// The payload that the device sent with the alarm, or the values that the rule read.
    #[schema(value_type = serde_json::Value)]
    details: &'a Value,
    /// Whether `details` is null because it exceeded 256 bytes.
    details_cut: bool,
    /// For each property in `details` that was beyond a limit when the alarm opened, that limit. Absent if there is
    /// none.
    #[serde(skip_serializing_if = "Members::is_empty")]
    #[schema(value_type = std::collections::BTreeMap<String, f64>, required = false)]
    limits: &'a Members,
    acknowledged: Option<api::AlarmStamp>,
    cleared: Option<api::AlarmStamp>,
    /// Why the alarm ended: `recovered`, `manual`, `edited`, `deselected`, `deleted`, `device-gone`, `superseded`,
    /// `past` or `outside`. Only `recovered` means that the problem is resolved. Absent if the alarm is open or the
    /// reason is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    ending: Option<&'static str>,
    /// The notes, oldest first. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    notes: Vec<api::AlarmNote>,
}

/// A page of alarms.
#[derive(Serialize, ToSchema)]
#[schema(as = AlarmPage)]
pub(crate) struct AlarmPageBody<'a> {
    /// The alarms, ordered by site, twin and number. A page may be short or empty even if more pages follow.
    items: Vec<AlarmBody<'a>>,
    /// The `cursor` for the next page; null on the last page.
    next: Option<String>,
    /// With `partial=true`: the unavailable cells whose alarms were left out. Absent if no cell was left out.
    #[serde(rename = "missingCells", skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    missing: Vec<MissingCell>,
}

impl<'a> From<&'a ListedAlarm> for AlarmBody<'a> {
    fn from(ListedAlarm { site, twin, alarm }: &'a ListedAlarm) -> Self {
        let stamp =
            |stamp: &Stamp| api::AlarmStamp { at: rfc3339(stamp.at), by: stamp.by.as_deref().map(str::to_owned) };

        Self {
            site: site.as_str(),
            device_id: twin.as_ref().map(TwinId::as_str),
            name: &alarm.name,
            source: alarm.source.name(),
            number: alarm.number,
            severity: alarm.severity.name(),
            state: if alarm.is_open() { "open" } else { "cleared" },
            opened_at: rfc3339(alarm.opened_at),
            late: alarm.is_late,
            approximate: alarm.is_approximate,
            count: alarm.count,
            details: &alarm.details,
            details_cut: alarm.is_cut,
            limits: &alarm.limits,
            acknowledged: alarm.acknowledged.as_ref().map(stamp),
            cleared: alarm.cleared.as_ref().map(stamp),
            ending: alarm.ending.map(twin_automation::Ending::name),
            notes: alarm
                .notes
                .iter()
                .filter(|note| !note.text.is_empty())
                .map(|note| api::AlarmNote { at: rfc3339(note.at), by: note.by.clone(), text: note.text.clone() })
                .collect(),
        }
    }
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let is_partial = query.flag(PARTIAL)? == Some(true);
    let twin = query.get("twin").map(TwinId::new).transpose();
    let after = query.get("cursor").map(str::parse).transpose();
    let query = AlarmQuery {
        is_cleared: query.choice("state", &[("open", false), ("cleared", true)])?.unwrap_or(false),
        site: query.get("site").map(parse_site).transpose()?,
        twin: twin.map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()))?,
        severity: query.choice("severity", &Severity::ALL.map(|severity| (severity.name(), severity)))?,
        is_acknowledged: query.flag("acknowledged")?,
        after: after.map_err(|()| {
            HttpProblem::bad_request(
                "bad-cursor",
                "invalid cursor: use the `next` value of the previous page of alarms",
            )
        })?,
        limit: Some(query.number("limit", 1..=ALARM_PAGE_MAX as u64)?.unwrap_or(PAGE_DEFAULT) as usize),
    };

    let could_be_partial = !is_partial && query.site.is_none() && rest.cluster.has_further_cells();
    let listed = rest.cluster.automation().alarms(query, is_partial).await.map_err(HttpProblem::from);
    let (mut page, missing) =
        listed.map_err(|problem| if could_be_partial { suggest_partial(problem) } else { problem })?;

    for ListedAlarm { site, alarm, .. } in page.alarms.iter_mut().filter(|listed| listed.alarm.acknowledged.is_some()) {
        if alarm.has_lapsed(rest.clock.wall(), &*rest.cluster.automation().definitions_for(site)?) {
            alarm.acknowledged = None;
        }
    }

    let items = page.alarms.iter().map(AlarmBody::from).collect();
    let next = page.next.as_ref().map(ToString::to_string);
    json(StatusCode::OK, &AlarmPageBody { items, next, missing: missing_cells(&rest, missing)? })
}

/// Reads the note from the optional body `{"note"}`. Returns an empty string if there is no note.
async fn read_note(request: &HttpRequest, payload: Payload) -> Result<String, HttpProblem> {
    let bytes = read_bytes(request, payload.into_inner()).await?;
    if bytes.is_empty() {
        return Ok(String::new());
    }
    check_content_type(request, AcceptedContentType::Json)?;
    let body = twin_core::json::parse(&bytes, "the body").map_err(|error| malformed(&error))?;
    checked_note(decode::<api::NoteInput>(&body)?.note.as_deref())
}

/// Checks and trims the member `note`. Returns an empty string if it is absent.
pub(super) fn checked_note(note: Option<&str>) -> Result<String, HttpProblem> {
    let note = Some(note.unwrap_or_default().trim());
    let note = note.filter(|note| note.chars().count() <= NOTE_CHARS_MAX && !note.contains(char::is_control));
    note.map(str::to_owned).ok_or_else(|| {
        let detail = format!("note must be one line of at most {NOTE_CHARS_MAX} characters");
        HttpProblem::rule("bad-note", "/note", detail).with_limit(NOTE_CHARS_MAX as u64)
    })
}

async fn act(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let text = read_note(&request, payload).await?;
    let (name, action) = alarm_action(&request)?;
    let missing = HttpProblem::new(
        StatusCode::NOT_FOUND,
        "alarm-not-found",
        format!("no open alarm {name:?} matches the request"),
    );
    let source = query.choice("source", &AlarmSource::ALL.map(|source| (source.name(), source)))?;
    let selector = AlarmSelector { name, source, number: query.number("number", 0..=u64::MAX)? };
    let action = if action == "clear" { AlarmAction::Clear } else { AlarmAction::Acknowledge };
    let automation = rest.cluster.automation();
    let command = AlarmCommand { action, selector, by: rest.cluster.name_of(&admitted(&rest, &request)?), text };
    let alarm = match collection(&request)?.as_str() {
        "sites" => automation.act_on_site_alarm(&site_id(&request)?, command).await?,
        _ => automation.act_on_alarm(&twin_id(&request)?, command).await?,
    };
    json(StatusCode::OK, &AlarmBody::from(&alarm.ok_or(missing)?))
}
