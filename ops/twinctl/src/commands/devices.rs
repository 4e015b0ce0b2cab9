//! `twinctl site devices`: manages the list of device ids that may attach to a site whose enrolment is `list`.

use serde_json::json;
use twin_api::sites::{DevicesChanged, DevicesPage, DevicesPost};
use twin_client::{ApiPath, Method, Request};

use super::body::read_given_bytes;
use super::id_list::ids_of;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::{DEVICES_FILE_BYTES_MAX, DEVICES_PATIENCE, DEVICES_SENT_MAX};
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// Adds and removes ids, or lists the current ones.
pub(super) fn devices(
    client: &Client,
    output: ResultPrinter,
    site: &str,
    add: Option<&str>,
    remove: Option<&str>,
) -> Result<(), CommandError> {
    let path = || Ok(ApiPath::new("sites").segment(site)?.segment("devices")?);
    if add.is_none() && remove.is_none() {
        return list(client, output, path);
    }
    // Read both files before changing anything.
    let mut remove = remove.map_or(Ok(Vec::new()), ids)?;
    let add = add.map_or(Ok(Vec::new()), ids)?;
    // An id that is in both files ends up on the list.
    remove.retain(|id| add.binary_search(id).is_err());
    let DevicesChanged { added, removed, total } = change(client, &path()?, &add, &remove)?;
    if output.json {
        output::line(&json!({ "added": added, "removed": removed, "total": total }).to_string())
    } else {
        output::line(&format!("site {site}: {added} added, {removed} removed, {total} on the list"))
    }
}

/// Sends all additions and removals in one request, so that the node applies them atomically.
fn change(client: &Client, path: &ApiPath, add: &[String], remove: &[String]) -> Result<DevicesChanged, CommandError> {
    let post = || Request::new(Method::POST, path.clone());
    let listed = |ids: &[String]| (!ids.is_empty()).then(|| ids.to_vec());
    let body = |add: &[String], remove: &[String]| DevicesPost { add: listed(add), remove: listed(remove) };
    if add.len() + remove.len() <= DEVICES_SENT_MAX {
        return client.ask(post().json_of(&body(add, remove)))?.read();
    }

    let removals = remove.chunks(DEVICES_SENT_MAX).map(|part| body(&[], part));
    let parts = removals.chain(add.chunks(DEVICES_SENT_MAX).map(|part| body(part, &[])));
    let send_lines = |lines| client.ask(post().body("application/x-ndjson", lines).wait_longer(DEVICES_PATIENCE));
    // Send an empty change first to detect a refusal: if the node refuses a long body before reading it, the client
    // sees only a broken connection.
    send_lines("{}\n".to_owned())?;
    send_lines(parts.map(|part| json!(part).to_string() + "\n").collect())?.read()
}

/// Reads a file's ids, sorted and deduplicated.
fn ids(file: &str) -> Result<Vec<String>, CommandError> {
    let name = if file == "-" { "standard input" } else { file };
    let bytes = read_given_bytes(file, DEVICES_FILE_BYTES_MAX)?;
    let mut ids = ids_of(&bytes).map_err(|why| CommandError::Usage(format!("{name}: {why}")))?;
    ids.sort_unstable();
    ids.dedup();
    Ok(ids)
}

fn list(
    client: &Client,
    output: ResultPrinter,
    path: impl Fn() -> Result<ApiPath, CommandError>,
) -> Result<(), CommandError> {
    let mut after: Option<String> = None;
    loop {
        let page = after.as_ref().map_or_else(&path, |after| Ok(path()?.query("after", after)))?;
        let page: DevicesPage = client.get(page)?.read()?;
        for id in &page.devices {
            if output.json {
                output::line(&json!(id).to_string())?;
            } else {
                output::line(&printable(id))?;
            }
        }
        match page.next {
            Some(next) if after.as_ref() != Some(&next) => after = Some(next),
            _ => return Ok(()),
        }
    }
}
