//! `/api/v1/sites/{id}/reports`: a site's long-term record of a series, for inspections.

use actix_web::http::StatusCode;
use actix_web::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderValue};
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_api::automation as api;
use twin_automation::Alarm;
use twin_automation_engine::{DeviceReport, GapCause, ReportRequest, SiteZone};
use twin_core::duration_text;
use twin_core::numbers::WallTime;
use utoipa::ToSchema;

use super::mutes::mute_body;
use super::report_csv::csv;
use super::series::SwapBody;
use crate::RestState;
use crate::declaration::routes;
use crate::limits::REPORT_GAP_MS_DEFAULT;
use crate::request::document::{json, render};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::{site_id, twin_item_name};
use crate::response_memory::{answer_slot, counted_response};

routes! {
    GET "/sites/{id}/reports" => list {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listReports", summary = "Names the series that have a report: those with `keep` or `decimals`",
            responses((status = 200, description = "The names", body = ReportNames), (status = 404, description = "Site not found")),
        )
    }

    GET "/sites/{id}/reports/{name}" => get {
        scope: Read, cell: Site, site_tokens: SiteInPath, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getReport",
            summary = "Reports a series of a site: daily minimum and maximum, gaps, alarms with their notes, and mutes",
            params(
                ("from" = Option<String>, Query, description = "The first local day, such as 2026-10-01; by default the report has 90 days"),
                ("to" = Option<String>, Query, description = "The last local day; by default today"),
                ("gap" = Option<String>, Query, description = "A time without readings is a gap only if it is longer than this, in ISO 8601 (default: `PT30M`)"),
                ("format" = Option<String>, Query, description = "`json` (the default) or `csv`", pattern = "^(json|csv)?$"),
            ),
            responses(
                (status = 200, description = "The report", content((ReportBody<'_> = "application/json"), (String = "text/csv"))),
                (status = 404, description = "Site not found, or there is no such series with `keep` or `decimals`"),
            ),
        )
    }
}

/// The series that have a report.
#[derive(Serialize, ToSchema)]
struct ReportNames {
    /// The names of the series, sorted.
    items: Vec<String>,
}

/// A site's report. Times are in the site's local time, with their UTC offset.
#[derive(Serialize, ToSchema)]
#[schema(as = Report)]
#[serde(rename_all = "camelCase")]
pub(super) struct ReportBody<'a> {
    site: &'a str,
    /// The site's title; empty if it has none.
    title: &'a str,
    series: &'a str,
    /// The series' step, in ISO 8601.
    pub(super) step: String,
    time_zone: &'a str,
    /// The end of the period; never later than the current time.
    until: String,
    /// The longest time without readings that is not shown as a gap, in ISO 8601.
    gap: String,
    /// The dates that the report covers, in the site's local time.
    pub(super) days: &'a [String],
    /// One entry for each place (a device and those that it replaced), ordered by the id of the place's latest device.
    /// A device that has been in several places appears once for each, oldest first.
    pub(super) devices: Vec<DeviceBody<'a>>,
    /// The alarms of the site itself, oldest first.
    pub(super) alarms: Vec<AlarmBody<'a>>,
    /// The number of the site's own alarms and notes that were dropped because the record was full.
    pub(super) dropped: u64,
    /// The mutes in the period, oldest first.
    pub(super) mutes: Vec<api::Mute>,
    /// The tag changes, deletions, replacements and moves that removed devices from alarm rules, oldest first.
    pub(super) removals: Vec<DeviceNoteBody<'a>>,
    /// The changes of limits and offsets, and the moves between sites, oldest first.
    pub(super) adjustments: Vec<DeviceNoteBody<'a>>,
    /// The periods in which the site's state was `planned` or `closed`.
    pub(super) closures: Vec<ClosureBody<'a>>,
    /// The periods whose readings, alarms and notes were lost by restoring a backup, oldest first.
    pub(super) restores: Vec<GapBody>,
}

/// A period in which a site's state was `planned` or `closed`.
#[derive(Serialize, ToSchema)]
#[schema(as = ReportClosure)]
pub(super) struct ClosureBody<'a> {
    /// `planned` or `closed`.
    pub(super) state: &'static str,
    pub(super) from: String,
    pub(super) until: String,
    /// The devices whose alarms notified nobody during this period: a condition that selects them, or `all`.
    pub(super) off: Option<&'a str>,
    pub(super) by: &'a str,
}

/// A device's limits during a period.
#[derive(Serialize, ToSchema)]
#[schema(as = ReportLimit)]
pub(super) struct LimitBody {
    pub(super) from: String,
    pub(super) until: String,
    pub(super) min: Option<f64>,
    pub(super) max: Option<f64>,
}

/// A former title of a place.
#[derive(Serialize, ToSchema)]
#[schema(as = ReportFormerTitle)]
pub(super) struct FormerTitleBody<'a> {
    pub(super) title: &'a str,
    pub(super) until: String,
}

/// A device's removal from alarm rules, or an adjustment such as a change of its limits.
#[derive(Serialize, ToSchema)]
#[schema(as = ReportDeviceNote)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeviceNoteBody<'a> {
    pub(super) device_id: &'a str,
    pub(super) at: String,
    /// The person or token that made the change.
    pub(super) by: &'a str,
    /// A description of the change and its effect.
    pub(super) text: &'a str,
}

/// A device, together with the devices that it has replaced.
#[derive(Serialize, ToSchema)]
#[schema(as = ReportDevice)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeviceBody<'a> {
    pub(super) device_id: &'a str,
    /// The device's title at the end of the period.
    pub(super) title: Option<&'a str>,
    /// The former titles that were replaced within the period, oldest first.
    pub(super) former_titles: Vec<FormerTitleBody<'a>>,
    /// When the place's record begins, if that is within the period.
    pub(super) installed_at: Option<String>,
    /// The days whose minimum or maximum may have been measured on a different day.
    pub(super) approximate: Vec<&'a str>,
    /// When the twin was deleted, or moved to another site or place.
    pub(super) left_at: Option<String>,
    /// The replaced devices, latest first.
    pub(super) swaps: Vec<SwapBody<'a>>,
    /// The minimum and maximum for each of the report's days; null for a day without readings.
    #[schema(value_type = Vec<Option<Vec<f64>>>)]
    pub(super) days: Vec<Option<(f64, f64)>>,
    /// The unit of the values, from the device's templates.
    pub(super) unit: Option<&'a str>,
    /// The full description of the property, from the device's templates.
    #[schema(value_type = Object)]
    description: &'a twin_core::value::Members,
    /// The minutes outside the limits for each of the report's days.
    pub(super) outside_minutes: Vec<u64>,
    /// The limits from the device's tags or templates, oldest first.
    pub(super) limits: Vec<LimitBody>,
    /// The periods without readings, oldest first.
    pub(super) gaps: Vec<GapBody>,
    /// The alarms that were open in the period, oldest first.
    pub(super) alarms: Vec<AlarmBody<'a>>,
    /// The number of alarms and notes that were dropped because the record was full.
    pub(super) dropped: u64,
}

/// A period without readings.
#[derive(Serialize, ToSchema)]
#[schema(as = ReportGap)]
pub(super) struct GapBody {
    pub(super) from: String,
    pub(super) until: String,
    /// The cause of the gap: `outage`, `fault`, `expiry`, `restore`, `excluded`, `closed` or `unknown`.
    pub(super) cause: &'static str,
}

/// An alarm in a report.
#[derive(Serialize, ToSchema)]
#[schema(as = ReportAlarm)]
#[serde(rename_all = "camelCase")]
pub(super) struct AlarmBody<'a> {
    pub(super) name: &'a str,
    source: &'static str,
    pub(super) severity: &'static str,
    pub(super) opened_at: String,
    pub(super) acknowledged: Option<api::AlarmStamp>,
    pub(super) cleared: Option<api::AlarmStamp>,
    /// Why the alarm ended, as in the list of alarms.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(super) ending: Option<&'static str>,
    /// The notes and acknowledgements, oldest first.
    pub(super) notes: Vec<api::AlarmNote>,
}

fn alarm_bodies<'a>(alarms: &'a [Alarm], zone: &SiteZone) -> Vec<AlarmBody<'a>> {
    let stamp = |stamp: &twin_automation::Stamp| api::AlarmStamp {
        at: zone.rfc3339(stamp.at),
        by: stamp.by.as_deref().map(str::to_owned),
    };
    let note = |note: &twin_automation::Note| api::AlarmNote {
        at: zone.rfc3339(note.at),
        by: note.by.clone(),
        text: note.text.clone(),
    };
    let body = |alarm: &'a Alarm| AlarmBody {
        name: &alarm.name,
        source: alarm.source.name(),
        severity: alarm.severity.name(),
        opened_at: zone.rfc3339(alarm.opened_at),
        acknowledged: alarm.acknowledged.as_ref().map(stamp),
        cleared: alarm.cleared.as_ref().map(stamp),
        ending: alarm.ending.map(twin_automation::Ending::name),
        notes: alarm.notes.iter().map(note).collect(),
    };
    alarms.iter().map(body).collect()
}

fn gap_body(time: &std::ops::Range<WallTime>, cause: GapCause, zone: &SiteZone) -> GapBody {
    GapBody { from: zone.rfc3339(time.start), until: zone.rfc3339(time.end), cause: cause.name() }
}

fn device_body<'a>(device: &'a DeviceReport, zone: &SiteZone, days: &'a [String]) -> DeviceBody<'a> {
    let former_titles =
        device.former_titles.iter().map(|(title, at)| FormerTitleBody { title, until: zone.rfc3339(*at) });
    let limits = device.limits.iter().map(|(time, [min, max])| LimitBody {
        from: zone.rfc3339(time.start),
        until: zone.rfc3339(time.end),
        min: *min,
        max: *max,
    });

    DeviceBody {
        unit: device.description.get("unit").and_then(|unit| unit.as_str()),
        description: &device.description,
        outside_minutes: (0..days.len()).map(|day| device.outside_minutes.get(day).copied().unwrap_or(0)).collect(),
        limits: limits.collect(),
        device_id: device.id.as_str(),
        title: device.title.as_deref(),
        former_titles: former_titles.collect(),
        installed_at: device.installed_at.map(|at| zone.rfc3339(at)),
        approximate: device.approximate.iter().map(|day| days[*day].as_str()).collect(),
        left_at: device.left_at.map(|at| zone.rfc3339(at)),
        swaps: device
            .swaps
            .iter()
            .map(|(former, at)| SwapBody { device_id: former.as_str(), at: zone.rfc3339(*at) })
            .collect(),
        days: (0..days.len()).map(|day| device.days.get(day).copied().flatten()).collect(),
        gaps: device.gaps.iter().map(|gap| gap_body(&gap.time, gap.cause, zone)).collect(),
        alarms: alarm_bodies(&device.alarms, zone),
        dropped: device.dropped,
    }
}

async fn list(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    rest.cluster.site(&site_id(&request)?).await?;
    let items = rest.cluster.automation().report_series()?.iter().map(ToString::to_string).collect();
    json(StatusCode::OK, &ReportNames { items })
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let invalid = |detail| HttpProblem::bad_request("bad-parameter", detail);
    let is_csv = match query.get("format") {
        None | Some("json") => false,
        Some("csv") => true,
        Some(_) => return Err(invalid("format must be json or csv")),
    };
    let gap_ms = query
        .get("gap")
        .map_or(Some(REPORT_GAP_MS_DEFAULT), duration_text::parse)
        .filter(|gap_ms| *gap_ms <= 86_400_000);
    let gap_ms = gap_ms.ok_or_else(|| invalid("gap must be an ISO 8601 duration of at most a day, such as PT30M"))?;

    let series = twin_item_name(&request)?;
    let site = rest.cluster.site(&site_id(&request)?).await?;
    let day = |name| query.get(name).map(str::to_owned);
    let wanted =
        ReportRequest { site: site.id.clone(), series: series.clone(), from: day("from"), to: day("to"), gap_ms };

    let _slot = answer_slot(&rest, Some(rest.cluster.id()), false).await?;
    let automation = rest.cluster.automation();
    let report = automation.report(wanted).await?.ok_or_else(|| {
        let detail =
            format!("series {series} does not exist, or has neither `keep` nor `decimals`, which a report needs");
        HttpProblem::new(StatusCode::NOT_FOUND, "series-not-found", detail)
    })?;
    let mutes = automation.notification(&site.id)?.mutes(&site.id, report.time.start).await?;
    let mutes = mutes.into_iter().filter(|mute| mute.from <= report.time.end);

    let zone = &report.zone;
    let [removals, adjustments] = [&report.removals, &report.adjustments].map(|notes| {
        let bodies = notes.iter().map(|(twin, note)| DeviceNoteBody {
            device_id: twin.as_str(),
            at: zone.rfc3339(note.at),
            by: &note.by,
            text: &note.text,
        });
        bodies.collect()
    });
    let closures = report.closures.iter().map(|closure| ClosureBody {
        state: if closure.is_planned { "planned" } else { "closed" },
        from: zone.rfc3339(closure.time.start),
        until: zone.rfc3339(closure.time.end),
        off: closure.off.as_deref(),
        by: &closure.by,
    });

    let body = ReportBody {
        site: site.id.as_str(),
        title: &site.title,
        series: series.as_str(),
        step: duration_text::write(report.step_ms),
        time_zone: zone.name(),
        until: zone.rfc3339(report.time.end),
        gap: duration_text::write(gap_ms),
        days: &report.days,
        devices: report.devices.iter().map(|device| device_body(device, zone, &report.days)).collect(),
        alarms: alarm_bodies(&report.alarms, zone),
        dropped: report.dropped,
        mutes: mutes.map(|mute| mute_body(mute, |at| zone.rfc3339(at))).collect(),
        removals,
        adjustments,
        closures: closures.collect(),
        restores: report.restores.iter().map(|lost| gap_body(lost, GapCause::Restore, zone)).collect(),
    };

    if !is_csv {
        return counted_response(&rest, render(&body)?);
    }
    let mut response = counted_response(&rest, csv(&body).into_bytes())?;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/csv; charset=utf-8"));
    response.headers_mut().insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    Ok(response)
}
