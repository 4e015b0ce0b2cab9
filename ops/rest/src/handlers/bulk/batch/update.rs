//! `POST /api/v1/twins:batchUpdate`: patches `tags` and `desired` of many twins.

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_core::command::{CommandAnswer, SectionChange, TwinCommand};
use twin_core::history::Writer;
use twin_core::ids::TwinId;
use twin_core::value::Value;

use super::item::{bad, key_of, of_twin, parse};
use super::job::{BadItem, BatchItemRemarks, BatchOperation, ParsedItem};
use super::open::open;
use super::result::ChangedVersions;
use crate::RestState;
use crate::declaration::routes;
use crate::handlers::twins::history::writer;
use crate::handlers::twins::twin_formats::{IdentityMembers, NormalizedTwin, as_patch, export_precondition};
use crate::limits::BATCH_LINE_BYTES_MAX;
use crate::request::body::without_reserved;
use crate::request::conditional::precondition_of_text;
use crate::request::idempotency::once;
use crate::request::problem::HttpProblem;

routes! {
    POST "/twins:batchUpdate" => update {
        scope: Steer, cell: Stream, site_tokens: Refused,
        idempotency: Refused("a batch (set idempotencyKey on each write item instead)"),
        loses: [Coverage],
        openapi(
            tag = "twins", operation_id = "batchUpdateTwins",
            summary = "Updates any number of twins, streaming one result per line",
            description = "The request body is NDJSON with one item per line, and any number of lines; blank lines are skipped. The response is \
                           NDJSON with exactly one result per item, in request order, streamed while the request is still being read. The batch \
                           is complete when every item has a result. A refused item changes nothing and does not end the stream. Items for the \
                           same twin are applied in order. Read the response while sending: if results are not read, the node stops accepting \
                           items, and closes the connection after 30 s. Up to 4,096 items totalling 2 MiB can be sent before reading any result. \
                           A JSON array is refused with a single result (`not-ndjson`), and none of its items is applied.",
            request_body(content = ref("#/components/schemas/BatchItem"), content_type = "application/x-ndjson", description = "NDJSON: one JSON object per line, at most 256 KiB each"),
            responses((status = 200, description = "NDJSON: one JSON object per line", body = ref("#/components/schemas/BatchResult"), content_type = "application/x-ndjson")),
        )
    }
}

async fn update(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let counts = rest.metrics.batches.updates.clone();
    open(&request, payload, &rest, BatchUpdate(writer(&request)), counts)
}

struct BatchUpdate(Writer);

impl BatchOperation for BatchUpdate {
    type Outcome = ChangedVersions;

    const LINE_BYTES_MAX: usize = BATCH_LINE_BYTES_MAX;
    const OUTCOME_BYTES_MAX: usize = 0;

    fn read(&self, line: &[u8]) -> Result<Option<ParsedItem>, BadItem> {
        read(line).map(|item| Some(item.by(&self.0)))
    }

    fn settle(&self, answer: CommandAnswer) -> Result<ChangedVersions, HttpProblem> {
        ChangedVersions::of(answer)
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

fn read(line: &[u8]) -> Result<ParsedItem, BadItem> {
    let line = parse(line)?;
    let exported = export_precondition(&line);
    let NormalizedTwin { value, etag, identity, mut ignored } = as_patch(line);
    ignored.extend(identity.iter().flat_map(IdentityMembers::names));
    let (twin, mut given) = of_twin(value, &["id", "desired", "tags", "ifMatch", "idempotencyKey"], "an item")?;
    let precondition = match given.remove("ifMatch") {
        None | Some(Value::Null) => etag.map_or(Ok(exported), |etag| precondition_of_text(&etag)),
        Some(Value::String(text)) => precondition_of_text(&text),
        Some(_) => Err(HttpProblem::rule("not-a-string", "", "ifMatch must be a string (an etag)")),
    };
    let precondition = precondition.map_err(|problem| bad(&twin, problem.at("/ifMatch")))?;
    let key = key_of(&twin, &mut given)?;
    let [tags, desired] =
        ["tags", "desired"].map(|name| given.remove(name).map(without_reserved).map(SectionChange::merge_patch));
    let remarks = BatchItemRemarks { ignored, ..BatchItemRemarks::default() };
    Ok(ParsedItem { twin, command: once(TwinCommand::SteerBriefly { tags, desired, precondition }, key), remarks })
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::command::{ChangeKind, Precondition};
    use twin_core::json;
    use twin_core::path::Path;

    fn bad_line(line: &str) -> (Option<String>, u16, &'static str, Option<String>) {
        let BadItem { id, problem } = read(line.as_bytes()).unwrap_err();
        let told = serde_json::to_value(problem.of_item()).unwrap();
        let pointer = told["pointer"].as_str().map(str::to_owned);
        (id.map(String::from), problem.response().status().as_u16(), problem.code(), pointer)
    }

    #[test]
    fn a_line_is_a_merge_patch_of_one_twin() {
        let line =
            br#" {"desired": {"a": {"b": null}, "$version": 3}, "tags": null, "id": "t", "ifMatch": "\"1-1-1\""} "#;
        let item = read(line).unwrap();
        assert_eq!(item.twin.as_str(), "t");
        let at = Path::root;
        let patch = json::parse(br#"{"a": {"b": null}}"#, "x").unwrap();
        assert_eq!(
            item.command,
            TwinCommand::SteerBriefly {
                tags: Some(SectionChange { at: at(), kind: ChangeKind::Remove }),
                desired: Some(SectionChange { at: at(), kind: ChangeKind::Merge(patch) }),
                precondition: Precondition::AnyOf(vec!["1-1-1".into()]),
            }
        );
    }

    #[test]
    fn twin_document_parses_as_a_patch_conditional_on_its_etag() {
        let shown = br#"{"deviceId":"t","etag":"1-1-1","version":3,"incarnation":1,"site":"s","connectionState":"Connected",
            "lastActivityTime":null,"tags":{},"properties":{"desired":{"a":1,"$version":1},"reported":{}},"convergence":{}}"#;
        let item = read(shown).unwrap();
        let merge = |text: &[u8]| {
            Some(SectionChange { at: Path::root(), kind: ChangeKind::Merge(json::parse(text, "x").unwrap()) })
        };
        let precondition = Precondition::AnyOf(vec!["1-1-1".into()]);
        let steer = TwinCommand::SteerBriefly { tags: merge(b"{}"), desired: merge(br#"{"a":1}"#), precondition };
        assert_eq!((item.twin.as_str(), item.command), ("t", steer));
        assert!(item.remarks.ignored.contains(&"site"), "{:?}", item.remarks.ignored);
    }

    #[test]
    fn invalid_line_reports_its_error_and_its_id_if_readable() {
        assert_eq!(bad_line("{").2, "malformed-json");
        assert_eq!(bad_line("[1]").1, 422);
        assert_eq!(bad_line("{}"), (None, 422, "document-rule", Some("/id".into())));
        assert_eq!(bad_line(r#"{"id": 3}"#), (None, 422, "document-rule", Some("/id".into())));
        assert_eq!(bad_line(r#"{"id": "a b"}"#), (Some("a b".into()), 400, "bad-id", Some("/id".into())));
        assert_eq!(bad_line(&format!(r#"{{"id": "{}"}}"#, "x".repeat(200))).0, None);
        assert_eq!(
            bad_line(r#"{"id": "t", "site": "x"}"#),
            (Some("t".into()), 422, "document-rule", Some("/site".into()))
        );
        assert_eq!(
            bad_line(r#"{"id": "t", "ifMatch": "a b"}"#),
            (Some("t".into()), 400, "bad-condition", Some("/ifMatch".into()))
        );
        let key = Some("/idempotencyKey".to_owned());
        assert_eq!(
            bad_line(r#"{"id": "t", "idempotencyKey": ""}"#),
            (Some("t".into()), 400, "bad-idempotency-key", key.clone())
        );
        assert_eq!(bad_line(r#"{"id": "t", "idempotencyKey": 3}"#), (Some("t".into()), 422, "document-rule", key));
        assert_eq!(
            bad_line(r#"{"id": "t", "ifMatch": 3}"#),
            (Some("t".into()), 422, "document-rule", Some("/ifMatch".into()))
        );
    }
}
