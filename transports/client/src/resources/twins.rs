//! Reading and changing one twin.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};
use ureq::http::Method;

use super::found;
use crate::{ApiPath, Client, Error, Key, Request};

/// A twin's document.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Twin {
    /// The twin's id.
    pub device_id: String,
    /// The entity tag of `tags` and `desired`, for [`Update::if_match`].
    pub etag: String,
    /// Increases with every change, including reports.
    pub version: u64,
    /// Distinguishes successive twins with the same id.
    pub incarnation: u64,
    /// The site's id.
    pub site: String,
    /// `Connected`, `Disconnected` or `Unknown`.
    pub connection_state: String,
    /// When the device was last active, in RFC 3339.
    pub last_activity_time: Option<String>,
    /// Back-office metadata, hidden from the device.
    pub tags: Value,
    /// The desired and the reported properties.
    pub properties: Properties,
    /// The convergence of each desired property, keyed by JSON pointer, such as `/price`.
    pub convergence: BTreeMap<String, Convergence>,
}

/// The properties of a twin, each section with its `$version` and `$metadata`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct Properties {
    /// Written by the back office.
    pub desired: Value,
    /// Written by the device.
    pub reported: Value,
}

/// The convergence of a desired property.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Convergence {
    /// The property's current state.
    pub state: ConvergenceState,
    /// The version of `desired` that set the property.
    pub version: u64,
    /// The device's reason for a rejection.
    pub reason: Option<String>,
}

/// How far a desired value has progressed towards the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConvergenceState {
    /// The device's gateway has not received the value.
    Pending,
    /// The gateway has received the value.
    Delivered,
    /// The device has applied the value.
    Applied,
    /// The device rejected the value.
    Rejected,
    /// Another change has replaced the value.
    Superseded,
    /// A state that this version does not know.
    #[serde(other)]
    Other,
}

/// A change of a twin's `tags` and `desired`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Update {
    /// A merge patch of `desired`; for [`Client::put_twin`], the whole section.
    pub desired: Option<Value>,
    /// A merge patch of `tags`; for [`Client::put_twin`], the whole section.
    pub tags: Option<Value>,
    /// A precondition, taken from [`Twin::etag`]. The change is refused with `precondition-failed` if `tags` or
    /// `desired` have changed since the etag was read.
    pub if_match: Option<String>,
    /// The idempotency key.
    pub key: Key,
}

impl Update {
    /// Creates an update of only `desired`.
    pub fn desired(desired: Value) -> Self {
        Self { desired: Some(desired), ..Self::default() }
    }

    /// Creates an update of only `tags`.
    pub fn tags(tags: Value) -> Self {
        Self { tags: Some(tags), ..Self::default() }
    }

    /// Returns the sections that are set, as members of a JSON request body.
    pub(super) fn sections(&self) -> Map<String, Value> {
        let sections = [("desired", &self.desired), ("tags", &self.tags)];
        sections.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect()
    }

    fn request(&self, method: Method, path: ApiPath, body: Map<String, Value>) -> Request {
        if_match(Request::new(method, path).json(Value::Object(body)).key(&self.key), self.if_match.as_deref())
    }
}

/// The convergence state that [`Client::patch_twin_and_wait`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// The device's gateway has received the change.
    Delivered,
    /// The device has applied the change.
    Applied,
}

/// The result of a write to a twin.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Written {
    /// The twin after the write. It may also reflect later writes.
    pub twin: Twin,
    /// Whether an earlier attempt, or an earlier call with the same key, had already applied the write.
    pub replayed: bool,
    /// The state reached, if the call waited for the device; `Pending` on timeout.
    pub reached: Option<ConvergenceState>,
}

impl Client {
    /// Reads a twin. Returns `None` if it does not exist.
    pub fn twin(&self, id: &str) -> Result<Option<Twin>, Error> {
        found(self.send(&Request::get(path(id)?)).and_then(|response| response.json()), "twin-not-found")
    }

    /// Creates a twin in `site` or the default site. If the twin exists, replaces the sections that `update` has.
    pub fn put_twin(&self, id: &str, site: Option<&str>, update: &Update) -> Result<Written, Error> {
        let mut body = update.sections();
        body.extend(site.map(|site| ("site".to_owned(), site.into())));
        self.write(&update.request(Method::PUT, path(id)?, body))
    }

    /// Merges a patch into a twin (RFC 7396): `null` removes a property.
    pub fn patch_twin(&self, id: &str, update: &Update) -> Result<Written, Error> {
        self.write(&update.request(Method::PATCH, path(id)?, update.sections()))
    }

    /// Patches a twin like [`Self::patch_twin`], and waits until the change reaches the state `step`, for at most
    /// `timeout` (1 to 120 whole seconds). The write is committed even if the wait times out.
    pub fn patch_twin_and_wait(
        &self,
        id: &str,
        update: &Update,
        step: WaitFor,
        timeout: Duration,
    ) -> Result<Written, Error> {
        let step = match step {
            WaitFor::Delivered => "delivered",
            WaitFor::Applied => "applied",
        };
        let path = path(id)?.query("wait", step).query("timeout", &timeout.as_secs().to_string());
        self.write(&update.request(Method::PATCH, path, update.sections()).wait_longer(timeout))
    }

    /// Deletes a twin, and succeeds if it does not exist. Retried after a lost response only if `etag` is given,
    /// because a retry could otherwise delete a newer twin with the same id.
    pub fn delete_twin(&self, id: &str, etag: Option<&str>) -> Result<(), Error> {
        let request = if_match(Request::new(Method::DELETE, path(id)?), etag);
        let request = if etag.is_some_and(|etag| etag != "*") { request.repeatable() } else { request };
        match self.send(&request) {
            // A twin that no longer exists fails every etag precondition, so treat that case as success.
            Err(error) if error.is("precondition-failed") && matches!(self.twin(id), Ok(None)) => Ok(()),
            result => found(result, "twin-not-found").map(drop),
        }
    }

    fn write(&self, request: &Request) -> Result<Written, Error> {
        let response = self.send(request)?;
        let reached = response.header("wait-outcome").and_then(|name| serde_json::from_value(name.into()).ok());
        Ok(Written { twin: response.json()?, replayed: response.is_replayed(), reached })
    }
}

pub(super) fn path(id: &str) -> Result<ApiPath, Error> {
    ApiPath::new("twins").segment(id)
}

/// Adds an `If-Match` header. Quotes `etag` if needed: a document's `etag` has no quotes, but the header requires them.
fn if_match(request: Request, etag: Option<&str>) -> Request {
    match etag {
        None => request,
        Some(etag) if etag == "*" || etag.ends_with('"') => request.header("if-match", etag),
        Some(etag) => request.header("if-match", format!("\"{etag}\"")),
    }
}
