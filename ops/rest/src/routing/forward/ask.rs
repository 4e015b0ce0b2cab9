//! Fetches node-local data from another node.

use actix_web::HttpRequest;
use actix_web::dev::Payload;
use actix_web::http::StatusCode;
use actix_web::http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use futures_util::StreamExt as _;
use hyper::http::{Request, header};
use tokio::time::timeout;
use twin_cluster::membership::ClusterMember;

use super::bodies::{ForwardedRequestBody, ForwardedResponseBody};
use super::connect::connect;
use crate::RestState;
use crate::limits::{ASK_BYTES_MAX, ASK_TIMEOUT};

/// Sends a GET of `target` to another node, and returns the body. Any status other than 200 is an error.
pub(crate) async fn ask(
    rest: &RestState,
    request: &HttpRequest,
    to: &ClusterMember,
    target: &str,
) -> Result<Vec<u8>, String> {
    match fetch(rest, request, to, target).await? {
        (StatusCode::OK, answer) => Ok(answer),
        (status, _) => Err(format!("the node responded with status {status}")),
    }
}

/// Sends a GET of `target` to another node, and returns the status and body. That node checks the client's token and
/// scope itself, as for any request.
pub(crate) async fn fetch(
    rest: &RestState,
    request: &HttpRequest,
    to: &ClusterMember,
    target: &str,
) -> Result<(StatusCode, Vec<u8>), String> {
    let answer = timeout(ASK_TIMEOUT, exchange(rest, request, to, target)).await;
    answer.unwrap_or_else(|_| Err(format!("no response within {} s", ASK_TIMEOUT.as_secs())))
}

async fn exchange(
    rest: &RestState,
    request: &HttpRequest,
    to: &ClusterMember,
    target: &str,
) -> Result<(StatusCode, Vec<u8>), String> {
    let token = request.headers().get(AUTHORIZATION).map_or_default(HeaderValue::as_bytes);
    let asked = Request::get(target).header(header::HOST, "node").header(header::AUTHORIZATION, token);
    let asked =
        asked.body(ForwardedRequestBody::new(&HeaderMap::new(), Payload::None)).map_err(|error| error.to_string())?;
    let (mut sender, connection) = connect(rest, to, request.peer_addr(), false).await?;
    let answer = sender.send_request(asked).await.map_err(|error| error.to_string())?;
    let status = StatusCode::from_u16(answer.status().as_u16()).map_err(|error| error.to_string())?;
    let mut body = ForwardedResponseBody::new(answer.into_body(), connection, None);
    let mut bytes = Vec::new();
    while let Some(chunk) = body.next().await {
        bytes.extend_from_slice(&chunk.map_err(|error| error.to_string())?);
        if bytes.len() > ASK_BYTES_MAX {
            return Err(format!("the response exceeds the limit of {ASK_BYTES_MAX} bytes"));
        }
    }
    Ok((status, bytes))
}
