//! The tags and the time zone of a site.

use serde_json::{Map, Value, json};
use twin_api::sites::Site;

use crate::failure::CommandError;
use crate::table::printable;

/// The members of a site's body for `--tag` and `--time-zone`.
pub(super) fn body(tags: &[String], time_zone: Option<String>) -> Result<Value, CommandError> {
    let mut body = json!({});
    let mut members = Map::new();
    for tag in tags.iter().filter(|tag| !tag.is_empty()) {
        let (name, value) = tag
            .split_once('=')
            .ok_or_else(|| CommandError::Usage(format!("--tag {tag:?} must have the form NAME=VALUE")))?;
        if members.insert(name.to_owned(), value.into()).is_some() {
            return Err(CommandError::Usage(format!("tag {name:?} is given twice")));
        }
    }
    if !tags.is_empty() {
        body["tags"] = members.into();
    }
    if let Some(zone) = time_zone {
        body["timeZone"] = (!zone.is_empty()).then_some(zone).into();
    }
    Ok(body)
}

/// Empty for a site that has neither.
pub(super) fn in_words(site: &Site) -> String {
    let zone = site.time_zone.iter().map(|zone| format!("  time zone {zone}"));
    let tags = (!site.tags.is_empty()).then(|| format!("  tags {}", json!(site.tags)));
    printable(&zone.chain(tags).collect::<String>())
}
