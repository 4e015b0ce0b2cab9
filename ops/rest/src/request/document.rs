//! The twin as JSON, in the format familiar to users of Azure IoT Hub.

use actix_web::http::StatusCode;
use actix_web::http::header;
use actix_web::web::Bytes;
use actix_web::{HttpRequest, HttpResponse};
use serde::Serialize;
use tokio::sync::mpsc;
use twin_core::document::TwinDocument;
use twin_core::ids::{GatewayId, TwinId};
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use twin_core::value::Value;
use twin_core::view::{OpenView, ViewError};
use utoipa::ToSchema;
use utoipa::openapi::{ObjectBuilder, Ref, Type};

use super::availability::AvailabilityBody;
use super::body::JSON;
use super::conditional::{ConditionalRead, etag, read_condition};
use super::problem::HttpProblem;

/// Approximate size of a twin's JSON without its sections.
const HEAD_BYTES: usize = 512;
/// Approximate ratio of a section's JSON size, including each value's metadata, to its stored size. Used only to
/// estimate a buffer's capacity.
const JSON_BYTES_PER_BYTE: usize = 4;

/// A device's twin.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Twin)]
pub(crate) struct TwinBody<'a> {
    /// The twin's id.
    device_id: &'a str,
    /// The entity tag to send in `If-Match`. It covers only `tags` and `desired`.
    etag: &'a str,
    /// The twin's version. Increases with every write that actually changes a section.
    version: u64,
    /// Distinguishes twins that have had the same id. Increases each time a twin is created with this id.
    incarnation: u64,
    /// The site that the device belongs to.
    site: &'a str,
    connection_state: ConnectionState,
    /// When the device was last heard from; null if it never was.
    #[schema(format = DateTime)]
    last_activity_time: Option<String>,
    /// The device's availability. Absent if its gateway has not declared it.
    #[serde(skip_serializing_if = "Option::is_none")]
    availability: Option<AvailabilityBody<'a>>,
    /// Metadata about the device. Written by the back office, and never sent to the device.
    #[schema(value_type = Object)]
    tags: &'a Value,
    properties: Properties<'a>,
    #[schema(schema_with = convergence_schema)]
    convergence: &'a Value,
}

fn convergence_schema() -> ObjectBuilder {
    ObjectBuilder::new()
        .description(Some("The convergence state of each desired property, keyed by JSON pointer."))
        .property_names(Some(ObjectBuilder::new().schema_type(Type::String)))
        .additional_properties(Some(Ref::from_schema_name("Convergence")))
}

/// Whether the device is reachable through a connected gateway.
#[derive(Clone, Copy, Serialize, ToSchema)]
pub(crate) enum ConnectionState {
    /// The gateway is connected, and has not declared the device offline.
    Connected,
    /// No connected gateway serves the device, or its gateway has declared it offline.
    Disconnected,
    /// The connection state is unknown, because the response came from a standby (`consistency=stale`). Only the active
    /// node knows which devices are connected.
    Unknown,
}

impl ConnectionState {
    const fn name(self) -> &'static str {
        match self {
            Self::Connected => "Connected",
            Self::Disconnected => "Disconnected",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for ConnectionState {
    fn from(is_connected: bool) -> Self {
        if is_connected { Self::Connected } else { Self::Disconnected }
    }
}

/// The desired and reported properties, each with `$version` and `$metadata`.
#[derive(Serialize, ToSchema)]
pub(crate) struct Properties<'a> {
    /// The state that the device should have. Written by the back office, and read by the device.
    #[schema(value_type = Object)]
    desired: &'a Value,
    /// The state that the device has reported.
    #[schema(value_type = Object)]
    reported: &'a Value,
}

/// Converts a value to `serde_json::Value`, which the body types of `twin-api` use. Both types sort their members, so
/// the JSON is the same.
pub(crate) fn json_value(value: &Value) -> serde_json::Value {
    serde_json::to_value(value).expect("plain data always encodes")
}

/// Formats a time as RFC 3339; `None` for zero, which means never.
pub(crate) fn time(at: WallTime) -> Option<String> {
    (at.get() != 0).then(|| rfc3339(at))
}

/// Whether the device's gateway has declared it offline.
pub(crate) fn is_declared_offline(document: &TwinDocument) -> bool {
    document.availability.as_ref().is_some_and(|stored| stored.declared.is_offline())
}

impl<'a> TwinBody<'a> {
    pub(crate) fn new(document: &'a TwinDocument, connected: bool) -> Self {
        Self {
            device_id: document.id.as_str(),
            etag: &document.steering_etag,
            version: document.version,
            incarnation: document.incarnation.get(),
            site: document.site.as_str(),
            connection_state: (connected && !is_declared_offline(document)).into(),
            availability: document.availability.as_deref().map(AvailabilityBody::new),
            last_activity_time: time(document.last_activity),
            tags: &document.tags,
            properties: Properties { desired: &document.desired, reported: &document.reported },
            convergence: &document.convergence,
        }
    }

    /// The twin as a standby returns it. A standby has no gateway sessions, so an attached device's connection state is
    /// unknown.
    pub(crate) fn of_standby(document: &'a TwinDocument) -> Self {
        let is_attached = document.gateway.is_some() && !is_declared_offline(document);
        let connection_state = if is_attached { ConnectionState::Unknown } else { ConnectionState::Disconnected };
        Self { connection_state, ..Self::new(document, false) }
    }
}

/// A 201 response with JSON that holds a secret, which no cache may store.
pub(crate) fn created_secret(body: Vec<u8>) -> HttpResponse {
    HttpResponse::Created().insert_header((header::CACHE_CONTROL, "no-store")).content_type(JSON).body(body)
}

/// A response that streams chunks as they arrive.
pub(crate) fn streamed(media_type: &'static str, mut chunks: mpsc::Receiver<Bytes>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(media_type)
        .insert_header((header::CACHE_CONTROL, "no-store"))
        // Stop proxies such as nginx from buffering the chunks.
        .insert_header(("X-Accel-Buffering", "no"))
        .streaming(futures_util::stream::poll_fn(move |cx| chunks.poll_recv(cx).map(|chunk| chunk.map(Ok::<_, !>))))
}

pub(crate) fn render<T: Serialize>(body: &T) -> Result<Vec<u8>, HttpProblem> {
    serde_json::to_vec(body)
        .map_err(|error| HttpProblem::internal(format!("failed to serialize the response: {error}")))
}

impl From<ViewError> for HttpProblem {
    fn from(error: ViewError) -> Self {
        Self::internal(error.to_string())
    }
}

/// Renders a whole twin from its view. The output is byte-identical to the [`TwinBody`] of the twin's document, so that
/// both have the same ETag.
pub(crate) fn render_view<C: Into<ConnectionState>>(
    twin: &TwinId,
    view: &OpenView<'_>,
    steering: &str,
    last_activity: WallTime,
    connection: impl FnOnce(&GatewayId) -> C,
) -> Result<Vec<u8>, ViewError> {
    let office = view.office()?.ok_or_else(|| {
        ViewError::Record("internal error: the twin was read without its tags and metadata".to_owned())
    })?;
    let availability = view.availability()?;
    let is_offline = availability.as_ref().is_some_and(|stored| stored.declared.is_offline());
    let connection = office
        .gateway
        .as_ref()
        .filter(|_| !is_offline)
        .map_or(ConnectionState::Disconnected, |gateway| connection(gateway).into());

    let mut out = Vec::with_capacity(HEAD_BYTES + JSON_BYTES_PER_BYTE * view.size_bytes());

    // The JSON is assembled by hand, because `write!` would double the time spent on the members other than the
    // sections. Ids contain nothing that needs escaping in JSON.
    let text = |out: &mut Vec<u8>, before: &str, text: &str| {
        out.extend_from_slice(before.as_bytes());
        out.extend_from_slice(text.as_bytes());
    };
    let number = |out: &mut Vec<u8>, before: &str, number: u64| {
        out.extend_from_slice(before.as_bytes());
        serde_json::to_writer(out, &number).map_err(|error| ViewError::Record(error.to_string()))
    };

    text(&mut out, r#"{"deviceId":""#, twin.as_str());
    text(&mut out, r#"","etag":""#, steering);
    number(&mut out, r#"","version":"#, view.version())?;
    number(&mut out, r#","incarnation":"#, view.incarnation().get())?;
    text(&mut out, r#","site":""#, office.site.as_str());
    text(&mut out, r#"","connectionState":""#, connection.name());
    if let Some(at) = time(last_activity) {
        text(&mut out, r#"","lastActivityTime":""#, &at);
        out.push(b'"');
    } else {
        out.extend_from_slice(br#"","lastActivityTime":null"#);
    }

    if let Some(availability) = &availability {
        out.extend_from_slice(br#","availability":"#);
        serde_json::to_writer(&mut out, &AvailabilityBody::new(availability))
            .map_err(|error| ViewError::Record(error.to_string()))?;
    }

    out.extend_from_slice(br#","tags":"#);
    view.write_tags_json(&mut out)?;
    out.extend_from_slice(br#","properties":{"desired":"#);
    view.write_desired_json(&mut out)?;
    out.extend_from_slice(br#","reported":"#);
    view.write_reported_json(&mut out)?;
    out.extend_from_slice(br#"},"convergence":"#);
    view.write_convergence_json(&mut out)?;
    out.push(b'}');

    Ok(out)
}

/// A response with the given status and a JSON body.
pub(crate) fn json<T: Serialize>(status: StatusCode, body: &T) -> Result<HttpResponse, HttpProblem> {
    Ok(HttpResponse::build(status).content_type(JSON).body(render(body)?))
}

/// Responds to a read with the representation and its ETag, or with 304 or 412 as the conditional headers require.
pub(crate) fn answer_read<T: Serialize>(
    request: &HttpRequest,
    document: &TwinDocument,
    representation: &T,
) -> Result<HttpResponse, HttpProblem> {
    answer_bytes(request, &document.steering_etag, render(representation)?)
}

/// Like [`answer_read`], for a body that is already serialized: responds with the body and its ETag, or with 304 or 412
/// as the conditional headers require.
pub(crate) fn answer_bytes(request: &HttpRequest, steering: &str, bytes: Vec<u8>) -> Result<HttpResponse, HttpProblem> {
    let etag = etag(steering, &bytes);
    let outcome = read_condition(request, &etag)?;
    let status = match outcome {
        ConditionalRead::NotModified => StatusCode::NOT_MODIFIED,
        ConditionalRead::Full => StatusCode::OK,
    };
    let mut response = HttpResponse::build(status);
    response.insert_header((header::ETAG, etag)).insert_header((header::CACHE_CONTROL, "no-cache"));
    Ok(match outcome {
        ConditionalRead::NotModified => response.finish(),
        ConditionalRead::Full => response.content_type(JSON).body(bytes),
    })
}

/// Responds to a write with the new document and its ETag.
pub(crate) fn answer_write(
    status: StatusCode,
    document: &TwinDocument,
    connected: bool,
) -> Result<HttpResponse, HttpProblem> {
    Ok(answer_written(status, &document.steering_etag, render(&TwinBody::new(document, connected))?))
}

/// Responds to a write with an already rendered document, and sets its ETag header.
pub(crate) fn answer_written(status: StatusCode, steering: &str, bytes: Vec<u8>) -> HttpResponse {
    let etag = etag(steering, &bytes);
    HttpResponse::build(status).insert_header((header::ETAG, etag)).content_type(JSON).body(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use twin_core::command::{MessageSender, StateBody, TwinCommand};
    use twin_core::ids::{GatewayName, SiteId};
    use twin_core::json::parse;
    use twin_core::numbers::{AttachmentNo, Boot, Floor, OutboxId, Seq, Stay};
    use twin_core::op::Op;
    use twin_core::path::Path;
    use twin_core::twin::{StepContext, Twin};
    use twin_core::view::ViewAudience;

    fn check(twin: &Twin, connected: bool) {
        let document = twin.document().unwrap();
        let view = twin.view(&ViewAudience::BackOffice).unwrap();
        let is_connected = |gateway: &GatewayId| {
            assert_eq!(Some(gateway), document.gateway.as_ref());
            connected
        };
        let view = view.open().unwrap();
        let steering = view.steering_etag();
        let rendered = render_view(twin.id(), &view, &steering, document.last_activity, is_connected).unwrap();
        let wanted = render(&TwinBody::new(&document, connected && document.gateway.is_some())).unwrap();
        assert_eq!(String::from_utf8(rendered).unwrap(), String::from_utf8(wanted).unwrap());
    }

    #[test]
    fn a_view_is_rendered_byte_for_byte_as_its_document() {
        let mut twin = Twin::absent(TwinId::new("a%#*?!(),:;=@$'+").unwrap());
        let step = |twin: &mut Twin, command, now| {
            let context = StepContext::new(WallTime::new(now), Floor::new(3));
            twin.step(command, context).answer.unwrap();
        };
        let json = |text: &str| parse(text.as_bytes(), "test").unwrap();
        let site = SiteId::new("store-1").unwrap();
        let put = TwinCommand::put(
            Some(site.clone()),
            json(r#"{"shelf": {"row": [4, "\u00e9\"\n"]}}"#),
            json(r#"{"price": 2, "unit": {"name": "kg", "empty": {}}}"#),
        );
        step(&mut twin, put, 1_700_000_000_000);
        check(&twin, true);
        let gateway = GatewayId { site, name: GatewayName::new("gw").unwrap() };
        let stay = Stay { boot: Boot::new(1), counter: 1 };
        let sender = MessageSender { gateway, outbox: OutboxId([1; 16]), stay };
        let attach = TwinCommand::attach(sender.clone(), AttachmentNo::new(0));
        step(&mut twin, attach, 1_700_000_001_000);
        check(&twin, true);
        check(&twin, false);
        let set = |key: &str, value| Op::Set { path: Path::from_keys([key]), value };
        let ops = vec![set("price", 2.0.into()), set("!", json("[]")), set("temperature", 21.5.into())];
        let one = Seq::new(1);
        let report = TwinCommand::State { sender, first: one, last: one, body: StateBody::Report(ops) };
        step(&mut twin, report, 1_700_000_002_345);
        check(&twin, true);
    }
}
