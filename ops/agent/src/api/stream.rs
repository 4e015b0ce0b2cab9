//! `GET /v1/events`: desired changes and method calls, as server-sent events.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::problem::Response;
use crate::limits::STREAM_PING;
use crate::subscriptions::{Notice, Subscriber};
use crate::twin_reader::TwinReader;

pub(super) fn events(reader: TwinReader, subscriber: Arc<Subscriber>, permit: OwnedSemaphorePermit) -> Response {
    let events = futures_util::stream::unfold((reader, subscriber, permit), async |state| {
        let event = timeout(STREAM_PING, next_event(&state.0, &state.1)).await.unwrap_or_else(|_| ":\n\n".to_owned());
        Some((Ok(Frame::data(Bytes::from(event))), state))
    });
    let mut response = Response::new(StreamBody::new(events).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response
}

async fn next_event(reader: &TwinReader, subscriber: &Subscriber) -> String {
    let (name, data) = loop {
        match subscriber.next().await {
            Notice::Call(id, call) => {
                break (
                    "call",
                    json!({"id": id, "twin": call.twin.as_str(), "method": call.method, "payload": call.payload}),
                );
            }
            Notice::Desired(id) => {
                if let Some((desired, version)) = reader.desired(&id).filter(|_| id != reader.own_id) {
                    break ("desired", json!({"twin": id.as_str(), "revision": version, "desired": desired}));
                }
            }
        }
    };
    format!("event: {name}\ndata: {data}\n\n")
}
