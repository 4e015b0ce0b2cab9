//! Bodies that are streamed through a standby, with backpressure: each chunk is read only when the receiving side is
//! ready for it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use actix_web::dev::Payload;
use actix_web::error::PayloadError;
use actix_web::http::header::{CONTENT_LENGTH, HeaderMap};
use actix_web::web::Bytes;
use futures_util::Stream;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio_util::sync::WaitForCancellationFutureOwned;
use tokio_util::task::AbortOnDropHandle;

/// The body of a client's request.
pub(super) struct ForwardedRequestBody {
    payload: Payload,
    /// The `Content-Length`; `None` if the length is not known in advance.
    length: Option<u64>,
}

impl ForwardedRequestBody {
    pub(super) fn new(headers: &HeaderMap, payload: Payload) -> Self {
        let length = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.trim().parse().ok());
        Self { payload, length }
    }
}

impl Body for ForwardedRequestBody {
    type Data = Bytes;
    type Error = PayloadError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, PayloadError>>> {
        Pin::new(&mut self.payload).poll_next(cx).map_ok(Frame::data)
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.payload, Payload::None)
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// The body of the active node's response. Dropping it ends the stream on that node.
pub(crate) struct ForwardedResponseBody {
    body: Incoming,
    /// The task that drives the connection for both bodies.
    _connection: AbortOnDropHandle<()>,
    /// Ends an endless response, such as an event stream, when this node stops.
    closing: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl ForwardedResponseBody {
    pub(super) fn new(
        body: Incoming,
        connection: AbortOnDropHandle<()>,
        closing: Option<WaitForCancellationFutureOwned>,
    ) -> Self {
        Self { body, _connection: connection, closing: closing.map(Box::pin) }
    }
}

impl Stream for ForwardedResponseBody {
    type Item = Result<Bytes, hyper::Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(closing) = &mut self.closing
            && closing.as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(None);
        }
        loop {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)?) {
                None => return Poll::Ready(None),
                Some(frame) => {
                    // Any other frame would be trailers, which this API never sends.
                    if let Ok(data) = frame.into_data() {
                        return Poll::Ready(Some(Ok(data)));
                    }
                }
            }
        }
    }
}
