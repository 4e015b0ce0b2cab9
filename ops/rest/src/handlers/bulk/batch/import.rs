//! `POST /api/v1/imports`: creates or replaces many twins from the lines of an export.

use std::collections::BTreeSet;

use actix_web::web::{Data, Payload};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use twin_cluster::tokens::TokenScope;
use twin_cluster::{CellHandle, GroupCredentials, GroupMembership};
use twin_core::command::{CommandAnswer, Precondition, TwinCommand};
use twin_core::credentials::{AuthenticationMethod, DeviceCredentials};
use twin_core::history::Writer;
use twin_core::ids::{GatewayName, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::value::{Members, Value};
use twin_mqtt::{GATEWAY_NAME, PRODUCT_KEY};

use super::item::{bad, key_of, of_twin, parse};
use super::job::{BadItem, BatchItemRemarks, BatchOperation, ParsedItem};
use super::open::open;
use super::result::ChangedVersions;
use super::take_over::CredentialImportAudit;
use crate::RestState;
use crate::declaration::routes;
use crate::handlers::twins::documents::at_site;
use crate::handlers::twins::history::writer;
use crate::handlers::twins::twin_formats::{IdentityMembers, NormalizedTwin, normalize_twin};
use crate::limits::IMPORT_LINE_BYTES_MAX;
use crate::request::body::without_reserved;
use crate::request::idempotency::once;
use crate::request::problem::HttpProblem;
use crate::request::segments::parse_site;
use crate::routing::authentication::DeviceAuthentication;
use crate::routing::caller::Caller;

routes! {
    POST "/imports" => import {
        scope: Steer, cell: Stream, site_tokens: Refused,
        idempotency: Refused("a batch (set idempotencyKey on each write item instead)"),
        loses: [Coverage],
        openapi(
            tag = "bulk", operation_id = "import",
            summary = "Creates or replaces any number of twins from an export, streaming one result per line",
            description = "The request body is NDJSON: an unmodified export, or lines that you generate. Each line creates its twin, or replaces \
                           `tags` and `desired` of the existing twin. A section that the line omits is unchanged. `reported` is never imported, \
                           since only devices write it. A line from an Azure IoT Hub bulk export also carries the device's keys or thumbprints \
                           and whether it is disabled: if the token has scope `operate`, these are imported, and the device can authenticate \
                           with its existing credentials. A certificate already registered in this cluster is kept. The results list members \
                           that were not imported (`ignored`) and devices that cannot authenticate (`lockedOut`). The response is NDJSON with \
                           exactly one result per item, in request order, streamed while the request is still being read; an export's end marker \
                           is not an item. After a broken connection, resend from the first item without a result: reimporting an item changes \
                           nothing, not even a version. (A concurrent write to the same twin may be overwritten again, unless the item has an \
                           `idempotencyKey`.) Sites are not created: an item whose site does not exist is refused. Read the response while \
                           sending: if results are not read, the node stops accepting items, and closes the connection after 30 s. Up to 4,096 \
                           items totalling 2 MiB can be sent before reading any result. A JSON array is refused with a single result \
                           (`not-ndjson`), and none of its items is applied.",
            request_body(content = ref("#/components/schemas/ImportItem"), content_type = "application/x-ndjson", description = "NDJSON: one JSON object per line, at most 512 KiB each"),
            responses((status = 200, description = "NDJSON: one result per line; status 201 means that the twin was created", body = ref("#/components/schemas/BatchResult"), content_type = "application/x-ndjson")),
        )
    }
}

const MEMBERS: [&str; 10] =
    ["id", "site", "tags", "desired", "reported", "version", "etag", "history", "ifNoneMatch", "idempotencyKey"];

async fn import(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let counts = rest.metrics.batches.imports.clone();
    let caller = request.extensions().get::<Caller>().cloned().filter(|caller| caller.scope() >= TokenScope::Operate);
    let take_over =
        caller.map(|caller| CredentialImportAudit::new(&request, rest.cluster.name_of(&caller), rest.audit.clone()));
    let writer = writer(&request);
    let cluster = rest.cluster.cell()?.clone();
    let membership = cluster.feature::<GroupCredentials>().membership()?;
    let import = BatchImport { cluster, membership, writer, take_over, served: BTreeSet::new() };
    open(&request, payload, &rest, import, counts)
}

struct BatchImport {
    cluster: CellHandle,
    /// A snapshot of the group credentials, used only to annotate the results. Logins check group membership
    /// independently.
    membership: GroupMembership,
    writer: Writer,
    /// The audit record for imported credentials; `None` if the caller lacks scope `operate`, and so may not import
    /// credentials.
    take_over: Option<CredentialImportAudit>,
    /// The sites for which this import has already set up the node's MQTT gateway.
    served: BTreeSet<SiteId>,
}

impl BatchOperation for BatchImport {
    type Outcome = ChangedVersions;

    const LINE_BYTES_MAX: usize = IMPORT_LINE_BYTES_MAX;
    const OUTCOME_BYTES_MAX: usize = 0;

    fn read(&self, line: &[u8]) -> Result<Option<ParsedItem>, BadItem> {
        let item = read(line, |twin, site, identity| self.credentials(twin, site, identity))?;
        Ok(item.map(|item| item.by(&self.writer)))
    }

    /// If the item has credentials, writes the import's initial audit entry, unless it is already written, and ensures
    /// that the node acts as the MQTT gateway of the device's site.
    async fn prepare(&mut self, item: &ParsedItem) -> Result<(), Refusal> {
        let Some(take_over) = self.take_over.as_mut().filter(|_| item.command.registers()) else { return Ok(()) };
        take_over.begin().await?;
        let site = self.site_of(&item.twin, item.command.names_site())?;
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
    /// Returns the site that the twin will belong to after the import.
    fn site_of(&self, twin: &TwinId, named: Option<&SiteId>) -> Result<SiteId, Refusal> {
        match named {
            Some(site) => Ok(site.clone()),
            None => Ok(self.cluster.mqtt_devices().site_of_device(twin)?.unwrap_or_else(SiteId::default_site)),
        }
    }

    fn credentials(
        &self,
        twin: &TwinId,
        site: Option<&SiteId>,
        identity: &IdentityMembers,
    ) -> Result<ImportedCredentials, HttpProblem> {
        let present = self.cluster.mqtt_devices().device_credentials(twin)?;
        let proof = |given: Option<DeviceAuthentication>| {
            given.filter(|given| !given.is_placeholder()).and_then(DeviceAuthentication::proof)
        };
        let (proof, why) = match identity.authentication().map(proof) {
            Ok(None) => (None, with_new_key_advice("the document does not contain the device's credentials")),
            Ok(proof) if self.take_over.is_some() => (proof, String::new()),
            Ok(_) => (None, "importing device credentials requires a token with scope `operate`".to_owned()),
            Err(problem) => (None, with_new_key_advice(problem.detail())),
        };
        // Keep a certificate that is registered in this cluster, because it supersedes the exported credentials.
        let proof = proof.filter(|_| !matches!(present.proof, AuthenticationMethod::Certificate(_)));
        // An import never enables a device that was disabled in this cluster, because the device may have been stolen
        // since the export.
        let is_disabled = identity.is_disabled() || present.is_disabled;

        let site = self.site_of(twin, site)?;
        let effective = proof.as_ref().unwrap_or(&present.proof);
        let locked_out = if is_disabled {
            Some("the device is disabled".to_owned())
        } else if self.membership.is_revoked(twin, &site, effective)? {
            Some("its group credential was deleted, or no longer covers it".to_owned())
        } else {
            (*effective == AuthenticationMethod::DerivedKey).then_some(why)
        };
        let in_group = locked_out.is_none() && !self.membership.following(twin, Some(&site), effective)?.is_empty();

        let credentials = match proof {
            Some(proof) => Some(DeviceCredentials { proof, is_disabled }),
            // Without new credentials, a line can disable a device but never enable it.
            None => (is_disabled && self.take_over.is_some()).then_some(DeviceCredentials { is_disabled, ..present }),
        };
        Ok(ImportedCredentials { credentials, locked_out, in_group })
    }
}

/// The effect of a line on its device's credentials.
#[derive(Default)]
struct ImportedCredentials {
    /// The credentials to store, if any.
    credentials: Option<DeviceCredentials>,
    /// If the device will be unable to authenticate, the reason.
    locked_out: Option<String>,
    /// Whether one of the device's imported credentials is tied to a group credential, and so can be revoked with it.
    in_group: bool,
}

/// Appends to `why` the advice on how to give the device a new key.
fn with_new_key_advice(why: &str) -> String {
    format!("{why}; run `twinctl azure device ID` to give the device a key")
}

/// Parses an import line. Calls `credentials` only if the line has device identity members.
fn read(
    line: &[u8],
    credentials: impl FnOnce(&TwinId, Option<&SiteId>, &IdentityMembers) -> Result<ImportedCredentials, HttpProblem>,
) -> Result<Option<ParsedItem>, BadItem> {
    let value = parse(line)?;
    if let Some(end) = value.as_object().and_then(|members| members.get("end")) {
        return end_mark(end);
    }
    let NormalizedTwin { value, etag, identity, mut ignored } = normalize_twin(value);
    let (twin, mut given) = of_twin(value, &MEMBERS, "an item")?;
    ignored.extend(given.remove("history").map(|_| "history"));
    let key = key_of(&twin, &mut given)?;
    let site = site(&mut given).map_err(|problem| bad(&twin, problem))?;
    let precondition = precondition(&mut given, etag).map_err(|problem| bad(&twin, problem))?;
    let ImportedCredentials { credentials, locked_out, in_group } = match &identity {
        Some(identity) => credentials(&twin, site.as_ref(), identity).map_err(|problem| bad(&twin, problem))?,
        None => ImportedCredentials::default(),
    };
    let registers = credentials.is_some();
    let command = put(given, site, precondition, credentials.map(Box::new));
    let remarks = BatchItemRemarks { ignored, locked_out: locked_out.map(Into::into), in_group, registers };
    Ok(Some(ParsedItem { twin, command: once(command, key), remarks }))
}

fn site(given: &mut Members) -> Result<Option<SiteId>, HttpProblem> {
    match given.remove("site") {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => parse_site(&text).map(Some).map_err(|problem| problem.at("/site")),
        Some(_) => Err(HttpProblem::rule("not-a-string", "/site", "site must be a string (a site id)")),
    }
}

/// `etag` is that of a line that is a whole twin document. An export's line has the etag among its members.
fn precondition(given: &mut Members, etag: Option<String>) -> Result<Precondition, HttpProblem> {
    let etag = etag.or_else(|| given.get("etag")?.as_str().map(str::to_owned));
    match given.remove("ifNoneMatch") {
        None | Some(Value::Null) => Ok(etag.map_or(Precondition::None, Precondition::ExportedAt)),
        Some(value) if value.as_str() == Some("*") => Ok(Precondition::Absent),
        Some(_) => Err(HttpProblem::rule("not-a-string", "/ifNoneMatch", "ifNoneMatch must be the string \"*\"")),
    }
}

fn put(
    mut given: Members,
    site: Option<SiteId>,
    precondition: Precondition,
    credentials: Option<Box<DeviceCredentials>>,
) -> TwinCommand {
    let mut section = |name: &str| match given.remove(name) {
        None | Some(Value::Null) => None,
        Some(value) => Some(without_reserved(value)),
    };
    let tags = section("tags");
    let desired = section("desired");
    TwinCommand::PutBriefly { site, tags, desired, precondition, credentials }
}

/// Handles an export's last line, which is not an item. Returns an error if the line marks the export as incomplete.
fn end_mark(end: &Value) -> Result<Option<ParsedItem>, BadItem> {
    if *end == Value::from(true) {
        return Ok(None);
    }
    let detail =
        "the export is incomplete: it was interrupted at this line; export again, starting after its last twin";
    Err(BadItem { id: None, problem: HttpProblem::rule("incomplete-export", "/end", detail) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::ids::SiteId;
    use twin_core::json;

    /// The id, error code and JSON pointer of a refused line.
    type Bad = (Option<String>, &'static str, Option<String>);

    fn read(line: &str) -> Result<Option<TwinCommand>, Bad> {
        let read = super::read(line.as_bytes(), |_, _, _| Ok(ImportedCredentials::default()));
        read.map(|item| item.map(|item| item.command)).map_err(|BadItem { id, problem }| {
            let told = serde_json::to_value(problem.of_item()).unwrap();
            (id.map(String::from), problem.code(), told["pointer"].as_str().map(str::to_owned))
        })
    }

    #[test]
    fn import_line_parses_into_a_put_command() {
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
        let mut expected = put(Some("s"), Some(r#"{"a":1}"#), Some(r#"{"p":2}"#));
        if let TwinCommand::PutBriefly { precondition, .. } = &mut expected {
            *precondition = Precondition::ExportedAt("1-1-1".to_owned());
        }
        assert_eq!(read(exported), Ok(Some(expected)));
        assert_eq!(read(r#"{"id":"t"}"#), Ok(Some(put(None, None, None))));
        assert_eq!(read(r#"{"id":"t","tags":null,"desired":{"$version":3}}"#), Ok(Some(put(None, None, Some("{}")))));
        // Azure IoT Hub's bulk export omits `properties` for an empty twin.
        let exported =
            r#"{"id":"t","eTag":"MQ==","status":"enabled","authentication":{"type":"sas"},"twinETag":"AAAAAAAAAAE="}"#;
        assert_eq!(read(exported), Ok(Some(put(None, None, None))));
    }

    #[test]
    fn end_marker_is_skipped_unless_the_export_is_incomplete() {
        assert_eq!(read(r#"{"end":true,"twins":7}"#), Ok(None));
        assert_eq!(
            read(r#"{"end":false,"status":503,"code":"unavailable"}"#),
            Err((None, "document-rule", Some("/end".into())))
        );
    }

    #[test]
    fn invalid_line_reports_error_code_and_pointer() {
        let of_t = |code, pointer: &str| Err((Some("t".to_owned()), code, Some(pointer.to_owned())));
        assert_eq!(read(r#"{"id":"t","site":"a/b"}"#), of_t("bad-id", "/site"));
        assert_eq!(read(r#"{"id":"t","site":3}"#), of_t("document-rule", "/site"));
        assert_eq!(read(r#"{"id":"t","ifMatch":"x"}"#), of_t("document-rule", "/ifMatch"));
        assert_eq!(read(r#"{"id":"t","ifNoneMatch":"1-1-1"}"#), of_t("document-rule", "/ifNoneMatch"));
        assert_eq!(read(r#"{"id":"t","idempotencyKey":""}"#), of_t("bad-idempotency-key", "/idempotencyKey"));
        assert_eq!(read(r#"{"tags":{}}"#), Err((None, "document-rule", Some("/id".into()))));
    }
}
