//! Routes that upload, roll back and dry-run behaviours and read their logs, and routes that read one twin's behaviour
//! and send messages to it. The routes that list, read and delete behaviours are in `definitions`.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;
use twin_api::automation as api;
use twin_automation::{DefinitionKind, invalid};
use twin_automation_engine::{Automation, Code, Destination, PostedMessage, PutOutcome};
use twin_core::ids::DefinitionName;
use twin_core::json::to_compact;
use twin_core::refusal::Refusal;
use twin_core::rules::check_name;
use twin_core::time_text::rfc3339;
use twin_core::value::{Members, Value};

use super::definitions::{DefinitionBody, not_found};
use crate::RestState;
use crate::declaration::routes;
use crate::request::body::{AcceptedContentType, bodiless, members, read_json};
use crate::request::document::json;
use crate::request::idempotency::{keyed, tell_outcome};
use crate::request::problem::HttpProblem;
use crate::request::segments::{definition_name, twin_id, twin_item_name};
use crate::request::typed::read_body;
use crate::routing::guard::audit_detail;

routes! {
    POST "/behaviours/{name}/rollback" => roll_back {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Refused("rolling back a behaviour"),
        openapi(
            tag = "automation", operation_id = "rollBackBehaviour",
            summary = "Restores the previous version of a behaviour", description = "Each twin keeps the state that the behaviour has stored. The newer version of the code is discarded.",
            responses(
                (status = 200, description = "Restored", body = DefinitionBody<'_>),
                (status = 404, description = "Behaviour not found"),
                (status = 422, description = "The behaviour has no previous version"),
            ),
        )
    }

    GET "/behaviours/{name}/logs" => logs {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getBehaviourLog",
            summary = "Reads a behaviour's latest log lines", description = "The lines are kept in the memory of each cell's leader, and are lost at a failover.",
            responses((status = 200, description = "The log lines", body = api::BehaviourLog), (status = 404, description = "Behaviour not found")),
        )
    }

    GET "/behaviour-runner" => runner {
        scope: Operate, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getBehaviourRunner",
            summary = "Checks the confinement of this node's process for behaviours",
            responses((status = 200, description = "The result", body = api::BehaviourRunner)),
        )
    }

    GET "/twins/{id}/behaviour" => of_twin {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getTwinBehaviour",
            summary = "Reads the state and the last error of a twin's behaviour",
            responses((status = 200, description = "The twin's behaviour", body = api::TwinBehaviour), (status = 404, description = "Twin not found")),
        )
    }

    POST "/twins/{id}/behaviour/test" => dry_run {
        scope: Operate, cell: Twin, site_tokens: Refused, idempotency: Refused("testing a behaviour"),
        traits: [Query],
        openapi(
            tag = "automation", operation_id = "testBehaviour",
            summary = "Tests behaviour code on a copy of a twin, and commits nothing",
            request_body(content = ref("#/components/schemas/BehaviourTestInput"), content_type = "application/json"),
            responses((status = 200, description = "The test's result, even if the code failed", body = api::BehaviourTest), (status = 404, description = "Twin not found")),
        )
    }

    POST "/twins/{id}/messages/{name}" => send {
        scope: Steer, cell: Addressee, site_tokens: ClusterAccess, idempotency: Keyed(KEYS),
        openapi(
            tag = "automation", operation_id = "sendMessage",
            summary = "Sends a message to a twin's behaviour", description = "An accepted message runs exactly once. Without an idempotency key, repeating the request sends a second message.",
            request_body(content = api::MessageInput, content_type = "application/json"),
            responses(
                (status = 202, description = "The message is durably queued for the behaviour", body = api::AcceptedMessage),
                (status = 404, description = "Twin not found"),
                (status = 409, description = "The twin has no behaviour (user script) that handles messages"),
            ),
        )
    }
}

/// The effect of an idempotency key, for the OpenAPI description.
const KEYS: &str = "A client-chosen key that makes this message safe to retry. A retry sends nothing, and gets the same `id` with \
     `Idempotency-Replayed: true`. The twin keeps the key as one of its eight for writes, each for at least five minutes; while all \
     are in use, a new key gets 429";

/// The members accepted in the body of a PUT. The last three appear in the response to a GET, and are ignored.
const PUT_MEMBERS: [&str; 11] =
    ["where", "on", "fromSites", "fromGateways", "run", "script", "code", "module", "language", "sha256", "previous"];
const TEST_MEMBERS: [&str; 12] = [
    "script", "code", "module", "state", "reported", "desired", "tags", "event", "reminder", "message", "call",
    "method",
];

/// Stores the behaviour in the body of a PUT.
pub(super) async fn put(
    automation: &Automation,
    name: &DefinitionName,
    body: Value,
    destination: Destination<'_>,
) -> Result<PutOutcome, HttpProblem> {
    let mut members = members(body, &PUT_MEMBERS, "a behaviour")?;
    let script = take_code(&mut members, name.as_str())?;
    members.retain(|member, _| PUT_MEMBERS[..5].contains(&&**member));
    Ok(automation.put_behaviour(name, members, script, destination).await?)
}

/// Removes the members `script`, `code` and `module` from a body. Returns the script's name and its code, or `None` if
/// the body has no code.
fn take_code(members: &mut Members, default_name: &str) -> Result<Option<(String, Code)>, Refusal> {
    let mut take = |member: &str| match members.remove(member) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.into_string())),
        Some(_) => Err(invalid(format!("/{member}"), format!("{member} must be a string"))),
    };
    let script = take("script")?.unwrap_or_else(|| default_name.to_owned());
    check_name(&script, "script").map_err(|refusal| invalid("/script", refusal.to_string()))?;
    let bytes = match (take("code")?, take("module")?) {
        (None, None) => return Ok(None),
        (Some(code), None) => code.into_bytes(),
        (None, Some(module)) => STANDARD.decode(module).map_err(|_| invalid("/module", "`module` must be base64"))?,
        (Some(_), Some(_)) => return Err(invalid("/module", "send either `code` or `module`, not both")),
    };
    let code = Code::new(&script, bytes.into()).map_err(|failure| invalid("/code", failure.to_string()))?;
    Ok(Some((script, code)))
}

fn parsed(text: Option<&[u8]>) -> Json {
    text.and_then(|text| serde_json::from_slice(text).ok()).unwrap_or_default()
}

async fn roll_back(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    bodiless(payload, "rolling back a behaviour").await?;
    let name = definition_name(&request)?;
    let automation = rest.cluster.automation().of_all_sites()?;
    let restored = automation.roll_back_behaviour(&name).await?;
    let restored = restored.ok_or_else(|| not_found(DefinitionKind::Behaviour, &name))?;
    audit_detail(&request, format!("revision {}", restored.revision));
    json(StatusCode::OK, &DefinitionBody::new(&restored, &automation.status().await.unwrap_or_default()))
}

async fn logs(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let name = definition_name(&request)?;
    let automation = rest.cluster.automation().of_all_sites()?;
    let lines = automation.behaviour_logs(&name).await?.ok_or_else(|| not_found(DefinitionKind::Behaviour, &name))?;
    let items = lines.into_iter().map(|line| api::BehaviourLogLine {
        at: rfc3339(line.at),
        device_id: line.twin.to_string(),
        error: line.is_error,
        text: line.text,
    });
    json(StatusCode::OK, &api::BehaviourLog { items: items.collect() })
}

async fn runner(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let unconfined = rest.cluster.automation().settings()?.runners.check_confinement().await.err();
    json(StatusCode::OK, &api::BehaviourRunner { unconfined })
}

async fn of_twin(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let view = rest.cluster.automation().behaviour(&twin_id(&request)?).await?;
    let view = view.as_ref();
    let error = view.and_then(|view| view.last_error.as_ref());
    let body = api::TwinBehaviour {
        behaviour: view.map(|view| view.name.to_string()),
        state: parsed(view.and_then(|view| view.state.as_deref()).map(str::as_bytes)),
        turns: view.map_or(0, |view| view.turns),
        last_error: error.map(|(_, error)| error.clone()),
        last_error_at: error.map(|(at, _)| rfc3339(*at)),
    };
    json(StatusCode::OK, &body)
}

async fn dry_run(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let body = read_json(&request, payload, AcceptedContentType::Json).await?.value;
    let mut trial = members(body, &TEST_MEMBERS, "a test")?;
    let (_, code) = take_code(&mut trial, "test")?
        .ok_or_else(|| invalid("/code", "a test needs `code` (JavaScript) or `module` (WebAssembly)"))?;
    let run = rest.cluster.automation().of_this_cell()?.dry_run(&twin, &code, &Value::Object(trial)).await?;
    let input = parsed(Some(run.input.as_bytes()));
    let output = parsed(run.output.as_deref());
    json(StatusCode::OK, &api::BehaviourTest { input, output, error: run.error, logs: run.logs })
}

async fn send(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let name = twin_item_name(&request)?;
    let content = read_body::<api::MessageInput<Value>>(&request, payload).await?.payload.unwrap_or_default();
    let once = keyed(&request, "message 1", &[twin.as_str(), name.as_str(), &to_compact(&content)])?;
    let has_key = once.is_some();
    let sent = rest.cluster.automation().send_message(&twin, (name, &content), once).await?;
    let PostedMessage { id, is_replayed } = sent.ok_or_else(|| {
        let detail = format!("twin {twin} has no behaviour (user script) that handles messages: deploy one that runs in the cluster, with `message` in its `on` list");
        HttpProblem::new(StatusCode::CONFLICT, "undeliverable", detail)
    })?;
    // An id contains neither quotes nor backslashes, so it needs no escaping.
    let outcome = format!("id=\"{id}\"");
    let mut response = json(StatusCode::ACCEPTED, &api::AcceptedMessage { id })?;
    if has_key {
        tell_outcome(&mut response, &outcome, is_replayed);
    }
    Ok(response)
}
