//! Opens a connection to another node's REST server, for one request.

use std::net::SocketAddr;

use hyper::client::conn::http1::SendRequest;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use twin_cluster::membership::ClusterMember;

use super::bodies::ForwardedRequestBody;
use super::nodes::ByteStream;
use crate::RestState;
use crate::limits::FORWARD_OPEN_TIMEOUT;

/// Connects to a node, and returns the request sender and the task that drives the connection. `is_download` marks a
/// request for a backup or an export. If this fails, the node has received nothing.
pub(super) async fn connect(
    rest: &RestState,
    to: &ClusterMember,
    client: Option<SocketAddr>,
    is_download: bool,
) -> Result<(SendRequest<ForwardedRequestBody>, AbortOnDropHandle<()>), String> {
    let opened = timeout(FORWARD_OPEN_TIMEOUT, rest.nodes.open(to, client, is_download)).await;
    over(opened.map_err(|late| late.to_string())?.map_err(|error| error.to_string())?).await
}

/// Sets up the request sender and its task over a stream that is already open.
pub(super) async fn over(
    stream: Box<dyn ByteStream>,
) -> Result<(SendRequest<ForwardedRequestBody>, AbortOnDropHandle<()>), String> {
    let (sender, connection) = twin_http::client::handshake(stream).await.map_err(|error| error.to_string())?;
    Ok((sender, AbortOnDropHandle::new(actix_web::rt::spawn(connection))))
}
