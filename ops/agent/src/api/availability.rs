//! Routes with which local programs declare whether a device is reachable, and which of its values are unknown.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::{Value, json};
use twin_core::availability::is_declarable;
use twin_core::limits::{AVAILABILITY_CAUSE_BYTES_MAX, AVAILABILITY_REASON_BYTES_MAX, UNKNOWN_VALUES_MAX};
use twin_gateway::{Availability, AvailabilityState, Path, TwinId, TwinLink};
use twin_mapping::Expectation;

use super::problem::{Problem, Response, empty};
use super::routes::{not_served, read};
use crate::agent::Agent;
use crate::availability::{declare, stored};
use crate::faults::Faults;
use crate::limits::LEASE_SECONDS_MAX;
use crate::twin_reader::TwinReader;
use crate::twins::{LocalTwin, Object, ReportPatch, lookup};

#[derive(Deserialize)]
#[serde(tag = "state", rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
pub(super) enum AvailabilityBody {
    Polled { lease_seconds: u64, cause: Option<String> },
    Online { expect: Option<Value> },
    Offline { reason: String, cause: Option<String> },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UnknownBody {
    pub(super) path: String,
    pub(super) reason: String,
}

impl AvailabilityBody {
    pub(super) fn check(self) -> Result<Availability, Problem> {
        match self {
            Self::Polled { lease_seconds: seconds @ 1..=LEASE_SECONDS_MAX, cause } => {
                cause.as_deref().map(|cause| check_text("cause", cause, AVAILABILITY_CAUSE_BYTES_MAX)).transpose()?;
                Ok(Availability::polled(Duration::from_secs(seconds)).with_lapse_cause(cause.as_deref()))
            }
            Self::Polled { lease_seconds, .. } => {
                Err(Problem::bad_request(format!("leaseSeconds must be 1 to {LEASE_SECONDS_MAX}, not {lease_seconds}")))
            }
            Self::Online { .. } => Ok(Availability::online()),
            Self::Offline { reason, cause } => {
                check_text("reason", &reason, AVAILABILITY_REASON_BYTES_MAX)?;
                cause.as_deref().map(|cause| check_text("cause", cause, AVAILABILITY_CAUSE_BYTES_MAX)).transpose()?;
                Ok(Availability::offline_behind(&cause.unwrap_or_default(), &reason))
            }
        }
    }
}

impl UnknownBody {
    /// Validates the body, and returns the report that marks the value as unknown.
    pub(super) fn check(self, twin: Option<&LocalTwin>) -> Result<ReportPatch, Problem> {
        let path = Path::from_pointer(&self.path).map_err(Problem::bad_request)?;
        if !is_declarable(&path) {
            return Err(Problem::bad_request(format!(
                "path must be a JSON pointer to a reported property, of at most {AVAILABILITY_REASON_BYTES_MAX} bytes"
            )));
        }
        check_text("reason", &self.reason, AVAILABILITY_REASON_BYTES_MAX)?;

        let mut parents = (1..path.keys().len()).map(|depth| Path::from_keys(path.keys()[..depth].iter().cloned()));
        if parents.any(|parent| twin.and_then(|twin| lookup(&twin.reported, &parent)).is_some_and(|at| !at.is_object()))
        {
            let detail =
                format!("cannot mark {path} as unknown, because one of its parent properties is not an object");
            return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "wrong-type", detail));
        }

        let is_full = |faults: &Faults| !faults.has(&path) && faults.unknown().len() >= UNKNOWN_VALUES_MAX;
        if twin.and_then(|twin| twin.faults.as_deref()).is_some_and(is_full) {
            let detail = format!(
                "the device has {UNKNOWN_VALUES_MAX} unknown values, which is the limit; declare it offline instead"
            );
            return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "too-large", detail));
        }

        let mut patch = ReportPatch::default();
        patch.set_unknown(path, self.reason);
        Ok(patch)
    }
}

/// Refuses text that the gateway would truncate or alter.
fn check_text(name: &str, text: &str, bytes_max: usize) -> Result<(), Problem> {
    if text.trim().is_empty() || text.len() > bytes_max || text.contains(char::is_control) {
        return Err(Problem::bad_request(format!(
            "{name} must be a text of 1 to {bytes_max} bytes, not blank and without control characters"
        )));
    }
    Ok(())
}

/// Handles `PUT /v1/twins/{id}/availability`, or `DELETE` on that path if `body` is `None`.
pub(super) async fn set(agent: &Arc<Agent>, id: &TwinId, body: Option<Incoming>) -> Result<Response, Problem> {
    let body = match body {
        Some(body) => Some(read::<AvailabilityBody>(body).await?),
        None => None,
    };
    let expect = match &body {
        Some(AvailabilityBody::Online { expect: Some(expect) }) => {
            Some(Expectation::parse(Some(expect.clone())).map_err(Problem::bad_request)?)
        }
        _ => None,
    };
    let availability = body.map(AvailabilityBody::check).transpose()?.unwrap_or_default();
    let is_withdrawal = availability.state().is_none();

    // Skip the declaration if the device has been silent for longer than `expect` allows: only a report can bring such
    // a device back online.
    if !set_expectation(agent, id, expect.as_ref()) {
        declare(agent, id, availability)?;
        set_expectation(agent, id, expect.as_ref());
    }

    // A program must not withdraw a driver's declaration, so make the MQTT driver declare again. The Modbus driver
    // repeats its declarations anyway.
    if is_withdrawal && let Some(device) = agent.twins.lock().by_id.get_mut(id).and_then(|twin| twin.mqtt.as_mut()) {
        device.declare_again();
    }

    if agent.gateway.link(id) == TwinLink::NotServed {
        return Err(not_served(id));
    }

    saved(agent, StatusCode::NO_CONTENT).await
}

/// Stores the `expect` of a served device. Returns whether the device has already been silent for longer than `expect`
/// allows.
fn set_expectation(agent: &Agent, id: &TwinId, expect: Option<&Expectation>) -> bool {
    let mut twins = agent.twins.lock();
    let Some(twin) = twins.by_id.get_mut(id).filter(|twin| expect.is_some() || twin.tracking.is_some()) else {
        return false;
    };
    let has_changed = twin.track().expect.as_ref() != expect;
    let is_silent = twin.track().set_expectation(expect.cloned());
    if has_changed {
        twins.unsaved.insert(id.clone());
    }
    is_silent
}

/// Handles `POST /v1/twins/{id}/unknown`, which marks a reported value as unknown.
pub(super) async fn mark(agent: &Arc<Agent>, id: &TwinId, body: Incoming) -> Result<Response, Problem> {
    let body: UnknownBody = read(body).await?;
    let patch = body.check(agent.twins.lock().by_id.get(id).map(Box::as_ref))?;
    agent.report_patches(vec![(id.clone(), patch)], None).await?;
    {
        let mut twins = agent.twins.lock();
        // Repeating the request changes nothing, and must not cause another write to flash.
        if twins.by_id.get(id).and_then(|twin| twin.faults.as_ref()).is_some_and(|faults| !faults.is_declared) {
            twins.unsaved.insert(id.clone());
        }
    }
    saved(agent, StatusCode::ACCEPTED).await
}

/// Handles `DELETE /v1/twins/{id}/unknown`, which clears all of a device's unknown values.
pub(super) async fn unmark(agent: &Arc<Agent>, id: &TwinId) -> Result<Response, Problem> {
    {
        let mut twins = agent.twins.lock();
        if let Some(faults) = &mut twins.by_id.get_mut(id).ok_or_else(|| not_served(id))?.faults {
            faults.retain(|_| false);
            // The program declares its values valid, so clearing the alarm counts as a recovery.
            faults.has_unmapped = false;
            twins.unsaved.insert(id.clone());
        }
    }
    saved(agent, StatusCode::NO_CONTENT).await
}

pub(super) async fn saved(agent: &Arc<Agent>, status: StatusCode) -> Result<Response, Problem> {
    agent.save(false).await.map_err(|error| Problem::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error))?;
    Ok(empty(status))
}

/// Returns the `availability` of a local twin, in the node's format without `since`; null if nothing is declared.
/// `agent` is `None` during startup.
pub(super) fn shown(reader: &TwinReader, agent: Option<&Agent>, id: &TwinId) -> Value {
    let twins = reader.twins.lock();
    let Some(twin) = twins.by_id.get(id) else { return Value::Null };
    let declared = agent.map_or_else(|| stored(twin), |agent| agent.gateway.availability(id));
    let unknown = twin.faults.iter().flat_map(|faults| faults.unknown());
    let unknown: Object = unknown.map(|value| (value.path.to_string(), value.reason.into())).collect();
    if declared.state().is_none() && unknown.is_empty() {
        return Value::Null;
    }
    let mut shown = json!({"state": declared.state().map(AvailabilityState::name)});
    for (name, text) in [("reason", declared.reason()), ("cause", declared.cause())] {
        if !text.is_empty() {
            shown[name] = text.into();
        }
    }
    if !unknown.is_empty() {
        shown["unknown"] = unknown.into();
    }
    shown
}
