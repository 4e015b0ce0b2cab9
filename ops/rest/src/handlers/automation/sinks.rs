//! Routes that only sinks have: test, resume, and the list of allowed hosts.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_automation::DefinitionKind;
use twin_core::ids::DefinitionName;

use super::definitions::not_found;
use crate::RestState;
use crate::declaration::routes;
use crate::request::body::bodiless;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::segments::definition_name;

routes! {
    POST "/sinks/{name}/test" => test {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Refused("testing a sink"),
        openapi(
            tag = "automation", operation_id = "testSink", summary = "Sends a test message to a sink, such as a webhook",
            description = "The active node immediately sends one item of type `test`, bypassing the queue, even if the sink is paused. If the receiver accepts it, failed deliveries are retried at once.",
            responses((status = 200, description = "Whether the test message was delivered", body = api::SinkTest), (status = 404, description = "Sink not found")),
        )
    }

    POST "/sinks/{name}/resume" => resume {
        scope: Operate, cell: First, site_tokens: Refused, idempotency: Refused("resuming a sink"),
        openapi(
            tag = "automation", operation_id = "resumeSink", summary = "Resumes delivery to a paused sink, such as a webhook",
            description = "Failed deliveries are retried at once.",
            responses((status = 204, description = "The sink is resumed, or was not paused"), (status = 404, description = "Sink not found")),
        )
    }

    GET "/sink-hosts" => hosts {
        scope: Operate, cell: ThisNode, site_tokens: Refused, idempotency: Ignored,
        openapi(
            tag = "automation", operation_id = "getSinkHosts",
            summary = "Lists the hosts that sinks on this node may connect to",
            responses((status = 200, description = "The allowed hosts", body = api::SinkHosts)),
        )
    }
}

async fn sink_of_action(request: &HttpRequest, payload: Payload) -> Result<DefinitionName, HttpProblem> {
    bodiless(payload, "testing or resuming a sink").await?;
    definition_name(request)
}

async fn test(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let name = sink_of_action(&request, payload).await?;
    let outcome = rest.cluster.automation().of_all_sites()?.test_sink(&name).await?;
    let body = match outcome.ok_or_else(|| not_found(DefinitionKind::Sink, &name))? {
        Ok(status) => api::SinkTest { delivered: true, status, error: None },
        Err(error) => api::SinkTest { delivered: false, status: error.status(), error: Some(error.to_string()) },
    };
    json(StatusCode::OK, &body)
}

async fn resume(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let name = sink_of_action(&request, payload).await?;
    let exists = rest.cluster.automation().of_all_sites()?.resume_sink(&name).await?;
    if exists { Ok(HttpResponse::NoContent().finish()) } else { Err(not_found(DefinitionKind::Sink, &name)) }
}

async fn hosts(_: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let mut hosts: Vec<String> =
        rest.cluster.automation().settings()?.sink_hosts.iter().map(ToString::to_string).collect();
    hosts.sort_unstable();
    json(StatusCode::OK, &api::SinkHosts { hosts })
}
