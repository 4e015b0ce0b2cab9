//! `twinctl gateway invite`, `waiting` and `accept`: enrols boxes that are installed from one shared image.

use std::path::Path;

use serde_json::json;
use twin_api::fleet::{BoxAcceptance, BoxAccepted, BoxInvitation, BoxInvitationPost, WaitingBox, WaitingBoxes};
use twin_client::{ApiPath, Method, Request};

use super::body::read_given_bytes;
use super::box_list::{ListedBox, boxes_of};
use super::credentials_file::CredentialsFile;
use super::raw_items;
use crate::cli::AcceptArgs;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::INPUT_BYTES_MAX;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

pub(super) fn invite(
    client: &Client,
    output: ResultPrinter,
    (count, life_s, revokes_others): (u32, u64, bool),
    out: &Path,
) -> Result<(), CommandError> {
    let file = CredentialsFile::create(out)?;
    let body = BoxInvitationPost {
        count: Some(count),
        expires_in_seconds: Some(life_s as f64),
        revoke_others: Some(revokes_others),
    };
    let answer = client.ask(Request::new(Method::POST, ApiPath::new("gateways:invite")).json_of(&body))?;
    let BoxInvitation { expires_at, .. } = answer.read()?;
    file.keep(&answer.body).map_err(|error| {
        CommandError::Usage(format!("can't write {}: {error}; create another invitation", out.display()))
    })?;
    if output.json {
        return output::line(&json!({ "file": out.display().to_string(), "expiresAt": expires_at }).to_string());
    }
    output::line(&format!("invitation written to {}, valid until {}", out.display(), printable(&expires_at)))
}

pub(super) fn waiting(client: &Client, output: ResultPrinter, as_csv: bool) -> Result<(), CommandError> {
    let answer = client.get(ApiPath::new("gateways:waiting"))?;
    if output.json {
        return raw_items::print(&answer, "boxes");
    }
    let boxes = answer.read::<WaitingBoxes>()?.boxes;
    if as_csv {
        // No CSV quoting is needed: the node allows no separators or quotes in these values.
        output::line("serial,site,name,key,reason")?;
        return boxes.into_iter().try_for_each(|WaitingBox { serial, key, reason, site, name, .. }| {
            output::line(&printable(
                &[serial, site.unwrap_or_default(), name.unwrap_or_default(), key, reason].join(","),
            ))
        });
    }
    let mut table = TextTable::new(&["SERIAL", "REASON", "WAS", "ADDRESS", "KEY", "SELF-TEST"]);
    for WaitingBox { serial, key, reason, site, name, peer, self_test, .. } in boxes {
        let former = site.zip(name).map_or_else(|| "-".to_owned(), |(site, name)| format!("{site}/{name}"));
        table.row([serial, reason, former, peer, key, self_test]);
    }
    output::text(&table.render())
}

/// Accepts boxes. Reads the whole file first, and stops at the first refusal. Rerunning the command is safe, since
/// accepting a box is idempotent.
pub(super) fn accept(client: &Client, output: ResultPrinter, args: AcceptArgs) -> Result<(), CommandError> {
    let AcceptArgs { serial, site, name, key, file, replace } = args;
    let boxes = match (file, serial, site, name) {
        (Some(file), ..) => boxes_of(&read_given_bytes(&file, INPUT_BYTES_MAX)?)
            .map_err(|why| CommandError::Usage(format!("{file}: {why}; no box was accepted")))?,
        (None, Some(serial), Some(site), Some(name)) => vec![ListedBox { serial, site, name, key }],
        _ => return Err(CommandError::Usage("give a serial number with --site and --name, or --file".to_owned())),
    };

    for (done, ListedBox { serial, site, name, key }) in boxes.iter().enumerate() {
        let body = BoxAcceptance {
            serial: serial.clone(),
            site: site.clone(),
            name: name.clone(),
            key: key.clone(),
            replace: Some(replace),
        };
        let request = Request::new(Method::POST, ApiPath::new("gateways:accept")).json_of(&body).repeatable();
        let answer = client.ask(request).inspect_err(|_| {
            if boxes.len() > 1 {
                eprintln!(
                    "failed to accept box {}; stopped after accepting {done} of {} boxes",
                    printable(serial),
                    boxes.len()
                );
            }
        })?;

        let BoxAccepted { changed } = answer.read()?;
        if output.json {
            output::line(&json!({ "serial": serial, "site": site, "name": name, "changed": changed }).to_string())?;
        } else {
            let outcome = if changed { "accepted" } else { "unchanged" };
            output::line(&printable(&format!("box {serial} as gateway {site}/{name}: {outcome}")))?;
        }
    }
    Ok(())
}
