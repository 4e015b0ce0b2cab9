//! `/api/v1/events` and `/api/v1/twins/{id}/events`: streams committed events as server-sent events.

use std::fmt::Write as _;
use std::sync::Arc;

use actix_web::http::{Method, StatusCode, header};
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use twin_cluster::FIRST_CELL;
use twin_cluster::event_ring::{EventId, EventWithId, GatewayChange, ObserverEvent, StreamResetReason};
use twin_core::command::TwinCommand;
use twin_core::event::{TwinEvent, TwinEventKind};
use twin_core::op::Op;
use twin_core::payload::Payload;
use twin_core::time_text::rfc3339;
use twin_core::value::Value;
use utoipa::ToSchema;

use super::documents::document_of;
use super::events_filter::EventFilter;
use crate::RestState;
use crate::all_cells::{self, EVENTS, EXISTENCE};
use crate::declaration::routes;
use crate::handlers::sites::bodies::link;
use crate::limits::EVENTS_GONE_AFTER;
use crate::request::availability::AvailabilityBody;
use crate::request::ops_json::{OpBody, bodies};
use crate::request::problem::HttpProblem;
use crate::request::query::QueryParameters;
use crate::request::segments::twin_id;
use crate::routing::forward::wanted_part;

routes! {
    GET "/events" => all {
        scope: Read, cell: Stream, site_tokens: SiteParameter, idempotency: Ignored,
        traits: [EventStream],
        openapi(
            tag = "events", operation_id = "observe",
            summary = "Streams committed events of all twins as server-sent events",
            description = "Twin events are `created`, `deleted`, `reported`, `desired`, `tags`, `delivered`, `applied`, `rejected`, `attached`, \
                           `detached`, `availability`, `event` and `alarm`. `gateway` is sent when a gateway connects, disconnects or changes \
                           its route (not with `prefix`, `path` or `where`). `lagged`, with `missed`, \
                           means that the client was too slow and should reread the \
                           twins it follows. `reset`, with `reason` (`restarted`, `too-old`, `unknown`), means that the stream cannot resume \
                           from Last-Event-ID and the client must reread them. Each event has an id. A client that reconnects with its last id \
                           in Last-Event-ID misses nothing, if it does so within 30 s and the same node is active. Otherwise it gets a `reset`, \
                           followed by each `event` and `alarm` that it missed: all of them if `eventsFollow` is true, or those still retained \
                           if it is false. These may be delivered twice. With `path`, only `created`, `deleted` and events that affect that path \
                           are sent, each in full. With several cells, the stream merges the events of all cells, in order within each cell and \
                           each site, and an id encodes a position in each cell.",
            params(
                ("site" = Option<String>, Query, description = "Only twins of this site", max_length = 64, pattern = "^[A-Za-z0-9._-]*$"),
                ("prefix" = Option<String>, Query, description = "Only twins whose id starts with this prefix", max_length = 128),
                ("where" = Option<String>, Query, description = "Only twins that match this condition when the event is sent. The syntax is that of `WHERE` in `POST /api/v1/query`, limited to `deviceId`, `site`, `gateway` and `tags`", max_length = 8192),
                ("path" = Option<String>, Query, description = "Only events that affect this path of the twin, as a JSON pointer such as `/desired/price` or `/reported`", max_length = 4096, pattern = r"^(/(tags|desired|reported)(/[^~]*)?)?$"),
                ("reports" = Option<bool>, Query, description = "`false`: omit `reported` events"),
                ("Last-Event-ID" = Option<String>, Header, description = "The id of the last event that the client received"),
            ),
            responses(
                (status = 200, description = "An endless stream of events", body = ref("#/components/schemas/StreamedEvent"), content_type = "text/event-stream"),
                (status = 404, description = "Site not found"),
            ),
        )
    }

    GET "/twins/{id}/events" => of_twin {
        scope: Read, cell: Stream, site_tokens: ClusterAccess, idempotency: Ignored,
        traits: [EventStream],
        openapi(
            tag = "events", operation_id = "observeTwin",
            summary = "Streams committed events of one twin as server-sent events",
            params(
                ("path" = Option<String>, Query, description = "Only events that affect this path of the twin, as a JSON pointer", max_length = 4096, pattern = r"^(/(tags|desired|reported)(/[^~]*)?)?$"),
                ("Last-Event-ID" = Option<String>, Header, description = "The id of the last event that the client received"),
            ),
            responses(
                (status = 200, description = "An endless stream of events", body = ref("#/components/schemas/StreamedEvent"), content_type = "text/event-stream"),
                (status = 404, description = "Twin not found"),
            ),
        )
    }
}

/// The prefix of the internal event with which a cell announces that a site has moved into it. Only the node that
/// merges the cells' streams consumes this event. After the prefix come the number of the site's previous cell and the
/// id of that cell's last event.
pub(crate) const ARRIVAL: &str = "event: arrival\ndata: ";

/// The `data` of a twin event. The kind of event is in the `event` field.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Event)]
pub(crate) struct EventBody<'a> {
    device_id: &'a str,
    site: &'a str,
    /// The twin's incarnation, which increases each time a twin is created with this id.
    incarnation: u64,
    /// Time of the event, by the node's clock.
    #[schema(format = DateTime)]
    at: String,
    #[serde(flatten)]
    what: What<'a>,
}

/// The `data` of a `gateway` event.
#[derive(Serialize, ToSchema)]
#[schema(as = GatewayChange)]
pub(crate) struct GatewayBody<'a> {
    gateway: &'a str,
    site: &'a str,
    /// Time of the event, by the node's clock.
    #[schema(format = DateTime)]
    at: String,
    /// How the gateway is connected: `direct`, `tcp` or `via NAME` (through another gateway); null if it disconnected.
    link: Option<String>,
}

/// A payload in an event.
#[derive(Serialize)]
#[serde(untagged)]
enum PayloadBody<'a> {
    Value(&'a Value),
    /// JSON text as the device wrote it.
    Text(&'a RawValue),
}

impl<'a> From<&'a Payload> for PayloadBody<'a> {
    fn from(payload: &'a Payload) -> Self {
        match payload {
            Payload::Empty => Self::Value(&Value::Null),
            Payload::Value(value) => Self::Value(value),
            // The text was validated as JSON earlier, so parsing should not fail.
            Payload::Text(text) => serde_json::from_str(text.as_str()).map_or(Self::Value(&Value::Null), Self::Text),
        }
    }
}

#[derive(Default, Serialize, ToSchema)]
struct What<'a> {
    /// In `reported`, `desired` and `tags` events: the section's new version. In `delivered` and `applied` events: the
    /// version of `desired` that was delivered or applied. In `rejected` events: the version that set the property.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// In `availability` events: the device's new availability, as declared by its gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    availability: Option<AvailabilityBody<'a>>,
    /// In `reported`, `desired` and `tags` events: the changes to the section.
    #[serde(skip_serializing_if = "Option::is_none")]
    ops: Option<Vec<OpBody<'a>>>,
    /// In `rejected` events: the desired property, as a JSON pointer.
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    /// In `rejected` events: the device's reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
    /// In `attached`, `detached` and `alarm` events: the gateway's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway: Option<&'a str>,
    /// In `attached` events: a number that increases each time the device attaches to a gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    attachment: Option<u64>,
    /// In events of kind `event` or `alarm`: the name of the event or alarm.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    /// In events of kind `event` or `alarm`: the payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<serde_json::Value>)]
    payload: Option<PayloadBody<'a>>,
    /// In `alarm` events: the alarm's number, which increases by one with each alarm of the twin.
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<u64>,
    /// In `alarm` events: the severity, `info`, `warning`, `major` or `critical`.
    #[serde(skip_serializing_if = "Option::is_none")]
    severity: Option<&'static str>,
    /// In `alarm` events: when the alarm was raised, by the gateway's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    raised_at: Option<String>,
}

async fn all(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let filter = EventFilter::of_all_with_condition(&QueryParameters::of(&request)?, &rest.cluster)?;
    if rest.is_for_all_cells {
        let home = filter.site.as_ref().map(|site| rest.cluster.cell_of_site(site)).transpose()?;
        return Box::pin(all_cells::observe(&request, &rest, home.map(|cell| cell.unwrap_or(FIRST_CELL)))).await;
    }
    if let Some(site) = filter.site.as_ref().filter(|_| !is_part(&request)) {
        rest.cluster.site(site).await?;
    }
    let Some(place) = acquire_observer_permit(&request, &rest)? else { return Ok(head().finish()) };
    let subscription = rest.cluster.observe(filter, last_event(&request)).await?;
    Ok(subscription.stream(&rest, &request, place))
}

async fn of_twin(request: HttpRequest, rest: Data<RestState>) -> Result<HttpResponse, HttpProblem> {
    let query = QueryParameters::of(&request)?;
    let twin = twin_id(&request)?;
    let filter = EventFilter::of_twin(Some(twin.clone()), &query)?;
    if rest.is_for_all_cells {
        return Box::pin(all_cells::observe(&request, &rest, Some(rest.cluster.cell_of_twin(&twin)?))).await;
    }
    let Some(place) = acquire_observer_permit(&request, &rest)? else {
        document_of(&rest, &twin, TwinCommand::Read, 0).await?;
        return Ok(head().finish());
    };
    // Subscribe before checking that the twin exists, so that no event committed after the check is missed.
    let subscription = rest.cluster.observe(filter, last_event(&request)).await?;
    if !is_part(&request) {
        document_of(&rest, &twin, TwinCommand::Read, 0).await?;
    }
    Ok(subscription.stream(&rest, &request, place))
}

/// Whether the request comes from a node that merges the event streams of all cells.
pub(crate) fn is_part(request: &HttpRequest) -> bool {
    wanted_part(request) == Some(EVENTS)
}

pub(crate) fn head() -> HttpResponseBuilder {
    let mut response = HttpResponse::Ok();
    response
        .content_type("text/event-stream")
        .insert_header((header::CACHE_CONTROL, "no-cache"))
        // Stop proxies such as nginx from buffering the events.
        .insert_header(("X-Accel-Buffering", "no"));
    response
}

/// Acquires an observer permit. Returns `None` for requests that open no stream: a HEAD request, or another node's
/// existence check.
fn acquire_observer_permit(
    request: &HttpRequest,
    rest: &RestState,
) -> Result<Option<OwnedSemaphorePermit>, HttpProblem> {
    if request.method() == Method::HEAD || wanted_part(request) == Some(EXISTENCE) {
        return Ok(None);
    }
    try_acquire_observer_permit(&rest.observers, rest.observers_max).map(Some)
}

/// Acquires one of the permits that limit the number of open event streams.
///
/// # Errors
/// 429 if no permit is free.
pub(crate) fn try_acquire_observer_permit(
    places: &Arc<Semaphore>,
    observers_max: usize,
) -> Result<OwnedSemaphorePermit, HttpProblem> {
    let Ok(permit) = Arc::clone(places).try_acquire_owned() else {
        let detail =
            format!("the limit of {observers_max} open event streams is reached; close a stream, or try again later");
        let problem = HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", detail).with_limit(observers_max as u64);
        return Err(problem.retry_after(EVENTS_GONE_AFTER));
    };
    Ok(permit)
}

/// Parses `Last-Event-ID`, the id of the last event that the observer received before it was disconnected. An invalid
/// id causes a stream reset instead of a refusal, because browsers resend the last id that they received, from any
/// server, and would retry forever.
fn last_event(request: &HttpRequest) -> Option<Result<EventId, StreamResetReason>> {
    let value = request.headers().get("Last-Event-ID").filter(|value| !value.is_empty())?;
    Some(value.to_str().map_err(|_| StreamResetReason::Unknown).and_then(str::parse))
}

pub(crate) fn write_event(chunk: &mut String, EventWithId { id, event }: &EventWithId) {
    let (kind, data) = match event {
        ObserverEvent::Twin(event) => twin_data(event),
        ObserverEvent::Gateway(change) => ("gateway", gateway_data(change)),
        ObserverEvent::Departure { .. } | ObserverEvent::MoreReports => return,
        ObserverEvent::Arrival(arrival) => {
            let _ = write!(chunk, "id: {id}\n{ARRIVAL}{} {}\n\n", arrival.from.get(), arrival.after);
            return;
        }
    };
    // Compact JSON has no newlines, which would end the `data` field.
    match data {
        Ok(data) => _ = write!(chunk, "id: {id}\nevent: {kind}\ndata: {data}\n\n"),
        Err(error) => tracing::error!(%error, kind, "failed to serialize an event"),
    }
}

fn gateway_data(change: &GatewayChange) -> serde_json::Result<String> {
    serde_json::to_string(&GatewayBody {
        gateway: change.gateway.name.as_str(),
        site: change.gateway.site.as_str(),
        at: rfc3339(change.at),
        link: change.way.as_ref().map(link),
    })
}

fn twin_data(event: &TwinEvent) -> (&'static str, serde_json::Result<String>) {
    let reported = match &event.kind {
        TwinEventKind::Reported { ops, .. } => ops.unpack(),
        _ => Vec::new(),
    };
    let (kind, what) = describe(&event.kind, &reported);
    let body = EventBody {
        device_id: event.twin.as_str(),
        site: event.site.as_str(),
        incarnation: event.incarnation.get(),
        at: rfc3339(event.at),
        what,
    };
    (kind, serde_json::to_string(&body))
}

/// Returns an event's name and its kind-specific fields. `reported` holds the unpacked operations if the event is a
/// report.
fn describe<'a>(kind: &'a TwinEventKind, reported: &'a [Op]) -> (&'static str, What<'a>) {
    let section = |version: &twin_core::numbers::Version, ops: &'a [Op]| What {
        version: Some(version.get()),
        ops: Some(bodies(ops)),
        ..What::default()
    };
    let upto = |version: &twin_core::numbers::Version| What { version: Some(version.get()), ..What::default() };

    match kind {
        TwinEventKind::Created => ("created", What::default()),
        TwinEventKind::Deleted { .. } => ("deleted", What::default()),
        TwinEventKind::Reported { version, .. } => ("reported", section(version, reported)),
        TwinEventKind::Desired { version, ops, .. } => ("desired", section(version, ops)),
        TwinEventKind::Tags { version, ops } => ("tags", section(version, ops)),
        TwinEventKind::Delivered { version } => ("delivered", upto(version)),
        TwinEventKind::Applied { version } => ("applied", upto(version)),
        TwinEventKind::Rejected { path, version, reason } => {
            ("rejected", What { path: Some(path.to_string()), reason: Some(reason), ..upto(version) })
        }
        TwinEventKind::Attached { gateway, attachment, .. } => (
            "attached",
            What { gateway: Some(gateway.name.as_str()), attachment: Some(attachment.get()), ..What::default() },
        ),
        TwinEventKind::Detached { gateway } => {
            ("detached", What { gateway: Some(gateway.name.as_str()), ..What::default() })
        }
        TwinEventKind::Availability { availability } => {
            ("availability", What { availability: Some(AvailabilityBody::new(availability)), ..What::default() })
        }
        TwinEventKind::Alarm { alarm: taken } => (
            "alarm",
            What {
                name: Some(&taken.alarm.name),
                payload: Some(PayloadBody::Value(&taken.alarm.payload)),
                number: Some(taken.number.get()),
                severity: Some(taken.alarm.severity.name()),
                gateway: Some(taken.gateway.name.as_str()),
                raised_at: Some(rfc3339(taken.alarm.raised_at)),
                ..What::default()
            },
        ),
        TwinEventKind::Event { name, payload } => {
            ("event", What { name: Some(name), payload: Some(payload.into()), ..What::default() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::ids::{SiteId, TwinId};
    use twin_core::numbers::{Incarnation, Version, WallTime};
    use twin_core::path::Path;
    use twin_core::report::PackedReport;

    #[test]
    fn event_payload_text_is_passed_through_verbatim() {
        for text in [r#"{"b":1.10,"a":1,"a":12345678901234567890}"#, "1e2"] {
            let text = twin_core::json::JsonText::parse(text.as_bytes(), "test").unwrap();
            let kind = TwinEventKind::Event { name: "telemetry".into(), payload: Payload::Text(text.clone()) };
            let what = serde_json::to_string(&describe(&kind, &[]).1).unwrap();
            assert_eq!(what, format!(r#"{{"name":"telemetry","payload":{}}}"#, text.as_str()));
        }
    }

    #[test]
    fn event_is_written_as_one_sse_block_with_compact_json() {
        let ops = [Op::Set { path: Path::from_pointer("/a").unwrap(), value: "x\ny".into() }];
        let event = TwinEvent {
            twin: TwinId::new("t").unwrap(),
            site: SiteId::default_site(),
            incarnation: Incarnation::new(1),
            at: WallTime::new(0),
            kind: TwinEventKind::Reported { version: Version::new(2), ops: PackedReport::from(&ops[..]) },
            no: None,
        };
        let mut chunk = String::new();
        let id = EventId { start: 26, number: 7, kept: None };
        write_event(&mut chunk, &EventWithId { id, event: ObserverEvent::Twin(event) });
        assert_eq!(
            chunk,
            "id: 000000000000001a-7\nevent: reported\ndata: {\"deviceId\":\"t\",\"site\":\"default\",\"incarnation\":1,\
             \"at\":\"1970-01-01T00:00:00.000Z\",\"version\":2,\"ops\":[{\"op\":\"set\",\"path\":\"/a\",\"value\":\"x\\ny\"}]}\n\n"
        );
    }
}
