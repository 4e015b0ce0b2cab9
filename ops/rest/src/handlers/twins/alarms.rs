//! `/api/v1/twins/{id}/alarms`.

use actix_web::http::StatusCode;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use twin_core::alarm::RecordedAlarm;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::time_text::rfc3339;
use twin_core::value::Value;
use utoipa::ToSchema;

use crate::RestState;
use crate::declaration::routes;
use crate::limits::REQUEST_BYTES;
use crate::request::document::json;
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::twin_id;
use crate::request::stale::{CONSISTENCY, StaleReadSource};

routes! {
    GET "/twins/{id}/alarms" => get {
        scope: Read, cell: Twin, site_tokens: ClusterAccess, idempotency: Ignored,
        local_with: CONSISTENCY,
        openapi(
            tag = "twins", operation_id = "getAlarms",
            summary = "Lists a twin's latest alarms, oldest first",
            params(("consistency" = Option<String>, Query, description = "`stale`: read this node's local copy, which may be outdated; the `Twinmesh-Staleness-Ms` header gives its maximum age", pattern = "^(stale)?$")),
            responses((status = 200, description = "The alarms", body = AlarmsBody<'_>), (status = 404, description = "Twin not found")),
        )
    }
}

/// The latest alarms of a twin.
#[derive(Serialize, ToSchema)]
#[schema(as = Alarms)]
pub(crate) struct AlarmsBody<'a> {
    /// The latest 16 alarms, oldest first; fewer if their names and payloads exceed 16 KiB. Alarms are not part of the
    /// twin document, so they change neither its version nor its etag.
    #[schema(max_items = 16)]
    alarms: Vec<AlarmBody<'a>>,
}

/// An alarm.
#[derive(Serialize, ToSchema)]
#[schema(as = Alarm)]
#[serde(rename_all = "camelCase")]
struct AlarmBody<'a> {
    /// A sequence number that increases by one with each alarm of the twin. Alarms before the first listed number have
    /// been evicted.
    number: u64,
    /// The alarm's name.
    name: &'a str,
    /// `info`, `warning`, `major` or `critical`.
    severity: &'static str,
    /// Name of the gateway that raised the alarm, which may no longer serve the device.
    gateway: &'a str,
    /// When the alarm was raised, by the gateway's clock. If `gateway` is `cluster`, this is the time of the readings
    /// behind the alarm.
    raised_at: String,
    /// When the node received the alarm, by the node's clock.
    at: String,
    /// The alarm's payload.
    #[schema(value_type = serde_json::Value)]
    payload: &'a Value,
}

impl<'a> From<&'a RecordedAlarm> for AlarmBody<'a> {
    fn from(taken: &'a RecordedAlarm) -> Self {
        Self {
            number: taken.number.get(),
            name: &taken.alarm.name,
            severity: taken.alarm.severity.name(),
            gateway: taken.gateway.name.as_str(),
            raised_at: rfc3339(taken.alarm.raised_at),
            at: rfc3339(taken.taken_at),
            payload: &taken.alarm.payload,
        }
    }
}

async fn get(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let copy = StaleReadSource::asked(&QueryParameters::of(&request)?, &rest)?;
    let twin = twin_id(&request)?;
    let answer = match &copy {
        Some(copy) => Box::pin(copy.read(&twin, TwinCommand::ReadAlarms)).await?,
        None => rest.cluster.call(&twin, TwinCommand::ReadAlarms, REQUEST_BYTES).await?,
    };
    let alarms = match answer {
        CommandAnswer::Alarms(alarms) => alarms,
        other => {
            return Err(HttpProblem::internal(format!(
                "unexpected reply from the twin: expected alarms, got {other:?}"
            )));
        }
    };
    let answer = json(StatusCode::OK, &AlarmsBody { alarms: alarms.iter().map(AlarmBody::from).collect() })?;
    Ok(if let Some(copy) = copy { copy.tell(answer) } else { answer })
}
