//! Passes a request body from the actix worker that owns it to the batch's task.

use actix_web::web::{Bytes, Payload};
use futures_util::StreamExt as _;
use tokio::sync::mpsc::Sender;

/// A chunk of the request body, or the body's end.
#[derive(Debug)]
pub(super) enum BodyFeedEvent {
    Chunk(Bytes),
    /// The body is complete.
    End,
    /// Reading the body failed, with this error message.
    Broken(String),
}

/// Forwards the body to `chunks`. Reads only as fast as the receiver takes chunks, which applies backpressure to the
/// client.
pub(super) async fn feed(mut payload: Payload, chunks: Sender<BodyFeedEvent>) {
    loop {
        let next = tokio::select! {
            () = chunks.closed() => return,
            next = payload.next() => next,
        };
        let (fed, is_last) = match next {
            Some(Ok(chunk)) => (BodyFeedEvent::Chunk(chunk), false),
            Some(Err(error)) => (BodyFeedEvent::Broken(error.to_string()), true),
            None => (BodyFeedEvent::End, true),
        };
        if chunks.send(fed).await.is_err() || is_last {
            return;
        }
    }
}
