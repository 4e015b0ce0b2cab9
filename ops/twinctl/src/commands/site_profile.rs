//! Sets, previews and formats a site's tags, time zone and calendar.

use serde_json::{Map, json};
use twin_api::Patch;
use twin_api::sites::{Site, SiteCalendar, SitePut};
use twin_client::ApiPath;

use crate::cli::CalendarArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::ResultPrinter;
use crate::table::printable;

/// Builds the site's request body from `--tag`, `--time-zone` and the calendar flags.
pub(super) fn body(
    tags: &[String],
    time_zone: Option<String>,
    calendar: CalendarArgs,
) -> Result<SitePut, CommandError> {
    let mut members = Map::new();
    for tag in tags.iter().filter(|tag| !tag.is_empty()) {
        let (name, value) = tag
            .split_once('=')
            .ok_or_else(|| CommandError::Usage(format!("--tag {tag:?} must have the form NAME=VALUE")))?;
        if members.insert(name.to_owned(), value.into()).is_some() {
            return Err(CommandError::Usage(format!("tag {name:?} is given twice")));
        }
    }
    Ok(SitePut {
        tags: (!tags.is_empty()).then(|| members.into()).into(),
        time_zone: time_zone.map_or_default(|zone| Patch::Set((!zone.is_empty()).then(|| zone.into()))),
        calendar: super::site_calendar::of_flags(calendar).into(),
        ..SitePut::default()
    })
}

/// Previews the effects of `body`: of its time zone on reports, and of its calendar on notifications.
pub(super) fn preview(client: &Client, output: ResultPrinter, id: &str, body: &SitePut) -> Result<(), CommandError> {
    let body = json!(body);
    if let Some(zone) = body["timeZone"].as_str()
        && let Ok(tested) = super::config::test(client, json!({"sites": [{"site": id, "timeZone": zone}]}))
    {
        crate::prompt::warn(&tested.warnings, false)?;
    }

    if body["calendar"]["closed"].is_string() {
        // Check that the site exists: a mistyped id would create a new site, and the intended site would not be closed.
        client.get(ApiPath::new("sites").segment(id)?)?;
    }

    if let Ok(calendar) = serde_json::from_value(body["calendar"].clone()) {
        let tested = super::config::test(client, json!({"sites": [{"site": id, "calendar": body["calendar"]}]}))?;
        if let Some(problem) = tested.sites.into_iter().find_map(|site| site.problem) {
            return Err(CommandError::Usage(problem));
        }
        let losses = super::site_calendar::losses(client, id, &<_>::default(), &calendar)?;
        crate::prompt::warn(&losses, !losses.is_empty() && !output.yes)?;
    }

    body.get("tags").map_or(Ok(()), |_| super::config::require_checks(client).map(drop))
}

/// Formats a site's time zone, tags and calendar. Empty if the site has none.
pub(super) fn in_words(site: &Site) -> String {
    let zone = site.time_zone.iter().map(|zone| format!("  time zone {zone}"));
    let tags = (!site.tags.is_empty()).then(|| format!("  tags {}", json!(site.tags)));
    let SiteCalendar { opens, closed, off, archived, .. } = site.calendar.clone().unwrap_or_default();
    let dates = [("opens", opens), ("closed", closed), ("off", off)]
        .into_iter()
        .filter_map(|(name, text)| Some(format!("  {name} {}", text?)));
    printable(&zone.chain(tags).chain(dates).chain(archived.then(|| "  archived".to_owned())).collect::<String>())
}
