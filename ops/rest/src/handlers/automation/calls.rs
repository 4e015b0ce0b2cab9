//! The route that calls a twin's behaviour and returns its reply.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_automation::{Call, CallerKind};
use twin_core::behaviour_call::CallResponse;
use twin_core::value::Value;

use crate::RestState;
use crate::declaration::routes;
use crate::request::idempotency::{is_retry, key, mark_replayed};
use crate::request::problem::HttpProblem;
use crate::request::segments::{twin_id, twin_item_name};
use crate::request::typed::read_body;
use crate::routing::caller::{Caller, Credential};

routes! {
    POST "/twins/{id}/calls/{name}" => call {
        scope: Steer, cell: Addressee, site_tokens: ClusterAccess, idempotency: Keyed(KEYS),
        openapi(
            tag = "automation", operation_id = "callBehaviour",
            summary = "Calls a twin's behaviour, and returns its reply",
            description = "The call runs in order with the twin's other causes, and is answered once its turn is committed.",
            params(("Idempotency-Retry" = Option<bool>, Header, nullable = false, description = "`true` if an earlier attempt with this key \
                has an unknown outcome. The response is then kept even if the call has no effect, so that attempt cannot take effect later")),
            request_body(content = api::MessageInput, content_type = "application/json"),
            responses(
                (status = 200, description = "The code's reply", body = api::CallReply),
                (status = 404, description = "Twin not found"),
                (status = 409, description = "The twin has no behaviour that takes calls in the cluster (`not-callable`)"),
                (status = 422, description = "The code refused the call (`call-refused`, with its own code in `rule`), or failed (`behaviour-failed`)"),
                (status = 504, description = "The call did not end in time, and may still take effect (`outcome-unknown`)"),
            ),
        )
    }
}

/// The effect of an idempotency key, for the OpenAPI description.
const KEYS: &str = "A client-chosen key that makes this call safe to retry. If the call had an effect, a retry gets the same reply with \
                    `Idempotency-Replayed: true`. The twin keeps 16 MiB of keys and replies, each for at least five minutes; while that is \
                    full, a new key gets 429";

async fn call(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let name = twin_item_name(&request)?;

    let content = read_body::<api::MessageInput<Value>>(&request, payload).await?.payload.unwrap_or_default();
    let call = Call::new(name, &content, caller_of(&request)?)?
        .with_key(key(request.headers())?, is_retry(request.headers())?);

    let called = rest.cluster.automation().call(&twin, call).await?;
    let problem = match called.response {
        CallResponse::Reply(reply) => {
            let mut response =
                HttpResponse::Ok().content_type("application/json").body(format!(r#"{{"reply":{reply}}}"#));
            mark_replayed(&mut response, called.is_replayed);
            return Ok(response);
        }
        CallResponse::Refused { code, message } => {
            HttpProblem::new(StatusCode::UNPROCESSABLE_ENTITY, "call-refused", message).with_rule(code)
        }
        CallResponse::Failed(error) => HttpProblem::new(StatusCode::UNPROCESSABLE_ENTITY, "behaviour-failed", error),
        CallResponse::NotCallable(why) => HttpProblem::new(StatusCode::CONFLICT, "not-callable", why),
        CallResponse::TimedOut => {
            let detail = "the call timed out, and its outcome is unknown: it may still take effect. Retry with the same Idempotency-Key";
            HttpProblem::new(StatusCode::GATEWAY_TIMEOUT, "outcome-unknown", detail)
        }
    };
    Err(problem)
}

fn caller_of(request: &HttpRequest) -> Result<(CallerKind, String), HttpProblem> {
    let extensions = request.extensions();
    let caller = extensions.get::<Caller>().ok_or_else(|| HttpProblem::internal("the request has no caller"))?;
    let kind = match caller.credential {
        Credential::Token(_) => CallerKind::Token,
        Credential::Session(..) => CallerKind::Person,
    };
    Ok((kind, caller.name().to_owned()))
}
