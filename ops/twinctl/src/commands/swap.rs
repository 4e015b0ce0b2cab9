//! `twinctl device replace` and `twinctl device move`.

use serde::Serialize;
use serde_json::Value;
use twin_api::twins::{DeviceMove, DeviceMoved, DeviceReplaced, DeviceReplacement};
use twin_client::{ApiPath, Method, Request};

use super::body;
use crate::cli::DeviceSwapCommand;
use crate::client::{Client, SuccessResponse};
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

fn post(client: &Client, id: &str, action: &str, body: &impl Serialize) -> Result<SuccessResponse, CommandError> {
    let path = ApiPath::new("twins").segment(id)?.segment(action)?;
    client.ask(Request::new(Method::POST, path).json_of(body).repeatable())
}

/// Replaces or moves a device. The request is safe to retry: repeating it completes an interrupted replacement or move.
pub(super) fn run(client: &Client, output: ResultPrinter, command: DeviceSwapCommand) -> Result<(), CommandError> {
    match command {
        DeviceSwapCommand::Replace { old, new, same_model, force } => {
            let body = DeviceReplacement { by: new.clone(), same_model: Some(same_model), force: Some(force) };
            let lost = if output.json { Vec::new() } else { series_without_keep(client, &old) };
            let answer = post(client, &old, "replace", &body)?;
            if output.json {
                return output.document(&answer.body);
            }

            let DeviceReplaced { omitted } = answer.read()?;
            output::line(&format!("{old}: replaced by {new}"))?;
            for name in lost {
                output::line(&format!(
                    "the points of series {} were discarded, because it has no `keep`",
                    printable(&name)
                ))?;
            }
            omitted.iter().try_for_each(|pointer| {
                output::line(&format!(
                    "desired{} was not copied: one of the twins has no tags.model, so the devices may be different models",
                    printable(pointer)
                ))
            })
        }
        DeviceSwapCommand::Move { mut id, site, new_id, desired, keep_desired } => {
            if desired.is_none() && !keep_desired {
                return Err(CommandError::Usage(
                    "a move needs --desired JSON for the new site, or --keep-desired to keep the old site's properties"
                        .to_owned(),
                ));
            }

            // Sent verbatim, so that numbers keep their formatting.
            let desired = desired.as_deref().map(body::verbatim).transpose()?;
            let given = desired.as_deref().and_then(|text| serde_json::from_str::<Value>(text.get()).ok());
            if given.is_some_and(|given| given["desired"].is_object()) {
                return Err(CommandError::Usage(
                    "--desired is ambiguous: give the properties themselves, without a \"desired\" object around them"
                        .to_owned(),
                ));
            }

            let body = DeviceMove { site: site.clone(), desired, keep_desired: Some(keep_desired) };
            if let Some(new_id) = new_id.filter(|new_id| *new_id != id) {
                // Change the device's id before moving it. In that order, both requests are safe to repeat.
                client.get(ApiPath::new("sites").segment(&site)?)?;
                let path = ApiPath::new("twins").segment(&id)?.segment("replace")?.query("finalSite", &site);
                let body = DeviceReplacement { by: new_id.clone(), same_model: Some(true), force: None };
                client.ask(Request::new(Method::POST, path).json_of(&body).repeatable())?;
                id = new_id;
            }
            let answer = post(client, &id, "move", &body)?;

            if output.json {
                return output.document(&answer.body);
            }
            let DeviceMoved { moved } = answer.read()?;
            output::line(&if moved {
                format!("{id}: moved to site {site}")
            } else {
                format!("{id}: already in site {site}; its desired properties were left as they are")
            })
        }
    }
}

/// Returns the series whose points are deleted with the twin. Returns an empty list if the series cannot be read, as
/// when a finished replacement is retried.
fn series_without_keep(client: &Client, twin: &str) -> Vec<String> {
    let read = || client.get(ApiPath::new("twins").segment(twin)?.segment("series")?)?.read::<Value>();
    let series = read().unwrap_or_default();
    let lost = series["items"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|series| series["keep"].is_null() && !series["points"][0].is_null());
    lost.filter_map(|series| series["name"].as_str().map(str::to_owned)).collect()
}
