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
    /// The state of `tags` and `desired`, for [`Update::if_match`].
    pub etag: String,
    /// Rises with every change, reports among them.
    pub version: u64,
    /// Tells apart twins that had the same id one after the other.
    pub incarnation: u64,
    /// The site's id.
    pub site: String,
    /// `Connected`, `Disconnected` or `Unknown`.
    pub connection_state: String,
    /// The time at which the device was last heard of, in RFC 3339.
    pub last_activity_time: Option<String>,
    /// The back office's notes, which the device does not see.
    pub tags: Value,
    /// The desired and the reported properties.
    pub properties: Properties,
    /// The progress of each desired property, by its JSON pointer: `/price`.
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

/// The progress of a desired property.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Convergence {
    /// The step that the property has reached.
    pub state: ConvergenceState,
    /// The version of `desired` that set the property.
    pub version: u64,
    /// The device's reason for a rejection.
    pub reason: Option<String>,
}

/// The steps of a desired value on its way to the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConvergenceState {
    /// The device's gateway lacks the value.
    Pending,
    /// The gateway has the value.
    Delivered,
    /// The device has taken the value over.
    Applied,
    /// The device refuses the value.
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
    /// A merge patch of `desired`; for [`Client::put_twin`] all of it.
    pub desired: Option<Value>,
    /// A merge patch of `tags`; for [`Client::put_twin`] all of them.
    pub tags: Option<Value>,
    /// A [`Twin::etag`]: the change is refused with `precondition-failed` if `tags` or `desired` have changed since.
    pub if_match: Option<String>,
    /// The idempotency key.
    pub key: Key,
}

impl Update {
    /// A change of `desired` alone.
    pub fn desired(desired: Value) -> Self {
        Self { desired: Some(desired), ..Self::default() }
    }

    /// A change of `tags` alone.
    pub fn tags(tags: Value) -> Self {
        Self { tags: Some(tags), ..Self::default() }
    }

    /// The sections that are given, as members of a body.
    pub(super) fn sections(&self) -> Map<String, Value> {
        let sections = [("desired", &self.desired), ("tags", &self.tags)];
        sections.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect()
    }

    fn request(&self, method: Method, path: ApiPath, body: Map<String, Value>) -> Request {
        if_match(Request::new(method, path).json(Value::Object(body)).key(&self.key), self.if_match.as_deref())
    }
}

/// The step of a change that [`Client::patch_twin_and_wait`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// The device's gateway has the change.
    Delivered,
    /// The device has taken the change over.
    Applied,
}

/// The outcome of a change of a twin.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Written {
    /// The twin after the change. Later changes may show in it, too.
    pub twin: Twin,
    /// An earlier try, or an earlier call with the same key, had made the change.
    pub replayed: bool,
    /// The step that a change reached which was waited for: `Pending` at the timeout.
    pub reached: Option<ConvergenceState>,
}

impl Client {
    /// Reads a twin. `None`: there is none of this id.
    pub fn twin(&self, id: &str) -> Result<Option<Twin>, Error> {
        found(self.send(&Request::get(path(id)?)).and_then(|response| response.json()), "twin-not-found")
    }

    /// Registers a twin, in the default site unless one is named, or replaces its `tags` and `desired`.
    pub fn put_twin(&self, id: &str, site: Option<&str>, update: &Update) -> Result<Written, Error> {
        let mut body = update.sections();
        body.extend(site.map(|site| ("site".to_owned(), site.into())));
        self.write(&update.request(Method::PUT, path(id)?, body))
    }

    /// Merges a patch into a twin (RFC 7396): `null` removes a property.
    pub fn patch_twin(&self, id: &str, update: &Update) -> Result<Written, Error> {
        self.write(&update.request(Method::PATCH, path(id)?, update.sections()))
    }

    /// Patches a twin like [`Self::patch_twin`], and waits 1 to 120 whole seconds for the device. The change is made also where it does
    /// not get that far.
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

    /// Deletes a twin; one that is not there counts as deleted. Only with its `etag` is the request sent again after a lost answer: without,
    /// a repeat could delete a later twin of this id.
    pub fn delete_twin(&self, id: &str, etag: Option<&str>) -> Result<(), Error> {
        let request = if_match(Request::new(Method::DELETE, path(id)?), etag);
        let request = if etag.is_some_and(|etag| etag != "*") { request.repeatable() } else { request };
        match self.send(&request) {
            // No etag matches a twin that is gone.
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

/// The `etag` of a document has no quotes, the header's entity tag has.
fn if_match(request: Request, etag: Option<&str>) -> Request {
    match etag {
        None => request,
        Some(etag) if etag == "*" || etag.ends_with('"') => request.header("if-match", etag),
        Some(etag) => request.header("if-match", format!("\"{etag}\"")),
    }
}
