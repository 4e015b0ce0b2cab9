//! Calls to a twin's behaviour. A call runs on this box if the behaviour runs here, and otherwise in the cluster.

use std::sync::Arc;

use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::header::{HeaderMap, HeaderValue};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;
use twin_automation::{Call, CallerKind};
use twin_core::ids::{DefinitionName, IdempotencyKey};
use twin_gateway::{CallError, GatewayId, TwinId, Value};

use super::edits::header;
use super::problem::{Problem, Response, ok};
use super::routes::read;
use crate::agent::Agent;
use crate::behaviours::Called;
use crate::limits::CALL_TIMEOUT;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CallBody {
    #[serde(default)]
    payload: Value,
}

/// `POST /v1/twins/{id}/calls/{name}`.
pub(super) async fn post(
    agent: &Arc<Agent>,
    id: &TwinId,
    name: &str,
    headers: &HeaderMap,
    body: Incoming,
) -> Result<Response, Problem> {
    let key = header(headers, "idempotency-key")?.map(|key| IdempotencyKey::new(key.trim_matches('"')));
    let is_retry = header(headers, "idempotency-retry")?.map_or(Ok(false), str::parse);
    let is_retry = is_retry.map_err(|_| Problem::bad_request("Idempotency-Retry must be true or false"))?;
    if is_retry && key.is_none() {
        return Err(Problem::bad_request("a retry needs the Idempotency-Key of its first attempt"));
    }
    let CallBody { payload } = read(body).await?;
    let gateway = GatewayId::of_box_twin(&agent.own_id).map_or_default(|gateway| gateway.name.to_string());
    let call =
        Call::new(DefinitionName::new(name).map_err(Problem::bad_request)?, &payload, (CallerKind::Gateway, gateway));
    let call = call.map_err(CallError::Node)?.with_key(key.transpose().map_err(Problem::bad_request)?, is_retry);

    let local = agent.behaviours.post_call(&agent.twins.lock(), id, &call);
    let (reply, is_replayed) = match (local, &call.key) {
        (None, None) => (agent.gateway.call(id, name, &payload).await?, false),
        (None, Some(key)) => (agent.gateway.call_with_key(id, name, &payload, key.as_str(), is_retry).await?, false),
        (Some(response), _) => {
            let response =
                timeout(CALL_TIMEOUT, response).await.ok().and_then(Result::ok).ok_or(CallError::OutcomeUnknown)?;
            let Called { response, is_replayed } = response.map_err(CallError::Node)?;
            // Save before replying: even a read-only call may depend on an earlier turn that is not on disk yet.
            agent.save(false).await.map_err(|_| CallError::OutcomeUnknown)?;
            (CallError::check(response)?, is_replayed)
        }
    };
    let mut response = ok(&json!({ "reply": reply }));
    if is_replayed {
        response.headers_mut().insert("idempotency-replayed", HeaderValue::from_static("true"));
    }
    Ok(response)
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        let (status, code) = match &error {
            CallError::Refused { code, message } => {
                return Self::new(StatusCode::UNPROCESSABLE_ENTITY, "call-refused", message).with_rule(code);
            }
            CallError::Failed(_) => (StatusCode::UNPROCESSABLE_ENTITY, "behaviour-failed"),
            CallError::NotCallable(_) => (StatusCode::CONFLICT, "not-callable"),
            CallError::NotConnected => (StatusCode::SERVICE_UNAVAILABLE, "not-connected"),
            CallError::Node(refusal) if refusal.retry_after().is_some() => {
                (StatusCode::TOO_MANY_REQUESTS, refusal.code())
            }
            CallError::Node(refusal @ twin_gateway::Refusal::NotFound { .. }) => {
                (StatusCode::NOT_FOUND, refusal.code())
            }
            CallError::Node(refusal) => (StatusCode::UNPROCESSABLE_ENTITY, refusal.code()),
            _ => (StatusCode::GATEWAY_TIMEOUT, "outcome-unknown"),
        };
        Self::new(status, code, error)
    }
}
