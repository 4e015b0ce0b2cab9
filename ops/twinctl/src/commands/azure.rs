//! `twinctl azure` and `twinctl device`: MQTT devices, and back offices that use the Azure IoT SDKs.

use serde_json::json;
use twin_api::access::{NewToken, Scope, TokenPost};
use twin_api::sites::{DeviceKeysRotated, DeviceKeysRotation, MqttDevice, MqttDevicePost};
use twin_client::http::Uri;
use twin_client::{ApiPath, Method, Request};

use super::certificate_file;
use super::credentials_file::CredentialsFile;
use crate::cli::{AzureCommand, DeviceArgs};
use crate::client::Client;
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};

/// Carries out `twinctl azure ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: AzureCommand) -> Result<(), CommandError> {
    match command {
        AzureCommand::Device(DeviceArgs { id, site, x509, derived_key, status, host, out }) => {
            if id.contains(';') {
                let why = format!("device id {id:?} contains a semicolon, which is not allowed in a connection string");
                return Err(CommandError::Usage(why));
            }

            let path = ApiPath::new("sites").segment(&site)?.segment("mqtt-devices")?;
            let certificate = x509.map(|file| certificate_file::read(&file)).transpose()?;
            let body = MqttDevicePost { id: id.clone(), certificate, derived_key: derived_key.then_some(true), status };

            let host = host_of(client, host)?;
            let file = out.as_deref().map(CredentialsFile::create).transpose()?;
            let answer = client.ask(Request::new(Method::POST, path).json_of(&body))?;
            let MqttDevice { key, key_replaced, status, .. } = answer.read()?;
            let by = key.as_ref().map_or_else(|| "x509=true".to_owned(), |key| format!("SharedAccessKey={key}"));
            let connection = format!("HostName={host};DeviceId={id};{by}");
            if status.as_deref() == Some("disabled") && !output.json {
                eprintln!("device {id} is disabled; enable it with `--status enabled`");
            }
            if key_replaced {
                eprintln!(
                    "a deleted twin had the id {id}, so this device has a new random key; `--derived-key` would restore the \
                     id's derived key, with which the deleted device could sign in again"
                );
            }

            if let Some((file, path)) = file.zip(out) {
                let path = path.display();
                file.keep(&format!("{connection}\n")).map_err(|error| {
                    CommandError::Usage(format!(
                        "can't write {path}: {error}; run the command again to get the same connection string"
                    ))
                })?;
                let line = json!({
                    "id": id, "site": site, "host": host, "keyReplaced": key_replaced, "status": status,
                    "file": path.to_string()
                });
                let text = format!("device {id}: connection string written to {path}");
                return output::line(&if output.json { line.to_string() } else { text });
            }

            let line = json!({
                "id": id, "site": site, "host": host, "key": key, "keyReplaced": key_replaced, "status": status,
                "connectionString": connection
            });
            output::line(&if output.json { line.to_string() } else { connection })
        }
        AzureCommand::Policy { name, scope, expires_in, site, host, out } => {
            // Resolve the host before creating the policy: a failure afterwards would lose the policy's key.
            let host = host_of(client, host)?;
            let scope = Scope::from(scope);
            let file = out.as_deref().map(CredentialsFile::create).transpose()?;

            let body = TokenPost {
                name: name.clone(),
                scope,
                expires_in_seconds: expires_in,
                azure_site: Some(site.clone()),
                site: None,
                sites: None,
            };
            let answer = client.ask(Request::new(Method::POST, ApiPath::new("tokens")).json_of(&body))?;
            // The response contains a secret, so it must not appear in an error message.
            let Some(NewToken { token: key, about }) = serde_json::from_str(&answer.body).ok() else {
                return Err(answer
                    .not_understood(format!("the node's response has no key; revoke policy {name} and try again")));
            };
            let connection = format!("HostName={host};SharedAccessKeyName={name};SharedAccessKey={key}");

            if let Some((file, path)) = file.zip(out) {
                let path = path.display();
                file.keep(&format!("{connection}\n")).map_err(|error| {
                    let why =
                        format!("can't write {path}: {error}; the key is lost: revoke {name} and create it again");
                    CommandError::Usage(why)
                })?;
                let line =
                    json!({ "name": name, "scope": scope, "site": site, "host": host, "file": path.to_string() });
                let text = format!("policy {name}: scope {}, connection string written to {path}", about.scope);
                return output::line(&if output.json { line.to_string() } else { text });
            }

            let line = json!({
                "name": name, "scope": scope, "site": site, "host": host, "key": key, "connectionString": connection
            });
            output::line(&if output.json { line.to_string() } else { connection })
        }
        AzureCommand::Group(command) => super::group_credentials::run(client, output, command),
        AzureCommand::RotateKeys { overlap } => {
            let body = DeviceKeysRotation { overlap_seconds: Some(overlap) };
            let answer = client.ask(Request::new(Method::POST, ApiPath::new("device-keys:rotate")).json_of(&body))?;
            let DeviceKeysRotated { old_keys_end_at } = answer.read()?;
            let text = format!("device keys rotated; the old keys are valid until {old_keys_end_at}");
            output::line(if output.json { &answer.body } else { &text })
        }
    }
}

/// Returns `given`, or else the host of the node's URL.
fn host_of(client: &Client, given: Option<String>) -> Result<String, CommandError> {
    let of_url = || client.base().parse::<Uri>().ok()?.host().map(str::to_owned);
    given
        .or_else(of_url)
        .ok_or_else(|| CommandError::Usage("the node's URL has no host; specify one with --host".to_owned()))
}
