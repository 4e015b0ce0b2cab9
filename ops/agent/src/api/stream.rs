//! Server-sent events: desired changes and method calls, and the maps of external drivers.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::problem::Response;
use crate::agent::Agent;
use crate::limits::STREAM_PING;
use crate::subscriptions::{Notice, Subscriber};
use crate::twin_reader::TwinReader;

pub(super) fn events(reader: TwinReader, subscriber: Arc<Subscriber>, permit: OwnedSemaphorePermit) -> Response {
    let events = futures_util::stream::unfold((reader, subscriber, permit), async |state| {
        let event = timeout(STREAM_PING, next_event(&state.0, &state.1)).await.unwrap_or_else(|_| ":\n\n".to_owned());
        Some((Ok(Frame::data(Bytes::from(event))), state))
    });
    respond(events)
}

/// Streams a driver's map: once initially, and again for each revision of the box's `desired`.
pub(super) fn maps(agent: &Agent, name: &str, permit: OwnedSemaphorePermit) -> Response {
    let mut maps = agent.drivers.maps.subscribe();
    maps.mark_changed();
    let state = (maps, name.to_owned(), agent.site.clone(), permit);
    respond(futures_util::stream::unfold(state, |(mut maps, name, site, permit)| async move {
        let mut event = ":\n\n".to_owned();
        if let Ok(changed) = timeout(STREAM_PING, maps.changed()).await {
            changed.ok()?;
            if let Some((all, revision)) = &*maps.borrow_and_update() {
                let data = json!({"site": site.as_str(), "revision": revision, "map": all.get(&name)});
                event = format!("event: map\ndata: {data}\n\n");
            }
        }
        Some((Ok(Frame::data(Bytes::from(event))), (maps, name, site, permit)))
    }))
}

fn respond(events: impl Stream<Item = Result<Frame<Bytes>, !>> + Send + 'static) -> Response {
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
