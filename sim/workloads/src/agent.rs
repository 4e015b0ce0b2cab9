//! A client of an agent's local API.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use twin_node_harness::http::{Request, Response, unix};

/// The timeout of a request. An edit waits up to 5 s for the cluster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A client of an agent's Unix socket. The client stays valid across agent restarts.
#[derive(Clone, Debug)]
pub struct Agent {
    /// The path of the socket.
    pub socket: PathBuf,
}

impl Agent {
    /// Sends a request such as `PUT /v1/twins/a`, and returns the response whatever its status. `key` is sent as
    /// `Idempotency-Key`.
    pub fn send(&self, request: &str, body: Option<&Value>, key: Option<&str>) -> anyhow::Result<Response> {
        let stream = unix(&self.socket, REQUEST_TIMEOUT).with_context(|| self.socket.display().to_string())?;
        let mut message = Request::new(request).body(body.map_or_default(Value::to_string));
        if let Some(key) = key {
            message = message.header("Idempotency-Key", key);
        }
        let response = message.send(stream).with_context(|| format!("the response to {request}"))?;
        let length = response.header("content-length");
        ensure!(
            length.is_none_or(|length| length.parse() == Ok(response.body.len())),
            "the response to {request} broke off"
        );
        Ok(response)
    }

    /// Sends a request that must succeed, and returns the response's body, or `null` if there is none.
    pub fn call(&self, request: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let response = self.send(request, body, None)?;
        ensure!(response.status < 300, "{request}: {} {}", response.status, response.text());
        Ok(if response.body.is_empty() { Value::Null } else { serde_json::from_slice(&response.body)? })
    }

    /// Reads a resource.
    pub fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.call(&format!("GET {path}"), None)
    }

    /// Reads a local twin.
    pub fn twin(&self, id: &str) -> anyhow::Result<Value> {
        self.get(&format!("/v1/twins/{id}"))
    }

    /// Makes the agent serve the device `id`. Returns once the agent has saved all its local twins.
    pub fn serve(&self, id: &str) -> anyhow::Result<()> {
        self.call(&format!("PUT /v1/twins/{id}"), None).map(drop)
    }

    /// Reports a device's values. Returns once they are durable in the outbox.
    pub fn report(&self, id: &str, values: &Value) -> anyhow::Result<()> {
        self.call(&format!("PATCH /v1/twins/{id}/reported"), Some(values)).map(drop)
    }

    /// Fails unless the agent is connected and has delivered all its edits and reports to the cluster.
    pub fn ensure_drained(&self) -> anyhow::Result<()> {
        let status = self.get("/v1/status")?;
        ensure!(status["connected"] == true && status["pendingEdits"] == 0 && status["backlog"] == 0, "{status}");
        Ok(())
    }
}
