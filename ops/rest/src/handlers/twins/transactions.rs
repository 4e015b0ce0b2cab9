//! `POST /api/v1/twins:transact`: patches of several twins of one site, applied together or not at all.

use std::collections::BTreeMap;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::twins as api;
use twin_core::command::{CommandAnswer, Precondition, SectionChange, TwinCommand};
use twin_core::grain::{TransactionOutcome, TransactionRefusal};
use twin_core::ids::TwinId;
use twin_core::json::to_compact;
use twin_core::limits::TRANSACTION_TWINS_MAX;
use twin_core::once::IdempotentChange;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;
use twin_core::value::Value;

use super::history::writer;
use crate::RestState;
use crate::declaration::routes;
use crate::limits::REQUEST_BYTES;
use crate::request::body::{AcceptedContentType, members, members_at, read_json, without_reserved};
use crate::request::conditional::precondition_of_text;
use crate::request::document::json;
use crate::request::idempotency::{keyed, tell_outcome};
use crate::request::problem::HttpProblem;
use crate::routing::guard::audit_detail;

routes! {
    POST "/twins:transact" => post {
        scope: Steer, cell: TwinsInBody, site_tokens: ClusterAccess, idempotency: Keyed(KEYS),
        loses: [Coverage],
        openapi(
            tag = "twins", operation_id = "transact",
            summary = "Patches up to 32 twins of one site atomically",
            description = "All patches are committed in one log entry, or none is. The `pointer` of an error names the twin that caused it.",
            request_body(content = ref("#/components/schemas/Transaction"), content_type = "application/json"),
            responses(
                (status = 200, description = "Committed", body = api::Transacted),
                (status = 404, description = "A twin does not exist, or is not in the site of the twin with the lowest id"),
                (status = 412, description = "An `ifMatch` precondition failed"),
            ),
        )
    }
}

/// The effect of an idempotency key, for the OpenAPI description.
const KEYS: &str = "A client-chosen key that makes this transaction safe to retry. A retry has no further effect, and gets a response with \
     `Idempotency-Replayed: true` and an empty `twins`. The twin with the lowest id keeps the key, as one of its eight for writes";

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let body = read_json(&request, payload, AcceptedContentType::Json).await?;
    let mut key = keyed(&request, "transaction 1", &[to_compact(&body.value).as_str()])?;
    let patches = patches(body.value)?;
    let ids: Vec<String> = patches.keys().map(TwinId::to_string).collect();
    audit_detail(&request, format!("twins {}", ids.join(" ")));

    let writer = writer(&request);
    let has_key = key.is_some();
    // The twin with the lowest id stores the idempotency key.
    let commands = patches.into_iter().map(|(twin, change)| {
        let change = match key.take() {
            Some(KeyedChange { key, fingerprint }) => {
                TwinCommand::Once(Box::new(IdempotentChange { key, fingerprint, change }))
            }
            None => change,
        };
        (twin, change.by(writer.clone()))
    });
    let outcome = Box::pin(rest.cluster.transact(commands.collect(), REQUEST_BYTES + body.bytes)).await?;
    let (answers, is_replayed) = match outcome {
        TransactionOutcome::Committed(answers) => (answers, false),
        TransactionOutcome::Replayed => (Vec::new(), true),
    };
    let count = ids.len();
    let twins = ids.into_iter().zip(answers).filter_map(|(id, answer)| Some((id, versions(answer)?))).collect();
    let mut response = json(StatusCode::OK, &api::Transacted { twins, replayed: is_replayed })?;
    if has_key {
        tell_outcome(&mut response, &format!("twins={count}"), is_replayed);
    }
    Ok(response)
}

impl From<TransactionRefusal> for HttpProblem {
    fn from(TransactionRefusal { twin, refusal }: TransactionRefusal) -> Self {
        // Replace the standard advice in these refusals, because it applies only to requests for a single twin.
        let detail = match &refusal {
            Refusal::NotFound { twin: missing } => format!(
                "there is no twin {missing}; all twins of a transaction must exist, and be in the same site as the twin with the lowest id"
            ),
            Refusal::PreconditionFailed { .. } => {
                refusal.to_string().replace(" (a twin sent as the request body is compared by its `etag` member)", "")
            }
            _ => refusal.to_string(),
        };
        let problem = Self::from(refusal).map_detail(|_| detail);
        let Some(twin) = twin else { return problem };
        let place = Path::from_keys(["twins", twin.as_str()]).to_string();
        if matches!(problem.code(), "document-rule" | "filter" | "too-large") {
            problem.below(&place)
        } else {
            problem.at(place)
        }
    }
}

fn patches(body: Value) -> Result<BTreeMap<TwinId, TwinCommand>, HttpProblem> {
    let Some(Value::Object(twins)) = members(body, &["twins"], "a transaction")?.remove("twins") else {
        return Err(HttpProblem::rule(
            "not-an-object",
            "/twins",
            "twins must be an object with a patch for each twin id",
        ));
    };
    if !(1..=TRANSACTION_TWINS_MAX).contains(&twins.len()) {
        let detail = format!("a transaction must have 1 to {TRANSACTION_TWINS_MAX} twins, but has {}", twins.len());
        return Err(HttpProblem::rule("twin-count", "/twins", detail).with_limit(TRANSACTION_TWINS_MAX as u64));
    }
    twins.into_iter().map(|(id, value)| patch(&id, value)).collect()
}

fn patch(id: &str, value: Value) -> Result<(TwinId, TwinCommand), HttpProblem> {
    let twin = TwinId::new(id).map_err(|error| HttpProblem::bad_request("bad-id", error.to_string()).at("/twins"))?;
    let place = Path::from_keys(["twins", id]);
    let mut given = members_at(&place, value, &["desired", "tags", "ifMatch"], "a twin's patch")?;
    // Null is refused: a client that lost its etag must not write unconditionally.
    let precondition = match given.remove("ifMatch") {
        None => Ok(Precondition::None),
        Some(Value::String(text)) => precondition_of_text(&text),
        Some(_) => Err(HttpProblem::rule("not-a-string", "", "ifMatch must be a string (an etag)")),
    };
    let precondition = precondition.map_err(|problem| problem.at(format!("{place}/ifMatch")))?;
    let [tags, desired] =
        ["tags", "desired"].map(|name| given.remove(name).map(without_reserved).map(SectionChange::merge_patch));
    Ok((twin, TwinCommand::SteerBriefly { tags, desired, precondition }))
}

fn versions(answer: CommandAnswer) -> Option<api::TransactedTwin> {
    let (version, desired_version, etag) = match answer {
        CommandAnswer::Steered { version, desired_version, steering_etag, .. } => {
            (version, desired_version, steering_etag)
        }
        CommandAnswer::Once(once) => {
            let outcome = once.outcome;
            (outcome.version, outcome.desired_version, outcome.steering_etag)
        }
        _ => return None,
    };
    Some(api::TransactedTwin { version, desired_version: desired_version.get(), etag })
}
