//! Direct calls to a device.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use twin_api::twins::MethodCall;
use ureq::http::Method;

use super::twins;
use crate::{Client, Error, Key, Request};

/// A device's response to a method call.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MethodAnswer {
    /// The status code returned by the device.
    pub status: i32,
    /// The device's payload.
    pub payload: Value,
    /// Whether the payload was omitted. This happens when the node replays the response to an earlier attempt and the
    /// payload exceeds 1 KiB, the most that the node stores.
    #[serde(default)]
    pub payload_cut: bool,
}

impl Client {
    /// Calls a method on a device at most once, and waits up to `timeout` (1 to 300 seconds) for the response. Fails
    /// with `not-connected` if the device is offline, and with `method-timed-out` if it does not respond in time.
    pub fn call_method(&self, id: &str, name: &str, payload: &Value, timeout: Duration) -> Result<MethodAnswer, Error> {
        let path = twins::path(id)?.segment("methods")?.segment(name)?;
        let body = MethodCall { payload: Some(payload), timeout_seconds: Some(timeout.as_secs_f64()) };
        self.send(&Request::new(Method::POST, path).json_of(&body).key(&Key::Generated).wait_longer(timeout))?.json()
    }
}
