//! Builds a site's calendar from the flags of `twinctl site put`, and reports the devices whose alarms a future opening
//! day or a closure would silence.

use serde_json::{Value, json};
use twin_api::sites::SiteCalendar;
use twin_core::site::Closure;

use super::change::counted;
use super::query::each_item;
use crate::cli::CalendarArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::CONVERGE_LINES_MAX;

/// Builds the `calendar` member from the flags of `site put`. Returns `None` if no calendar flag is given.
pub(super) fn of_flags(CalendarArgs { opens, closed, off }: CalendarArgs) -> Option<Value> {
    let flags = [("opens", opens), ("closed", closed), ("off", off)].into_iter();
    let given: Value =
        flags.filter_map(|(name, text)| Some((name, json!(Some(text?).filter(|text| !text.is_empty()))))).collect();
    (given != json!({})).then_some(given)
}

/// Returns a warning for each new period in which the alarms of installed devices would notify nobody.
pub(super) fn losses(
    client: &Client,
    site: &str,
    old: &SiteCalendar,
    new: &SiteCalendar,
) -> Result<Vec<String>, CommandError> {
    let planned =
        new.opens.as_ref().filter(|_| new.opens != old.opens).map(|day| (format!("until {day}"), Closure::ALL));
    let closed = new
        .closed
        .as_ref()
        .filter(|_| new.closed != old.closed || new.off != old.off)
        .map(|days| format!("during {days}"));

    let mut lines = Vec::new();
    for (when, off) in planned.into_iter().chain(closed.zip(new.off.as_deref())) {
        let condition = if off == Closure::ALL { String::new() } else { format!(" AND ({off})") };
        let query = format!(
            "SELECT deviceId FROM devices WHERE site = {} AND IS_DEFINED(lastActivityTime){condition}",
            json!(site)
        );
        let mut ids = Vec::new();
        each_item(client, &query, |twin: Value| {
            ids.extend(twin["deviceId"].as_str().map(str::to_owned));
            Ok(())
        })?;

        if ids.is_empty() && off != Closure::ALL {
            crate::prompt::warn(&[format!("in site {site}, no device that has been heard has {off}")], false)?;
        }
        let count = counted(ids.len() as u64, "device");
        if ids.len() > CONVERGE_LINES_MAX {
            ids.splice(CONVERGE_LINES_MAX.., ["and more".to_owned()]);
        }
        lines.extend(
            (!ids.is_empty()).then(|| format!("{when}, the alarms of {count} notify nobody: {}", ids.join(", "))),
        );
    }
    Ok(lines)
}
