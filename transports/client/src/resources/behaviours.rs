//! Behaviours and messages. [`Client::put_definition`] uploads a behaviour.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Definition, DefinitionKind, Items, twins};
use crate::{Client, Error, Key, Method, Request};

/// A twin's behaviour.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TwinBehaviour {
    /// The behaviour's name; `None` if none selects the twin.
    pub behaviour: Option<String>,
    /// The state that the code last returned.
    pub state: Value,
    /// The number of turns that succeeded.
    pub turns: u64,
    /// The error of the latest turn that failed.
    pub last_error: Option<String>,
    /// When that turn failed, in RFC 3339.
    pub last_error_at: Option<String>,
}

/// The result of a turn that was not committed.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct BehaviourTest {
    /// The input that the code was called with.
    pub input: Value,
    /// The output; null if there is none.
    pub output: Value,
    /// Why the turn would fail.
    pub error: Option<String>,
    /// The lines that the code logged.
    pub logs: Vec<String>,
}

/// A line that a behaviour logged, or the error that ended a turn.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BehaviourLogLine {
    /// When the turn ran, in RFC 3339.
    pub at: String,
    /// The twin.
    pub device_id: String,
    /// Whether the line is an error.
    pub error: bool,
    /// The text.
    pub text: String,
}

impl Client {
    /// Reads the state and the last error of a twin's behaviour.
    pub fn twin_behaviour(&self, id: &str) -> Result<TwinBehaviour, Error> {
        self.send(&Request::get(twins::path(id)?.segment("behaviour")?))?.json()
    }

    /// Runs code on a copy of a twin, and commits nothing. `body` has `code` or `module`, and a cause such as `reported`.
    pub fn test_behaviour(&self, id: &str, body: &Value) -> Result<BehaviourTest, Error> {
        let path = twins::path(id)?.segment("behaviour")?.segment("test")?;
        self.send(&Request::new(Method::POST, path).json(body).only_reads())?.json()
    }

    /// Reads a behaviour's latest log lines, oldest first.
    pub fn behaviour_log(&self, name: &str) -> Result<Vec<BehaviourLogLine>, Error> {
        let path = DefinitionKind::Behaviour.path().segment(name)?.segment("logs")?;
        Ok(self.send(&Request::get(path))?.json::<Items<_>>()?.items)
    }

    /// Restores the version before a behaviour's last edit.
    pub fn roll_back_behaviour(&self, name: &str) -> Result<Definition, Error> {
        let path = DefinitionKind::Behaviour.path().segment(name)?.segment("rollback")?;
        self.send(&Request::new(Method::POST, path))?.json()
    }

    /// Commits a message to a twin's mailbox. The request is never sent twice, as that would be a second message.
    pub fn send_message(&self, id: &str, name: &str, payload: &Value) -> Result<(), Error> {
        self.send_keyed_message(id, name, payload, &Key::None)
    }

    /// Commits a message with an idempotency key, which makes retries safe. The key is one of the twin's eight for writes.
    pub fn send_keyed_message(&self, id: &str, name: &str, payload: &Value, key: &Key) -> Result<(), Error> {
        let path = twins::path(id)?.segment("messages")?.segment(name)?;
        self.send(&Request::new(Method::POST, path).json(json!({ "payload": payload })).key(key)).map(drop)
    }
}
