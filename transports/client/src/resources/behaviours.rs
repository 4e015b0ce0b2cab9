//! Inspects, tests, calls and rolls back behaviours, and sends messages to twins. [`Client::put_definition`] uploads a
//! behaviour.

use serde_json::Value;
use twin_api::automation::{BehaviourLog, BehaviourLogLine, BehaviourTest, CallReply, MessageInput, TwinBehaviour};

use super::{Definition, DefinitionKind, twins};
use crate::{Client, Error, Key, Method, Request};

impl Client {
    /// Reads the state and the last error of a twin's behaviour.
    pub fn twin_behaviour(&self, id: &str) -> Result<TwinBehaviour, Error> {
        self.send(&Request::get(twins::path(id)?.segment("behaviour")?))?.json()
    }

    /// Runs behaviour code on a copy of a twin, and commits nothing. `body` has `code` or `module`, and the event that
    /// triggers the run, such as `reported`.
    pub fn test_behaviour(&self, id: &str, body: &Value) -> Result<BehaviourTest, Error> {
        let path = twins::path(id)?.segment("behaviour")?.segment("test")?;
        self.send(&Request::new(Method::POST, path).json(body).only_reads())?.json()
    }

    /// Reads a behaviour's latest log lines, oldest first.
    pub fn behaviour_log(&self, name: &str) -> Result<Vec<BehaviourLogLine>, Error> {
        let path = DefinitionKind::Behaviour.path().segment(name)?.segment("logs")?;
        Ok(self.send(&Request::get(path))?.json::<BehaviourLog>()?.items)
    }

    /// Restores the version of a behaviour that preceded its last edit.
    pub fn roll_back_behaviour(&self, name: &str) -> Result<Definition, Error> {
        let path = DefinitionKind::Behaviour.path().segment(name)?.segment("rollback")?;
        self.send(&Request::new(Method::POST, path))?.json()
    }

    /// Calls a twin's behaviour, and returns its reply. Retries are safe, and the call takes effect once.
    ///
    /// If the behaviour's code refuses the call, the error is the problem `call-refused`, with the behaviour's own
    /// error code in [`Problem::rule`](crate::Problem::rule).
    pub fn call_behaviour(&self, id: &str, name: &str, payload: &Value, key: &Key) -> Result<Value, Error> {
        let path = twins::path(id)?.segment("calls")?.segment(name)?;
        let request = Request::new(Method::POST, path).json_of(&MessageInput { payload: Some(payload) }).key(key);
        Ok(self.send(&request)?.json::<CallReply>()?.reply)
    }

    /// Commits a message to a twin's mailbox. The request is not retried if it may have taken effect, since that could
    /// commit the message twice.
    pub fn send_message(&self, id: &str, name: &str, payload: &Value) -> Result<(), Error> {
        self.send_keyed_message(id, name, payload, &Key::None)
    }

    /// Commits a message with an idempotency key, which makes retries safe. The key counts against the twin's limit of
    /// eight idempotency keys for writes.
    pub fn send_keyed_message(&self, id: &str, name: &str, payload: &Value, key: &Key) -> Result<(), Error> {
        let path = twins::path(id)?.segment("messages")?.segment(name)?;
        self.send(&Request::new(Method::POST, path).json_of(&MessageInput { payload: Some(payload) }).key(key))
            .map(drop)
    }
}
