//! Direct calls to a device.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use ureq::http::Method;

use super::twins;
use crate::{Client, Error, Key, Request};

/// A device's answer to a call.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MethodAnswer {
    /// The device's own status.
    pub status: i32,
    /// The device's payload.
    pub payload: Value,
    /// The payload is left out: the answer is that of an earlier try, of which the node keeps 1 KiB.
    #[serde(default)]
    pub payload_cut: bool,
}

impl Client {
    /// Calls a method of a device at most once, and waits 1 to 300 seconds for its answer. A device that is away is refused with
    /// `not-connected`, one that is silent with `method-timed-out`.
    pub fn call_method(&self, id: &str, name: &str, payload: &Value, timeout: Duration) -> Result<MethodAnswer, Error> {
        let path = twins::path(id)?.segment("methods")?.segment(name)?;
        let body = json!({ "payload": payload, "timeoutSeconds": timeout.as_secs_f64() });
        self.send(&Request::new(Method::POST, path).json(body).key(&Key::Generated).wait_longer(timeout))?.json()
    }
}
