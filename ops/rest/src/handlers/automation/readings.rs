//! Routes that ingest device messages over HTTP, list the messages that were not accepted, and show which template maps
//! a twin's messages.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_core::time_text::rfc3339;
use twin_ingest::{Ingest, IngestError, MessageProblem};

use crate::RestState;
use crate::declaration::routes;
use crate::request::body::read_bytes;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::{definition_name, twin_id};

routes! {
    POST "/templates/{name}/messages" => post_messages {
        scope: Report, cell: ThisNode, site_tokens: ClusterAccess, idempotency: Ignored,
        traits: [IgnoresQuery],
        openapi(
            tag = "automation", operation_id = "postMessages", summary = "Takes devices' messages, such as LoRaWAN uplinks, by a template's `messages`",
            description = "The token has the scope `report` or `operate`, and may also be the password of Basic authentication. The query is ignored. A message that is unknown or unreadable does not fail the request. At most 1 MiB and 256 messages.",
            request_body(content = Object, description = "A message, or a list of them"),
            responses(
                (status = 200, description = "The messages are committed or counted", body = api::MessagesTaken),
                (status = 404, description = "The template does not exist, or its `messages` have no `twin`"),
                (status = 413, description = "The body is too large, or has too many messages"),
            ),
        )
    }

    GET "/templates/{name}/messages" => problems {
        scope: Read, cell: First, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "listMessageProblems", summary = "Lists the latest messages that were posted to a template and not taken",
            responses((status = 200, description = "The problems since the last failover", body = api::MessageProblems)),
        )
    }

    GET "/twins/{id}/mapping" => mapping {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getTwinMapping", summary = "Reads which template reads a twin's messages, and how many it could not read",
            responses((status = 200, description = "The state of the twin's messages", body = api::TwinMapping), (status = 404, description = "Twin not found")),
        )
    }
}

async fn post_messages(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let name = definition_name(&request)?;
    let body = read_bytes(&request, payload.into_inner()).await?;
    let tally = rest.cluster.automation().ingest(&name, &body).await.map_err(|error| match error {
        IngestError::NoMap => {
            let detail = format!("template {name} does not exist, or its messages have no `twin`");
            HttpProblem::new(StatusCode::NOT_FOUND, "definition-not-found", detail)
        }
        IngestError::TooMany(detail) => HttpProblem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", detail),
        IngestError::Undecided(refusal) => refusal.into(),
    })?;
    let problems = tally.problems.into_iter().map(problem_body).collect();
    let body =
        api::MessagesTaken { taken: tally.taken, unknown: tally.unknown, unreadable: tally.unreadable, problems };
    json(StatusCode::OK, &body)
}

async fn problems(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let problems = rest.cluster.cell()?.feature::<Ingest>().problems(&definition_name(&request)?).await?;
    json(StatusCode::OK, &api::MessageProblems { items: problems.into_iter().map(problem_body).collect() })
}

async fn mapping(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;
    let view = rest.cluster.automation().mapping(&twin).await?;
    let problem = |(at, reason)| api::MessageProblem { at: rfc3339(at), device_id: Some(twin.to_string()), reason };
    let body = api::TwinMapping {
        template: view.template.map(|name| name.to_string()),
        unreadable: view.unreadable,
        last_problem: view.last_error.map(problem),
    };
    json(StatusCode::OK, &body)
}

fn problem_body(problem: MessageProblem) -> api::MessageProblem {
    api::MessageProblem {
        at: rfc3339(problem.at),
        device_id: problem.twin.map(|twin| twin.to_string()),
        reason: problem.reason,
    }
}
