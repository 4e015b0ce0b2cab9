//! `twinctl twin`: reads, writes and lists twins, and calls their devices' methods.

use std::time::Duration;

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use twin_client::http::header;
use twin_client::{ApiPath, Method, Request, Transacted};

use super::partial::PartialList;
use super::{body, history, watch};
use crate::cli::{PreconditionArgs, TwinCommand, TwinPathArgs, TwinWriteArgs, WaitCondition};
use crate::client::{Client, SuccessResponse};
use crate::failure::CommandError;
use crate::limits::PAGE_TWINS;
use crate::output::{self, ResultPrinter};
use crate::table::{TextTable, printable};

/// A page of twins, each as raw JSON.
#[derive(Deserialize)]
struct TwinPage {
    twins: Vec<Box<RawValue>>,
    next: Option<String>,
}

/// The fields of a twin that the table shows.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TwinView {
    device_id: String,
    site: String,
    version: u64,
    connection_state: String,
    last_activity_time: Option<String>,
    #[serde(default)]
    convergence: Map<String, Value>,
    #[serde(default)]
    tags: Value,
}

/// The version and etag reported after a change of a twin.
#[derive(Deserialize)]
struct UpdatedTwinVersion {
    version: u64,
    etag: String,
}

/// Carries out `twinctl twin ...`.
pub(crate) fn run(client: &Client, output: ResultPrinter, command: TwinCommand) -> Result<(), CommandError> {
    match command {
        TwinCommand::Bulk(_) | TwinCommand::Apply { .. } => unreachable!("`dispatch` runs the bulk commands"),
        TwinCommand::Get { target } => output.document(&client.get(path(&target)?)?.body),
        TwinCommand::Put { target, body: argument, site, conditions, how } => {
            let body = with_site(body::read(&argument)?, site)?;
            let ask = conditional(asked(Method::PUT, path(&target)?, how)?, conditions)?.json(body);
            let answer = client.ask(ask)?;
            let word = if answer.status == 201 { "created" } else { "replaced" };
            changed(output, &target, &answer, word)
        }
        TwinCommand::Patch { target, body: argument, conditions, how } => {
            let body = body::read(&argument)?;
            let ask = conditional(asked(Method::PATCH, path(&target)?, how)?, conditions)?;
            let answer = client.ask(ask.body("application/merge-patch+json", body))?;
            changed(output, &target, &answer, "patched")
        }
        TwinCommand::Transact { twins, idempotency_key } => {
            let body = format!(r#"{{"twins":{}}}"#, body::read(&twins)?);
            let ask = Request::new(Method::POST, ApiPath::new("twins:transact")).json(body);
            transacted(output, &client.ask(keyed(ask, idempotency_key)?)?)
        }
        TwinCommand::Delete { target, conditions } => {
            let answer = client.ask(conditional(Request::new(Method::DELETE, path(&target)?), conditions)?)?;
            changed(output, &target, &answer, "deleted")
        }
        TwinCommand::Watch { id, site, prefix, cell, at, count } => {
            let mut path = match id {
                Some(id) => ApiPath::new("twins").segment(&id)?.segment("events")?,
                None => ApiPath::new("events"),
            };
            let at = at.map(|at| format!("/{}", at.trim_start_matches('/')));
            for (name, value) in [("site", site), ("prefix", prefix), ("cell", cell), ("path", at)] {
                if let Some(value) = value {
                    path = path.query(name, &value);
                }
            }
            watch::run(client, output, &path, count)
        }
        TwinCommand::History { id } => history::run(client, output, &id),
        TwinCommand::List { site, limit, partial } => list(client, output, site.as_deref(), limit, partial),
        TwinCommand::Call { id, method, payload, timeout, idempotency_key } => {
            let payload: Box<RawValue> = RawValue::from_string(body::read(&payload)?)
                .map_err(|error| CommandError::Usage(format!("the payload is not JSON: {error}")))?;
            let path = ApiPath::new("twins").segment(&id)?.segment("methods")?.segment(&method)?;
            let body = format!(r#"{{"payload":{payload},"timeoutSeconds":{timeout}}}"#);
            let ask = Request::new(Method::POST, path).json(body).wait_longer(Duration::from_secs(timeout));
            let ask = keyed(ask, idempotency_key)?;
            output.document(&client.ask(ask)?.body)
        }
    }
}

fn path(target: &TwinPathArgs) -> Result<ApiPath, CommandError> {
    let twin = ApiPath::new("twins").segment(&target.id)?;
    Ok(target.at.as_deref().map_or(Ok(twin.clone()), |place| twin.place(place))?)
}

/// Builds a write request with its idempotency key and wait condition.
fn asked(method: Method, path: ApiPath, how: TwinWriteArgs) -> Result<Request, CommandError> {
    let mut path = path;
    let mut longer = Duration::ZERO;
    if let Some(goal) = how.wait {
        let goal = match goal {
            WaitCondition::Delivered => "delivered",
            WaitCondition::Applied => "applied",
        };
        path = path.query("wait", goal).query("timeout", &how.timeout.to_string());
        longer = Duration::from_secs(how.timeout);
    }
    let ask = Request::new(method, path).wait_longer(longer);
    keyed(ask, how.idempotency_key)
}

pub(super) fn keyed(ask: Request, key: Option<String>) -> Result<Request, CommandError> {
    let Some(key) = key else { return Ok(ask) };
    if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'"' && byte != b'\\') {
        return Err(CommandError::Usage(format!(
            "{key:?} is not a valid idempotency key: expected 1 to 64 visible ASCII characters"
        )));
    }
    Ok(ask.header("idempotency-key", format!("\"{key}\"")).repeatable())
}

/// Writes `site` into a registration's body.
fn with_site(body: String, site: Option<String>) -> Result<String, CommandError> {
    let Some(site) = site else { return Ok(body) };
    // Members keep their raw text: only the outer object is parsed.
    let mut members: std::collections::BTreeMap<String, Box<RawValue>> = serde_json::from_str(&body)
        .map_err(|error| CommandError::Usage(format!("--site needs a JSON object as the body: {error}")))?;
    let value = serde_json::value::to_raw_value(&site).map_err(|error| CommandError::Usage(error.to_string()))?;
    if members.insert("site".to_owned(), value).is_some() {
        return Err(CommandError::Usage("the site is specified twice: in --site and in the body".to_owned()));
    }
    serde_json::to_string(&members).map_err(|error| CommandError::Usage(error.to_string()))
}

fn conditional(ask: Request, conditions: PreconditionArgs) -> Result<Request, CommandError> {
    Ok(match (conditions.if_match, conditions.if_none_match) {
        (Some(etag), _) => ask.header(header::IF_MATCH, entity_tag(etag)?),
        (None, Some(etag)) => ask.header(header::IF_NONE_MATCH, entity_tag(etag)?),
        (None, None) => ask,
    })
}

/// Converts a document's unquoted `etag` into the quoted entity tag that an HTTP header needs.
fn entity_tag(etag: String) -> Result<String, CommandError> {
    if etag.is_empty() || !etag.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(CommandError::Usage(format!("{etag:?} is not a valid etag")));
    }
    let whole = etag == "*" || etag.starts_with('"') || etag.starts_with("W/\"");
    Ok(if whole { etag } else { format!("\"{etag}\"") })
}

/// Prints the result of a write: the new document with `--json`, otherwise a one-line summary.
fn changed(
    output: ResultPrinter,
    target: &TwinPathArgs,
    answer: &SuccessResponse,
    word: &str,
) -> Result<(), CommandError> {
    if output.json {
        return if answer.body.is_empty() { Ok(()) } else { output.document(&answer.body) };
    }
    let place = target.at.as_deref().map_or_default(|at| format!(" {}", at.trim_start_matches('/')));
    // After a write to a path, the response contains only that part of the document, without a version or etag.
    let now = serde_json::from_str::<UpdatedTwinVersion>(&answer.body)
        .map_or_else(|_| String::new(), |now| format!(", version {}, etag {}", now.version, printable(&now.etag)));
    let wait = answer.wait.as_deref().map_or_default(|wait| format!(", {}", printable(wait)));
    let again = if answer.replayed { ", replayed from an earlier request" } else { "" };
    output::line(&format!("{}{place}: {word}{wait}{again}{now}", target.id))
}

/// Prints the result of a transaction: the response with `--json`, otherwise a line for each twin.
fn transacted(output: ResultPrinter, answer: &SuccessResponse) -> Result<(), CommandError> {
    if output.json {
        return output.document(&answer.body);
    }
    if answer.replayed {
        return output::line("replayed from an earlier request");
    }
    let Transacted { twins, .. } = answer.read()?;
    twins.iter().try_for_each(|(id, twin)| {
        output::line(&format!("{}: version {}, etag {}", printable(id), twin.version, printable(&twin.etag)))
    })
}

fn list(
    client: &Client,
    output: ResultPrinter,
    site: Option<&str>,
    limit: Option<u64>,
    partial: bool,
) -> Result<(), CommandError> {
    let mut partial = PartialList::new(partial);
    let mut table = TextTable::new(&["TWIN", "SITE", "VERSION", "STATE", "LAST ACTIVITY", "NOT APPLIED", "TITLE"]);
    let mut left = limit.unwrap_or(u64::MAX);
    let mut cursor: Option<String> = None;

    while left > 0 {
        let mut path = partial.path(ApiPath::new("twins"));
        if let Some(site) = site {
            path = path.query("site", site);
        }
        if left < PAGE_TWINS {
            path = path.query("limit", &left.to_string());
        }
        if let Some(cursor) = &cursor {
            path = path.query("cursor", cursor);
        }

        let answer = client.get(path)?;
        partial.report(&answer);
        let page: TwinPage = answer.read()?;
        for twin in page.twins.iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
            if output.json {
                output::line(twin.get())?;
            } else {
                table.row(row(twin).map_err(|error| answer.not_understood(error.to_string()))?);
            }
        }

        left = left.saturating_sub(page.twins.len() as u64);
        // A repeated cursor would loop forever.
        if page.next.is_none() || page.next == cursor {
            break;
        }
        cursor = page.next;
    }

    if output.json { Ok(()) } else { output::text(&table.render()) }
}

fn row(twin: &RawValue) -> serde_json::Result<[String; 7]> {
    let twin: TwinView = serde_json::from_str(twin.get())?;
    let applied = |property: &Value| property["state"] == json!("applied");
    let open = twin.convergence.values().filter(|property| !applied(property)).count();
    Ok([
        twin.device_id,
        twin.site,
        twin.version.to_string(),
        twin.connection_state,
        twin.last_activity_time.unwrap_or_else(|| "-".to_owned()),
        open.to_string(),
        twin.tags["title"].as_str().unwrap_or_default().to_owned(),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etag_from_a_document_gets_its_quotes() {
        for (given, sent) in [("abc", "\"abc\""), ("\"abc\"", "\"abc\""), ("W/\"abc\"", "W/\"abc\""), ("*", "*")] {
            assert_eq!(entity_tag(given.to_owned()).unwrap(), sent);
        }
        assert_eq!(entity_tag("a\nb".to_owned()).unwrap_err().exit_code(), 2);
    }

    #[test]
    fn a_site_joins_the_body_without_touching_numbers() {
        let body = with_site(r#"{"desired":{"n": 1.0}}"#.to_owned(), Some("s".to_owned())).unwrap();
        assert_eq!(body, r#"{"desired":{"n": 1.0},"site":"s"}"#);
        assert!(with_site(r#"{"site":"t"}"#.to_owned(), Some("s".to_owned())).is_err());
        assert!(with_site("[]".to_owned(), Some("s".to_owned())).is_err());
    }
}
