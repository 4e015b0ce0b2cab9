//! Bodies on their way through a standby: each chunk is taken when the next side has room for it.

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
    /// `None`: it shows at the end.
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

/// The body of the active node's answer. Dropping it ends the stream on that node.
pub(crate) struct ForwardedResponseBody {
    body: Incoming,
    /// Carries both bodies.
    _connection: AbortOnDropHandle<()>,
    /// Ends an answer that has no end of its own.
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
                    // Anything else would be trailers, which this REST has none of.
                    if let Ok(data) = frame.into_data() {
                        return Poll::Ready(Some(Ok(data)));
                    }
                }
            }
        }
    }
}
