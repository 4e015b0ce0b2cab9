//! `/v1/drivers/{name}`: an external driver fetches its map, accepts or rejects it, and delivers poll results for many
//! devices at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hyper::StatusCode;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::json;
use twin_core::limits::UNKNOWN_VALUES_MAX;
use twin_gateway::{Availability, TwinId};

use super::availability::{AvailabilityBody, UnknownBody, saved};
use super::problem::{Problem, Response, empty, ok};
use super::routes::{Api, read};
use crate::agent::Agent;
use crate::availability::{declare_with, follow_maps};
use crate::limits::POLLS_MAX;
use crate::twins::{Object, ReportPatch};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StatusBody {
    revision: u64,
    error: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PollBody {
    twin: String,
    #[serde(default)]
    reported: Object,
    /// The reason for each unknown value, by JSON pointer.
    #[serde(default)]
    unknown: BTreeMap<String, String>,
    /// The properties that were removed from the map.
    #[serde(default)]
    unmapped: BTreeSet<String>,
    availability: Option<AvailabilityBody>,
    /// Whether the device was removed from the map.
    #[serde(default)]
    release: bool,
}

pub(super) async fn status(agent: &Agent, name: &str, body: Incoming) -> Result<Response, Problem> {
    let StatusBody { revision, error } = read(body).await?;
    if !agent.drivers.answer(name, revision, error.map_or(Ok(()), Err)) {
        let detail =
            format!("revision {revision} of the maps is not the current one; answer the stream's latest event");
        return Err(Problem::new(StatusCode::CONFLICT, "unknown-revision", detail));
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Handles a batch of poll results. A refused device does not block the others. The refused device's lease is not
/// renewed, since a lease asserts that the accepted values are current.
pub(super) async fn polls(api: &Api, agent: &Arc<Agent>, name: &str, body: Incoming) -> Result<Response, Problem> {
    let polls: Vec<PollBody> = read(body).await?;
    if polls.len() > POLLS_MAX || polls.iter().map(|poll| &poll.twin).collect::<BTreeSet<_>>().len() < polls.len() {
        return Err(Problem::bad_request(format!("a batch has at most {POLLS_MAX} twins, each once")));
    }

    let mut reports = Vec::new();
    let mut declarations = Vec::new();
    let mut refused = BTreeMap::new();
    for poll in polls {
        let twin = poll.twin.clone();
        match api.device(&twin).and_then(|id| Ok((take(agent, name, &id, poll)?, id))) {
            Ok(((patch, availability), id)) => {
                if !patch.values.is_empty() {
                    reports.push((id.clone(), patch));
                }
                declarations.push((id, availability));
            }
            Err(problem) => drop(refused.insert(twin, problem.detail)),
        }
    }

    if !reports.is_empty() {
        agent.report_each(reports, |id, reason| drop(refused.insert(id.to_string(), reason.to_owned()))).await?;
    }

    declarations.retain(|(id, _)| !refused.contains_key(id.as_str()));
    for (id, availability) in declarations {
        let is_released = availability.state().is_none();
        if let Err(error) = declare_with(agent, &id, availability, false) {
            refused.insert(id.to_string(), error.to_string());
        } else if is_released {
            follow_maps(agent, vec![id], &BTreeSet::new());
        }
    }

    for (twin, reason) in &refused {
        agent.health.unreadable(twin, reason);
    }
    saved(agent, StatusCode::OK).await?;
    Ok(ok(&json!({"refused": refused})))
}

/// Validates one device's poll result, and assigns the device to the driver or releases it. Returns the report and the
/// availability declaration. The declaration is empty if the device is released.
fn take(agent: &Agent, name: &str, id: &TwinId, poll: PollBody) -> Result<(ReportPatch, Availability), Problem> {
    let availability = match (poll.availability, poll.release) {
        (Some(AvailabilityBody::Online { expect: Some(_) }), _) => {
            return Err(Problem::bad_request("a poll takes no expect"));
        }
        (Some(availability), false) => availability.check()?,
        (None, true) => Availability::default(),
        _ => return Err(Problem::bad_request("a poll must have either availability or release")),
    };
    if poll.unknown.len() > UNKNOWN_VALUES_MAX {
        return Err(Problem::bad_request(format!("a device has at most {UNKNOWN_VALUES_MAX} unknown values")));
    }

    let mut patch = ReportPatch::live(poll.reported);
    for (path, reason) in poll.unknown {
        patch.merge(UnknownBody { path, reason }.check(agent.twins.lock().by_id.get(id).map(Box::as_ref))?);
    }

    set_driver(agent, name, id, poll.release)?;
    let mut twins = agent.twins.lock();
    for key in &poll.unmapped {
        let twin = twins.served(id);
        if let Some(faults) = &mut twin.faults {
            faults.retain(|path| path.keys().first().is_none_or(|first| **first != **key));
        }
        if twin.reported.contains_key(key) {
            twin.track().unmapped.insert(key.clone());
        }
        twins.unsaved.insert(id.clone());
    }
    Ok((patch, availability))
}

/// Assigns a device to the driver, or releases it. Refuses a device that another driver polls: one driver's lease would
/// keep the other driver's values looking current, even after that driver has died.
fn set_driver(agent: &Agent, name: &str, id: &TwinId, is_released: bool) -> Result<(), Problem> {
    let (driver, has_mqtt) =
        agent.twins.lock().by_id.get(id).map_or_default(|twin| (twin.driver.clone(), twin.mqtt.is_some()));
    let is_own = driver.as_deref() == Some(name);
    let built_in = agent.drivers.modbus.contains(id).then_some("modbus").or(has_mqtt.then_some("mqtt"));
    let rival = built_in.or(driver.as_deref().filter(|other| !is_own && agent.drivers.has_map(other)));
    let is_taken = !is_own && !is_released && rival.is_none();
    if is_taken {
        agent.serve(id)?;
    }
    if is_taken || is_own && is_released {
        let mut twins = agent.twins.lock();
        twins.served(id).driver = is_taken.then(|| name.into());
        twins.unsaved.insert(id.clone());
    }
    match rival {
        Some(rival) => Err(Problem::bad_request(format!("driver {rival} already serves twin {id}"))),
        None if is_released && !is_own => Err(Problem::bad_request(format!("driver {name} does not serve twin {id}"))),
        None => Ok(()),
    }
}
