//! An HTTP/1.1 connection to a receiver.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::task::JoinHandle;

use crate::connect::connect;
use crate::endpoint::Endpoint;
use crate::error::SendError;
use crate::limits::RESPONSE_BYTES_MAX;

pub(crate) struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    driver: JoinHandle<()>,
}

impl HttpConnection {
    pub(crate) async fn open(endpoint: &Endpoint) -> Result<Self, SendError> {
        let handshake = http1::handshake(TokioIo::new(connect(endpoint).await?)).await;
        let (sender, connection) = handshake.map_err(|error| SendError::connection("HTTP handshake failed", error))?;
        // Its errors reach the request that they concern.
        Ok(Self { sender, driver: tokio::spawn(async move { drop(connection.await) }) })
    }

    /// Sends a request, and returns its successful status.
    pub(crate) async fn send(&mut self, request: Request<Full<Bytes>>) -> Result<u16, SendError> {
        let failed = |error| SendError::connection("the request failed", error);
        self.sender.ready().await.map_err(failed)?;
        let (head, body) = self.sender.send_request(request).await.map_err(failed)?.into_parts();
        // The status decides. A body that cannot be read only ends the connection.
        drop(Limited::new(body, RESPONSE_BYTES_MAX).collect().await);
        let seconds = head.headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        match head.status.as_u16() {
            status @ 200..=299 => Ok(status),
            status @ (400 | 413 | 422) => Err(SendError::Rejected(status)),
            410 => Err(SendError::Gone),
            status => Err(SendError::Status { status, retry_after: seconds.map(Duration::from_secs) }),
        }
    }
}

impl Drop for HttpConnection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
