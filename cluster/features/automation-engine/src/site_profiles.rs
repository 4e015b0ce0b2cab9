//! Edits the tags, the time zone and the calendar of a site.
//!
//! An edit increments the revision of the definitions. As a result, twins reselect their definitions, the site is
//! swept, and nodes recompute access rights.

use serde::{Deserialize, Serialize};
use twin_automation::{beyond, invalid};
use twin_cluster::FIRST_CELL;
use twin_cluster::rows::encode;
use twin_core::ids::SiteId;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::site::SiteProfile;
use twin_core::value::{Members, Value};
use twin_storage::RowChange;
use twin_storage::families::RowType;

use crate::feature::{Automation, request};
use crate::keys::{self, FAMILY};
use crate::limits::{PROFILE_KEYS_MAX, SITE_TAG_NAME_BYTES_MAX, SITE_TAG_TEXT_BYTES_MAX, SITE_TAGS_MAX};
use crate::site_calendar::CalendarChange;
use crate::zone::SiteZone;

/// A valid edit of a site's profile. A member that is `None` stays as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProfileChange {
    tags: Option<Members>,
    /// The new time zone. An empty string removes the site's own zone.
    time_zone: Option<String>,
    /// The idempotency key. An edit that repeats a key changes nothing.
    key: Option<String>,
    /// The edit of the calendar.
    #[serde(default)]
    calendar: Option<CalendarChange>,
}

impl ProfileChange {
    /// Parses the members `tags` and `timeZone` of a site's body. Returns `None` if it has neither. A JSON `null`
    /// removes all tags, or the zone.
    pub fn parse(site: &Members) -> Result<Option<Self>, Refusal> {
        let tags = site.get("tags").map(tags).transpose()?;
        let time_zone = site.get("timeZone").map(time_zone).transpose()?;
        Ok((tags.is_some() || time_zone.is_some()).then_some(Self { tags, time_zone, ..Self::default() }))
    }

    /// Returns the `tags` and `timeZone` members of this edit, as the site shows them after the edit.
    pub fn into_members(self) -> Members {
        let zone = self.time_zone.map(|zone| if zone.is_empty() { Value::Null } else { zone.as_str().into() });
        let members = [("tags", self.tags.map(Value::Object)), ("timeZone", zone)];
        members.into_iter().filter_map(|(name, value)| Some((name.into(), value?))).collect()
    }

    /// Sets the request's idempotency key.
    pub fn with_key(self, key: Option<String>) -> Self {
        Self { key, ..self }
    }

    /// Adds an edit of the calendar.
    pub fn with_calendar(self, calendar: CalendarChange) -> Self {
        Self { calendar: Some(calendar), ..self }
    }

    fn apply(self, mut profile: SiteProfile, now: WallTime) -> SiteProfile {
        if self.key.as_ref().is_some_and(|key| profile.keys.contains(key)) {
            return profile;
        }
        profile.keys.extend(self.key);
        profile.keys.drain(..profile.keys.len().saturating_sub(PROFILE_KEYS_MAX));
        profile.tags = self.tags.unwrap_or(profile.tags);
        profile.time_zone = self.time_zone.or(profile.time_zone).filter(|name| !name.is_empty());
        let zone = SiteZone::of(&profile);
        self.calendar.unwrap_or_default().apply(&mut profile.calendar, &zone, now);
        profile
    }
}

fn tags(given: &Value) -> Result<Members, Refusal> {
    let tags = match given {
        Value::Null => return Ok(Members::new()),
        Value::Object(tags) => tags,
        _ => return Err(invalid("/tags", "tags must be a JSON object")),
    };
    if tags.len() > SITE_TAGS_MAX {
        return Err(beyond("/tags", SITE_TAGS_MAX, format!("a site can have at most {SITE_TAGS_MAX} tags")));
    }

    for (name, value) in tags {
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        if !is_name || name.is_empty() || name.len() > SITE_TAG_NAME_BYTES_MAX {
            return Err(invalid(
                "/tags",
                format!("a site's tag must be named with 1 to {SITE_TAG_NAME_BYTES_MAX} letters, digits, - and _"),
            ));
        }
        let is_short = |text: &str| text.len() <= SITE_TAG_TEXT_BYTES_MAX && !text.contains(char::is_control);
        if !(matches!(value, Value::Bool(_) | Value::Number(_)) || value.as_str().is_some_and(is_short)) {
            let message = format!(
                "tag {name} must be a number, a boolean, or one line of at most {SITE_TAG_TEXT_BYTES_MAX} bytes"
            );
            return Err(invalid(format!("/tags/{name}"), message));
        }
    }

    Ok(tags.clone())
}

fn time_zone(given: &Value) -> Result<String, Refusal> {
    if *given == Value::Null {
        return Ok(String::new());
    }
    let zone = given.as_str().and_then(SiteZone::named);
    zone.map(|zone| zone.name().to_owned()).ok_or_else(|| {
        invalid("/timeZone", "unknown time zone: use a name of the IANA database, such as Europe/Berlin")
    })
}

impl Automation {
    /// Edits a site's profile. May be called in any cell. When this returns, all reachable cells use the new profile.
    pub async fn change_site_profile(&self, site: &SiteId, change: ProfileChange) -> Result<(), Refusal> {
        self.cell.ask::<Self, _>(FIRST_CELL, request::ChangeProfile { site: site.clone(), change }).await
    }

    pub(crate) async fn store_site_profile(&self, site: SiteId, change: ProfileChange) -> Result<(), Refusal> {
        self.edit_with_rows(None, |set, rows| {
            self.cell.cell_of_site(&site)?.ok_or_else(|| Refusal::SiteNotFound { site: site.clone() })?;
            let stored = self.cell.site_profiles().of(&site)?;
            let profile = change.apply(stored.clone(), self.cell.clock().wall());
            if profile != stored {
                set.revision += 1;
                let value = encode(&SiteProfile { revision: set.revision, ..profile });
                rows.push(RowChange::put(FAMILY, keys::of_site(&RowType::SITE_PROFILE, &site), value));
            }
            Ok(())
        })
        .await
    }
}
