//! The twin data that a survey reads, and the query that fetches it.

use indicatif::{ProgressBar, ProgressStyle};
use serde::Deserialize;
use serde_json::json;
use twin_automation::APPLIED_TAG;
use twin_core::ids::{SiteId, TwinId};
use twin_core::merge::strip_reserved;
use twin_core::value::{Members, Value};

use super::values::{Applied, Values};
use crate::client::Client;
use crate::commands::query::each_item;
use crate::failure::CommandError;

#[derive(Clone, Debug)]
pub(super) struct Twin {
    pub(super) id: TwinId,
    pub(super) site: SiteId,
    /// The twin's etag, or `None` if the twin does not exist yet.
    pub(super) etag: Option<String>,
    pub(super) is_connected: bool,
    /// The device has been active at least once.
    pub(super) is_installed: bool,
    /// The gateway that serves the device.
    pub(super) gateway: Option<String>,
    pub(super) values: Values,
}

#[derive(Deserialize)]
struct Item {
    id: TwinId,
    site: SiteId,
    etag: String,
    state: String,
    heard: Option<String>,
    gateway: Option<String>,
    tags: Members,
    #[serde(flatten)]
    desired: Members,
}

impl Twin {
    pub(super) fn absent(id: TwinId, site: SiteId) -> Self {
        Self {
            id,
            site,
            etag: None,
            is_connected: false,
            is_installed: false,
            gateway: None,
            values: Values::default(),
        }
    }

    pub(super) fn is_box(&self) -> bool {
        self.id.is_of_box_in(&self.site)
    }

    pub(super) fn replaces(&self) -> Option<TwinId> {
        self.values.tags.get("replaces").and_then(Value::as_str)?.parse().ok()
    }
}

/// Visits all twins except move placeholders. Only the desired properties named in `desired` are fetched.
pub(super) fn each(
    client: &Client,
    desired: &[String],
    mut visit: impl FnMut(Twin) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let columns: Vec<_> =
        desired.iter().enumerate().map(|(at, name)| format!(", properties.desired.[[{name}]] AS d{at}")).collect();
    let query = format!(
        "SELECT deviceId AS id, site, etag, connectionState AS state, lastActivityTime AS heard, gateway, tags{} FROM devices",
        columns.concat()
    );

    let style = ProgressStyle::with_template("{spinner} compared {human_pos} twins with the folder ({elapsed})");
    let progress = ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));

    each_item(client, &query, |mut item: Item| {
        progress.inc(1);
        if item.id.is_move_placeholder() {
            return Ok(());
        }

        strip_reserved(&mut item.tags);
        let applied = item.tags.remove(APPLIED_TAG).map(|tag| Applied::deserialize(json!(tag))).transpose();
        let applied = applied.map_err(|_| {
            CommandError::NotApplied(format!("twin {} has a tag {APPLIED_TAG} of its own: rename that", item.id))
        })?;
        let present = desired.iter().enumerate().filter_map(|(at, name)| {
            Some((name.as_str().into(), item.desired.remove(&*format!("d{at}")).filter(|value| *value != Value::Null)?))
        });
        let values = Values { desired: present.collect(), tags: item.tags, applied: applied.unwrap_or_default() };
        let is_connected = item.state == "Connected";

        visit(Twin {
            id: item.id,
            site: item.site,
            etag: Some(item.etag),
            is_connected,
            is_installed: item.heard.is_some(),
            gateway: item.gateway,
            values,
        })
    })
}
