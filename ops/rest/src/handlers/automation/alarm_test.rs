//! Lists who would be notified of a twin's alarms, and optionally sends them a test message.

use actix_web::http::StatusCode;
use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use twin_api::automation as api;
use twin_core::command::TwinCommand;
use twin_core::time_text::rfc3339;
use twin_notification::{AlarmRoute, RouteStep};

use super::mutes::mute_body;
use crate::RestState;
use crate::declaration::routes;
use crate::handlers::twins::documents::document_of;
use crate::request::body::bodiless;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::twin_id;
use crate::routing::auth::admitted;

routes! {
    POST "/twins/{id}/alarm-test" => post {
        scope: Steer, cell: Twin, site_tokens: ClusterAccess, idempotency: Refused("testing a twin's alarms"),
        openapi(
            tag = "automation", operation_id = "testTwinAlarms", summary = "Lists who would be told of each of a twin's alarms now",
            description = "No alarm opens. A site gets at most one test message a minute.",
            params(("send" = Option<bool>, Query, description = "`true`: also sends the first steps a message that is marked as a test")),
            responses((status = 200, description = "The alarms' routes", body = api::AlarmTest), (status = 404, description = "Twin not found")),
        )
    }
}

async fn post(request: HttpRequest, payload: Payload, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let sends = QueryParameters::of(&request)?.flag("send")? == Some(true);
    bodiless(payload, "testing a twin's alarms").await?;
    let twin = twin_id(&request)?;
    let site = document_of(&rest, &twin, TwinCommand::Read, 0).await?.0.site;

    let sender = sends.then_some(rest.cluster.name_of(&admitted(&rest, &request)?));
    let notification = rest.cluster.automation().notification(&site)?;
    let test = Box::pin(notification.test_alarms(&site, &twin, sender)).await?;

    let body = api::AlarmTest {
        alarms: test.routes.into_iter().map(route_body).collect(),
        mute: test.mute.map(|mute| mute_body(mute, rfc3339)),
        sent: test.sent.into_iter().map(|sent| api::TestMessage { to: sent.to, error: sent.error }).collect(),
    };
    json(StatusCode::OK, &body)
}

fn route_body(route: AlarmRoute) -> api::AlarmRoute {
    let step = |step: RouteStep| api::RouteStep {
        policy: step.policy.map(|name| name.to_string()),
        after_seconds: step.after_ms.map(|ms| ms / 1000),
        to: step.to,
        addresses: step.addresses,
        in_force: step.is_in_force,
    };
    let steps = route.steps.into_iter().map(step).collect();
    api::AlarmRoute { name: route.name, severity: route.severity.name().to_owned(), steps }
}
