//! `/twins/{id}/methods`: invokes a direct method on a device.

use std::pin::pin;
use std::time::Duration;

use actix_web::web::{Data, Payload};
use actix_web::{HttpRequest, HttpResponse};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use twin_cluster::MethodCall;
use twin_core::value::Value;

use crate::RestState;
use crate::handlers::twins::methods::call_device;
use crate::handlers::twins::wait::follow;
use crate::limits::{
    CONNECT_POLL_INTERVAL, HUB_METHOD_TIMEOUT_MAX, METHOD_TIMEOUT_DEFAULT, METHOD_TIMEOUT_MAX, METHOD_TIMEOUT_MIN,
};
use crate::request::body::{AcceptedContentType, read_text};
use crate::request::call_body::split;
use crate::request::problem::HttpProblem;
use crate::request::segments::{parse_method, twin_id};
use crate::request::typed::member_seconds;

/// Calls a method of the device. If the device is not connected, waits for it up to `connectTimeoutInSeconds`, which
/// defaults to zero.
pub(super) async fn call(
    request: HttpRequest,
    payload: Payload,
    rest: Data<RestState>,
) -> Result<HttpResponse, HttpProblem> {
    let twin = twin_id(&request)?;

    // Unknown members are ignored, as in Azure IoT Hub.
    let (mut given, payload) = split(&read_text(&request, payload, AcceptedContentType::Json).await?)?;
    let method = match given.remove("methodName") {
        Some(Value::String(name)) => parse_method(name.into()).map_err(|problem| problem.at("/methodName"))?,
        _ => {
            return Err(HttpProblem::rule(
                "missing-member",
                "/methodName",
                "methodName is required and must be a string",
            ));
        }
    };

    let mut time = |name, range| member_seconds(name, given.remove(name), range);
    let timeout = time("responseTimeoutInSeconds", METHOD_TIMEOUT_MIN..=HUB_METHOD_TIMEOUT_MAX)?;
    let timeout = timeout.unwrap_or(METHOD_TIMEOUT_DEFAULT);
    let connects_within = time("connectTimeoutInSeconds", Duration::ZERO..=METHOD_TIMEOUT_MAX)?.unwrap_or_default();

    let sent = CancellationToken::new();
    let call = MethodCall { method, payload, timeout, sent: sent.clone(), site_limit: None };
    if connects_within.is_zero() {
        return call_device(&request, &rest, &twin, call).await;
    }

    let until = Instant::now() + connects_within;
    // Subscribe to the twin's changes before the first attempt, so that a device that connects right after that attempt
    // is not missed.
    let mut follower = follow(&rest, &twin)?;

    loop {
        let mut calling = pin!(call_device(&request, &rest, &twin, call.clone()));
        let answer = tokio::select! {
            answer = &mut calling => answer,
            () = sent.cancelled() => {
                // The call was sent. End the subscription, since the device may take an hour to answer.
                drop((call, follower));
                return calling.await;
            }
        };
        match answer {
            Err(problem) if problem.code() == "not-connected" && Instant::now() < until => {
                // Also poll, because a device may become callable some time after its twin shows it as connected.
                let poll_at = until.min(Instant::now() + CONNECT_POLL_INTERVAL);
                let _late = timeout_at(poll_at, follower.changed()).await;
            }
            answer => return answer,
        }
    }
}
