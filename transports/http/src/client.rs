//! The async HTTP/1.1 client, over a stream that the caller has opened. Callers must set their own timeouts and body
//! size limits.

use std::error::Error;

use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;

use crate::limits::BUFFER_BYTES_MAX;

/// Sets up an HTTP/1.1 connection over `stream`. Returns the request sender and the future that drives the connection,
/// which the caller must spawn. A connection error is reported when a request is sent or its response is read.
pub async fn handshake<S, B>(stream: S) -> hyper::Result<(SendRequest<B>, impl Future<Output = ()>)>
where
    S: AsyncRead + AsyncWrite + Unpin,
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    let (sender, connection) = Builder::new().max_buf_size(BUFFER_BYTES_MAX).handshake(TokioIo::new(stream)).await?;
    Ok((sender, async { drop(connection.await) }))
}

/// Sends one request. Dropping the returned task closes the connection, so keep the task until the response body is
/// read.
pub async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<String>,
) -> hyper::Result<(Response<Incoming>, AbortOnDropHandle<()>)> {
    let (mut sender, connection) = handshake(stream).await?;
    let connection = AbortOnDropHandle::new(tokio::spawn(connection));
    Ok((sender.send_request(request).await?, connection))
}
