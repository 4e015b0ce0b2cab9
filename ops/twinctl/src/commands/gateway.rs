//! `twinctl gateway`: adds, enrols, inspects and deletes gateways, and rotates their credentials.

use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Value, json};
use twin_api::sites::{GatewayPatch, GatewayPost, GatewayRotation, Site};
use twin_client::{ApiPath, Method, Request};

use super::credentials_file::CredentialsFile;
use super::site::gateway_table;
use super::{certificate_file, enrolment, list_item, raw_items, remote, removal, site_list};
use crate::cli::{GatewayCertificate, GatewayCommand};
use crate::client::{Client, SuccessResponse};
use crate::failure::CommandError;
use crate::output::{self, ResultPrinter};
use crate::table::printable;

/// The credential fields that are validated before the credentials are saved.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GatewayCredentialFields {
    secret: Option<String>,
    certificate_file: Option<String>,
}

/// Carries out `twinctl gateway ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: GatewayCommand) -> Result<(), CommandError> {
    match command {
        GatewayCommand::Add { site, name, title, out, certificate } => {
            let body = GatewayPost { name: name.clone(), title, certificate: read_certificate(&certificate)? };
            let file = CredentialsFile::create(&out)?;
            let path = ApiPath::new("sites").segment(&site)?.segment("gateways")?;
            let answer = client.ask(Request::new(Method::POST, path).json_of(&body))?;
            keep(output, &answer, file, (&site, &name), &out, &certificate)
        }
        GatewayCommand::Invite { count, expires_in, revoke_others, out } => {
            enrolment::invite(client, output, (count, expires_in, revoke_others), &out)
        }
        GatewayCommand::Waiting { csv } => enrolment::waiting(client, output, csv),
        GatewayCommand::Accept(args) => enrolment::accept(client, output, args),
        GatewayCommand::Logs { site, name, lines } => remote::logs(client, output, &site, &name, lines),
        GatewayCommand::Forward { target, site, name, listen } => {
            remote::forward(client, output, (&site, &name, &target), listen)
        }
        GatewayCommand::Put { site, name, title } => {
            let path = ApiPath::new("sites").segment(&site)?.segment("gateways")?.segment(&name)?;
            let answer =
                client.ask(Request::new(Method::PATCH, path).json_of(&GatewayPatch { title: Some(title.clone()) }))?;
            if output.json {
                return output::line(&answer.body);
            }
            let title = if title.trim().is_empty() { "no title".to_owned() } else { printable(title.trim()) };
            output::line(&format!("gateway {}/{}: {title}", printable(&site), printable(&name)))
        }
        GatewayCommand::Rotate { site, name, out, overlap, certificate } => {
            let body = GatewayRotation { overlap_seconds: Some(overlap), certificate: read_certificate(&certificate)? };
            let file = CredentialsFile::create(&out)?;
            let path = ApiPath::new("sites").segment(&site)?.segment("gateways")?.segment(&name)?.segment("keys")?;
            let answer = client.ask(Request::new(Method::POST, path).json_of(&body))?;
            keep(output, &answer, file, (&site, &name), &out, &certificate)
        }
        GatewayCommand::EndOldKey { site, name } => {
            let gateway = ApiPath::new("sites").segment(&site)?.segment("gateways")?.segment(&name)?;
            client.ask(Request::new(Method::DELETE, gateway.segment("keys")?.segment("old")?))?;
            if output.json { Ok(()) } else { output::line(&format!("gateway {site}/{name}: old credentials revoked")) }
        }
        GatewayCommand::Delete { site, name, cascade } => {
            let path = ApiPath::new("sites").segment(&site)?.segment("gateways")?.segment(&name)?;
            let what = format!("gateway {}/{}", printable(&site), printable(&name));
            removal::remove(client, path, cascade, &what)?;
            let done = if cascade { "revoked, and its twins deleted" } else { "revoked" };
            if output.json { Ok(()) } else { output::line(&format!("{what}: {done}")) }
        }
        GatewayCommand::Get { site, name } => {
            list_item::print(output, &client.get(ApiPath::new("sites").segment(&site)?)?, "gateway", &name)
        }
        GatewayCommand::List { site: None } => site_list::show_available(client, |sites| list_all(output, sites)),
        GatewayCommand::List { site: Some(site) } => {
            let answer = client.get(ApiPath::new("sites").segment(&site)?)?;
            if output.json {
                return raw_items::print(&answer, "gateways");
            }
            output::text(&gateway_table(&[answer.read()?], false))
        }
    }
}

/// Lists the gateways of several sites.
fn list_all(output: ResultPrinter, sites: &[Site]) -> Result<(), CommandError> {
    if !output.json {
        return output::text(&gateway_table(sites, true));
    }
    for site in sites {
        site.gateways.iter().try_for_each(|gateway| site_list::print_with_site(site, json!(gateway)))?;
    }
    Ok(())
}

fn read_certificate(given: &GatewayCertificate) -> Result<Option<String>, CommandError> {
    given.certificate.as_deref().map(certificate_file::read).transpose()
}

/// Returns the credentials in `answer`. If a certificate was given, adds the paths of the certificate and key files on
/// the gateway.
fn named(answer: &str, given: &GatewayCertificate) -> Option<String> {
    let Some(path) = &given.certificate else { return Some(answer.to_owned()) };
    let mut file: Value = serde_json::from_str(answer).ok()?;
    let at = given.certificate_at.clone().or_else(|| path.file_name().map(PathBuf::from))?;
    let key = given.key_at.clone().unwrap_or_else(|| at.with_extension("key"));
    file["certificateFile"] = at.to_str()?.into();
    file["keyFile"] = key.to_str()?.into();
    Some(format!("{file:#}\n"))
}

/// Saves the credentials. The response may contain a secret, so it must not appear in any message.
fn keep(
    output: ResultPrinter,
    answer: &SuccessResponse,
    file: CredentialsFile,
    (site, name): (&str, &str),
    out: &Path,
    certificate: &GatewayCertificate,
) -> Result<(), CommandError> {
    let whole =
        serde_json::from_str::<GatewayCredentialFields>(&answer.body).is_ok_and(|c| match &certificate.certificate {
            Some(_) => c.certificate_file.is_some(),
            None => c.secret.is_some_and(|secret| !secret.is_empty()),
        });
    let text = named(&answer.body, certificate).filter(|_| whole);
    let Some(text) = text else {
        return Err(answer
            .not_understood(format!("the node's response has no credentials; remove gateway {name} and try again")));
    };

    file.keep(&text).map_err(|error| {
        CommandError::Usage(format!(
            "can't write {}: {error}; the secret is lost: remove gateway {name} and add it again",
            out.display()
        ))
    })?;

    if output.json {
        output::line(&json!({ "site": site, "name": name, "file": out.display().to_string() }).to_string())
    } else {
        output::line(&format!("gateway {site}/{name}: credentials written to {}", out.display()))
    }
}
