//! `POST /api/v1/imports`: making or replacing many twins, from the lines of an export.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix_web::web::{Data, Payload};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use twin_cluster::CellHandle;
use twin_cluster::tokens::{AuthenticatedAdmin, TokenScope};
use twin_core::command::{CommandAnswer, Precondition, TwinCommand};
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::history::Author;
use twin_core::ids::{GatewayName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};
use twin_mqtt::{GATEWAY_NAME, PRODUCT_KEY};
use utoipa::ToSchema;

use super::item::{bad, key_of, of_twin, parse};
use super::job::{BadItem, BatchItemRemarks, BatchOperation, ParsedItem};
use super::open::open;
use super::result::ChangedVersions;
use super::take_over::CredentialImportAudit;
use super::update::BatchResult;
use crate::limits::IMPORT_LINE_BYTES_MAX;
use crate::rest::RestState;
use crate::rest::openapi::section_schema::SectionInput;
use crate::rest::request::body::without_reserved;
use crate::rest::request::once::once;
use crate::rest::request::problem::HttpProblem;
use crate::rest::request::segments::parse_site;
use crate::rest::resources::history::author;
use crate::rest::resources::twins::at_site;
use crate::rest::resources::written_elsewhere::{IdentityMembers, NormalizedTwin, in_our_form};
use crate::rest::routing::authentication::DeviceAuthentication;

/// A line of an import: a twin as it should be. Other fields that an export contains are accepted and ignored.
#[derive(ToSchema)]
#[allow(dead_code, reason = "documents the shape of a line that is read by hand, to name what is wrong in it")]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ImportItem {
    /// The twin's id.
    #[schema(min_length = 1, max_length = 128, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9\-._%#*?!(),:;=@$'+]+$")]
    id: String,
    /// The twin's site, which must exist; if absent, the site is unchanged, or `default` for a new twin.
    #[schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[A-Za-z0-9._-]+$")]
    site: Option<String>,
    /// Replaces the twin's tags whole: `{}` empties them. Absent or null: they stay as they are.
    #[schema(value_type = Option<SectionInput>)]
    tags: (),
    /// Replaces desired whole: `{}` empties it. Absent or null: it stays as it is.
    #[schema(value_type = Option<SectionInput>)]
    desired: (),
    /// Ignored: only devices report.
    #[schema(value_type = Option<serde_json::Value>)]
    reported: (),
    /// Ignored.
    version: Option<u64>,
    /// Ignored.
    etag: Option<String>,
    /// Ignored: a history says only what this cluster has seen.
    #[schema(value_type = Option<serde_json::Value>)]
    history: (),
    /// As the header `Idempotency-Key` of a PUT of the twin: however often the item is sent, it takes effect once in the twin's life. Sent
    /// again after a DELETE, which takes the twin's keys with it, it makes the twin anew.
    #[schema(min_length = 1, max_length = 64, pattern = r"^(?!\.{1,2}$)[!#-\[\]-~]+$")]
    idempotency_key: Option<String>,
}

const MEMBERS: [&str; 9] =
    ["id", "site", "tags", "desired", "reported", "version", "etag", "history", "idempotencyKey"];

#[utoipa::path(
    post, path = "/api/v1/imports", tag = "bulk", operation_id = "import",
    summary = "Makes or replaces any number of twins from an export's lines, answered line by line",
    description = "The body is NDJSON: an export as it came, or lines of your own. Each line \
                   registers its twin, or replaces the tags and the desired of the twin that there is. A section that the line lacks stays as it \
                   is. `reported` is never imported: only devices report. \
                   A line of Azure IoT Hub's bulk export also brings the device's keys or thumbprints, and whether it is disabled: with a token \
                   of scope `operate` the device signs in here with what it has. A certificate that was registered here stays. \
                   What is not taken over is named in the results (`ignored`), and so is a device that cannot sign in (`lockedOut`). \
                   The answer is NDJSON: exactly one result a line for each item, in their order, while the request is still being \
                   read; the end mark of an export is no item. To go on after a broken connection, send again from the first item \
                   whose result did not come: what was done already is replaced by the same, which changes nothing, not even a \
                   version. (Where others steer the same twins at the same time, their change may be replaced once more, unless the item has an \
                   `idempotencyKey`.) Sites are \
                   not made: an item of a site that does not exist is refused. Read the answer while you send: where results are not \
                   read no more items are taken, and after 30 s the connection is closed. Up to 4,096 items of together 2 MiB may be \
                   sent before anything is read. A JSON array is refused in one \
                   result (`not-ndjson`), and nothing of it is carried out.",
    request_body(content = ImportItem, content_type = "application/x-ndjson", description = "One such object a line, of at most 512 KiB"),
    responses((status = 200, description = "One such object a line; status 201: made", body = BatchResult<'_>, content_type = "application/x-ndjson")),
)]
pub(crate) async fn import(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let counts = rest.metrics.batches.imports.clone();
    let admin = request.extensions().get::<AuthenticatedAdmin>().cloned();
    let admin = admin.filter(|admin| admin.scope >= TokenScope::Operate);
    let take_over = admin.map(|admin| CredentialImportAudit::new(&request, &admin, rest.audit.clone()));
    let author = author(&request, &rest);
    let import = BatchImport { cluster: rest.cluster.cell()?.clone(), author, take_over, served: BTreeSet::new() };
    open(&request, payload, &rest, import, counts)
}

struct BatchImport {
    cluster: CellHandle,
    author: Arc<Author>,
    /// `None`: the caller may not say what lets devices in.
    take_over: Option<CredentialImportAudit>,
    /// Sites whose devices the node serves.
    served: BTreeSet<SiteId>,
}

impl BatchOperation for BatchImport {
    type Outcome = ChangedVersions;

    const LINE_BYTES_MAX: usize = IMPORT_LINE_BYTES_MAX;
    const OUTCOME_BYTES_MAX: usize = 0;

    fn read(&self, line: &[u8]) -> Result<Option<ParsedItem>, BadItem> {
        let item = read(line, |twin, identity| self.credentials(twin, identity))?;
        Ok(item.map(|item| item.by(&self.author)))
    }

    /// Makes the node the gateway of a site's devices, where one of them is to sign in.
    async fn prepare(&mut self, item: &ParsedItem) -> Result<(), Refusal> {
        let Some(take_over) = self.take_over.as_mut().filter(|_| item.command.registers()) else { return Ok(()) };
        take_over.begin().await?;
        let site = match item.command.names_site() {
            Some(site) => site.clone(),
            None => self.cluster.mqtt_devices().site_of_device(&item.twin)?.unwrap_or_else(SiteId::default_site),
        };
        if !self.served.contains(&site) {
            let name =
                GatewayName::new(GATEWAY_NAME).map_err(|error| Refusal::Invalid { message: error.to_string() })?;
            self.cluster.mqtt_devices().serve_mqtt_devices(&site, &name, PRODUCT_KEY).await?;
            self.served.insert(site);
        }
        Ok(())
    }

    async fn end(self, registered: u64, are_all: bool) {
        if let Some(take_over) = self.take_over {
            take_over.end(registered, are_all).await;
        }
    }

    fn settle(&self, answer: CommandAnswer) -> Result<ChangedVersions, HttpProblem> {
        ChangedVersions::of(answer)
    }

    fn refused(&self, refusal: Refusal) -> HttpProblem {
        at_site(refusal.into())
    }

    fn write(
        &self,
        twin: &TwinId,
        outcome: &ChangedVersions,
        remarks: &BatchItemRemarks,
        out: &mut Vec<u8>,
    ) -> Result<(), HttpProblem> {
        outcome.write(twin, remarks, out)
    }
}

impl BatchImport {
    /// The device's new credentials, and the reason if it is locked out.
    fn credentials(&self, twin: &TwinId, identity: &IdentityMembers) -> Result<ImportedCredentials, HttpProblem> {
        let present = self.cluster.mqtt_devices().device_credentials(twin)?;
        let proof = |given: Option<DeviceAuthentication>| {
            given.filter(|given| !given.is_placeholder()).and_then(DeviceAuthentication::proof)
        };
        let (proof, why) = match identity.authentication().map(proof) {
            Ok(None) => (None, or_new_key("the document does not hold what it signs in with")),
            Ok(proof) if self.take_over.is_some() => (proof, String::new()),
            Ok(_) => (None, "what it signs in with is taken over with a token of scope `operate` only".to_owned()),
            Err(problem) => (None, or_new_key(problem.detail())),
        };
        // That was registered here, in place of keys.
        let proof = proof.filter(|_| !matches!(present.proof, AuthenticationMethod::Certificate(_)));
        // One that was locked out here is let in here alone: it may have been stolen since the export.
        let is_disabled = identity.is_disabled() || present.is_disabled;
        let has_any = proof.is_some() || present.proof != AuthenticationMethod::DerivedKey;
        let locked_out = if is_disabled { Some("it is disabled".to_owned()) } else { (!has_any).then_some(why) };
        let credentials = match proof {
            Some(proof) => Some(DeviceCredentials { proof, is_disabled }),
            // A document without keys enables nobody.
            None => (is_disabled && self.take_over.is_some()).then_some(DeviceCredentials { is_disabled, ..present }),
        };
        Ok((credentials, locked_out))
    }
}

type ImportedCredentials = (Option<DeviceCredentials>, Option<String>);

/// Why a device cannot sign in with what it had, and how it gets something else.
fn or_new_key(why: &str) -> String {
    format!("{why}; `twinctl azure device ID` gives it a key")
}

/// Reads a line. How its device signs in is looked at where the line has it.
fn read(
    line: &[u8],
    credentials: impl FnOnce(&TwinId, &IdentityMembers) -> Result<ImportedCredentials, HttpProblem>,
) -> Result<Option<ParsedItem>, BadItem> {
    let value = parse(line)?;
    if let Some(end) = value.as_object().and_then(|members| members.get("end")) {
        return end_mark(end);
    }
    let NormalizedTwin { value, identity, mut ignored, .. } = in_our_form(value);
    let (twin, mut given) = of_twin(value, &MEMBERS, "an item")?;
    ignored.extend(given.remove("history").map(|_| "history"));
    let key = key_of(&twin, &mut given)?;
    let (credentials, locked_out) = match &identity {
        Some(identity) => credentials(&twin, identity).map_err(|problem| bad(&twin, problem))?,
        None => (None, None),
    };
    let registers = credentials.is_some();
    let command = put(given, credentials.map(Box::new)).map_err(|problem| bad(&twin, problem))?;
    let remarks = BatchItemRemarks { ignored, locked_out: locked_out.map(Into::into), registers };
    Ok(Some(ParsedItem { twin, command: once(command, key), remarks }))
}

fn put(mut given: Members, credentials: Option<Box<DeviceCredentials>>) -> Result<TwinCommand, HttpProblem> {
    let site = match given.remove("site") {
        None | Some(Value::Null) => None,
        Some(Value::String(text)) => Some(parse_site(&text).map_err(|problem| problem.at("/site"))?),
        Some(_) => return Err(HttpProblem::rule("not-a-string", "/site", "site is the id of a site, as a string")),
    };
    let mut section = |name: &str| match given.remove(name) {
        None | Some(Value::Null) => None,
        Some(value) => Some(without_reserved(value)),
    };
    let (tags, desired) = (section("tags"), section("desired"));
    Ok(TwinCommand::PutBriefly { site, tags, desired, precondition: Precondition::None, credentials })
}

/// The last line of an export.
fn end_mark(end: &Value) -> Result<Option<ParsedItem>, BadItem> {
    if *end == Value::from(true) {
        return Ok(None);
    }
    let detail = "the export broke off here and is not whole: export again from its last twin on";
    Err(BadItem { id: None, problem: HttpProblem::rule("incomplete-export", "/end", detail) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::ids::SiteId;
    use twin_core::json;

    /// Id, code and pointer.
    type Bad = (Option<String>, &'static str, Option<String>);

    fn read(line: &str) -> Result<Option<TwinCommand>, Bad> {
        let read = super::read(line.as_bytes(), |_, _| Ok((None, None)));
        read.map(|item| item.map(|item| item.command)).map_err(|BadItem { id, problem }| {
            let told = serde_json::to_value(problem.of_item()).unwrap();
            (id.map(String::from), problem.code(), told["pointer"].as_str().map(str::to_owned))
        })
    }

    #[test]
    fn a_line_is_a_twin_as_it_shall_be() {
        let json = |text: &str| json::parse(text.as_bytes(), "x").unwrap();
        let put = |site: Option<&str>, tags: Option<&str>, desired: Option<&str>| TwinCommand::PutBriefly {
            site: site.map(|site| SiteId::new(site).unwrap()),
            tags: tags.map(json),
            desired: desired.map(json),
            precondition: Precondition::None,
            credentials: None,
        };
        let exported =
            r#"{"id":"t","site":"s","version":3,"etag":"1-1-1","tags":{"a":1},"desired":{"p":2},"reported":{"p":1}}"#;
        assert_eq!(read(exported), Ok(Some(put(Some("s"), Some(r#"{"a":1}"#), Some(r#"{"p":2}"#)))));
        assert_eq!(read(r#"{"id":"t"}"#), Ok(Some(put(None, None, None))));
        assert_eq!(read(r#"{"id":"t","tags":null,"desired":{"$version":3}}"#), Ok(Some(put(None, None, Some("{}")))));
        // A hub's bulk export has no `properties` where a twin is empty.
        let exported =
            r#"{"id":"t","eTag":"MQ==","status":"enabled","authentication":{"type":"sas"},"twinETag":"AAAAAAAAAAE="}"#;
        assert_eq!(read(exported), Ok(Some(put(None, None, None))));
    }

    #[test]
    fn the_end_mark_is_no_item_and_an_incomplete_export_is_told() {
        assert_eq!(read(r#"{"end":true,"twins":7}"#), Ok(None));
        assert_eq!(
            read(r#"{"end":false,"status":503,"code":"unavailable"}"#),
            Err((None, "document-rule", Some("/end".into())))
        );
    }

    #[test]
    fn what_is_wrong_with_a_line_is_named() {
        let of_t = |code, pointer: &str| Err((Some("t".to_owned()), code, Some(pointer.to_owned())));
        assert_eq!(read(r#"{"id":"t","site":"a/b"}"#), of_t("bad-id", "/site"));
        assert_eq!(read(r#"{"id":"t","site":3}"#), of_t("document-rule", "/site"));
        assert_eq!(read(r#"{"id":"t","ifMatch":"x"}"#), of_t("document-rule", "/ifMatch"));
        assert_eq!(read(r#"{"id":"t","idempotencyKey":""}"#), of_t("bad-idempotency-key", "/idempotencyKey"));
        assert_eq!(read(r#"{"tags":{}}"#), Err((None, "document-rule", Some("/id".into()))));
    }
}
