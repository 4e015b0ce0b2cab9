//! `twinctl azure group`: stores, lists and deletes the group keys and CAs that admit MQTT devices.

use std::path::Path;

use serde::Deserialize;
use twin_api::sites::{GroupCredential, GroupCredentialPut, GroupCredentials};
use twin_client::{ApiPath, Method, Request};
use twin_small_file::read_given_file;

use super::{certificate_file, raw_items};
use crate::cli::GroupCommand;
use crate::client::Client;
use crate::failure::CommandError;
use crate::limits::CERTIFICATE_BYTES_MAX;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

const PATH: &str = "group-credentials";

/// Carries out `twinctl azure group ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: GroupCommand) -> Result<(), CommandError> {
    match command {
        GroupCommand::Put { name, ids, site, key_file, group_ca } => {
            let key = key_file.as_deref().map(read_key).transpose()?;
            let ca = group_ca.as_deref().map(certificate_file::read).transpose()?;
            let body = GroupCredentialPut { ids, sites: Some(site), key, ca };
            let before = if output.json { None } else { coverage(client, &name, "covered").ok() };
            let answer = client.ask(Request::new(Method::PUT, ApiPath::new(PATH).segment(&name)?).json_of(&body))?;

            if output.json {
                return output::line(answer.body.trim_end());
            }
            print_table(vec![answer.read()?])?;
            if let Some(before) = before {
                output::line(&before)?;
            }
            output::line(&coverage(client, &name, "now covers").unwrap_or_else(not_counted))
        }
        GroupCommand::List => {
            let answer = client.get(ApiPath::new(PATH))?;
            if output.json {
                return raw_items::print(&answer, "credentials");
            }
            print_table(answer.read::<GroupCredentials>()?.credentials)
        }
        GroupCommand::Delete { name } => {
            let covered = (!output.json).then(|| coverage(client, &name, "covered").unwrap_or_else(not_counted));
            client.ask(Request::new(Method::DELETE, ApiPath::new(PATH).segment(&name)?))?;
            covered.map_or(Ok(()), |covered| output::line(&format!("{}: deleted\n{covered}", printable(&name))))
        }
    }
}

/// Counts of the twins that a group credential covers.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupDeviceCounts {
    imported: u64,
    without_credentials: u64,
    own: u64,
    complete: bool,
}

/// Returns the text to show if counting the group's devices fails. That failure must not fail the command, which may be
/// revoking a leaked key.
fn not_counted(_: CommandError) -> String {
    "the group's devices could not be counted".to_owned()
}

/// Returns a sentence with the numbers of devices that a group credential covers.
fn coverage(client: &Client, name: &str, verb: &str) -> Result<String, CommandError> {
    let GroupDeviceCounts { imported, without_credentials, own, complete } =
        client.get(ApiPath::new(PATH).segment(name)?.segment("counts")?)?.read()?;

    let at_least = if complete { "" } else { "at least " };
    Ok(format!(
        "the group {verb} {at_least}{imported} imported devices and {without_credentials} twins without credentials; \
         {own} devices keep a credential of their own"
    ))
}

fn read_key(path: &Path) -> Result<String, CommandError> {
    let failed = |what: String| CommandError::Usage(format!("key file {}: {what}", path.display()));
    let bytes = read_given_file(path, CERTIFICATE_BYTES_MAX).map_err(|error| failed(error.to_string()))?;
    // A file that was given by mistake, such as a private key, must not leave this machine.
    match str::from_utf8(&bytes).map(|text| text.split_whitespace().collect::<String>()) {
        Ok(key) if key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte)) => Ok(key),
        _ => Err(failed("the file must contain only the key, in base64; no request was sent".to_owned())),
    }
}

fn print_table(credentials: Vec<GroupCredential>) -> Result<(), CommandError> {
    let mut table = TextTable::new(&["NAME", "KIND", "IDS", "SITES", "CA", "EXPIRES"]);
    for GroupCredential { name, kind, ids, sites, ca_name, ca_expires_at } in credentials {
        let sites = if sites.is_empty() { "all".to_owned() } else { sites.join(",") };
        let [ca_name, ca_expires_at] = [ca_name, ca_expires_at].map(|text| text.unwrap_or_else(|| "-".to_owned()));
        table.row([name, kind, ids, sites, ca_name, ca_expires_at]);
    }
    output::text(&table.render())
}
