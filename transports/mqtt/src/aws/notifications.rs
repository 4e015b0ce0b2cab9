//! Derives the messages for a thing's subscribers by comparing the thing's current state with the state last sent to
//! them.

use std::collections::BTreeSet;

use twin_core::aws::{JobExecution, JobStatus};
use twin_core::ids::TwinId;
use twin_core::numbers::{Version, WallTime};
use twin_core::value::Value;

use super::body::{self, Shadow, ThingState, stamped};
use super::jobs;
use super::request::ClientToken;
use super::topic;

/// A message to publish: its subtopic and its body.
pub(super) type Notification = (String, Value);

/// A client's own write to a shadow.
pub(super) struct OwnUpdate {
    /// The shadow's name; `None` for the classic shadow.
    pub(super) shadow: Option<Box<str>>,
    pub(super) token: ClientToken,
    /// The twin's state version before the write.
    pub(super) before: u64,
}

/// Returns the messages for a new subscriber: each shadow's delta. No messages are queued for an offline client, so the
/// deltas replace any messages that it missed.
pub(super) fn outstanding(state: &ThingState, now: WallTime) -> Vec<Notification> {
    let delta = |name| Some((topic::of_shadow(name, "update/delta"), state.shadow(name).difference(None, now)?));
    state.shadow_names().filter_map(delta).collect()
}

/// Returns the job notifications that a resumed session has missed. `known` is the pending job that the client last
/// knew of. A job in progress needs no notification, because the client has started it.
pub(super) fn missed_job(
    thing: &TwinId,
    state: &ThingState,
    known: Option<Version>,
    now: WallTime,
) -> Vec<Notification> {
    match state.job().filter(|job| job.status.is_pending()) {
        Some(job) if job.status == JobStatus::InProgress => Vec::new(),
        _ if state.pending_job() == known => Vec::new(),
        job => of_job(thing, job.as_ref(), now).into(),
    }
}

/// Returns the messages that report a thing's change from `previous` to `current`. `previous` is `None` if the thing
/// had no twin. `follows` selects the shadows to compare.
pub(super) fn of_change(
    thing: &TwinId,
    previous: Option<&ThingState>,
    current: &ThingState,
    own: Option<&OwnUpdate>,
    follows: impl Fn(Option<&str>) -> bool,
    now: WallTime,
) -> Vec<Notification> {
    let mut names: BTreeSet<_> = previous.into_iter().chain([current]).flat_map(ThingState::shadow_names).collect();
    names.extend(own.map(|own| own.shadow.as_deref()));
    let mut messages = Vec::new();
    for name in names.into_iter().filter(|name| follows(*name)) {
        let own = own.filter(|own| own.shadow.as_deref() == name);
        let changes = of_shadow(previous, current, name, own, now);
        messages.extend(changes.into_iter().map(|(suffix, body)| (topic::of_shadow(name, suffix), body)));
    }
    if previous.and_then(ThingState::pending_job) != current.pending_job() {
        messages.extend(of_job(thing, current.job().filter(|job| job.status.is_pending()).as_ref(), now));
    }
    messages
}

fn of_job(thing: &TwinId, pending: Option<&JobExecution>, now: WallTime) -> [Notification; 2] {
    [
        (topic::NOTIFY.to_owned(), stamped(jobs::with_jobs(pending), None, now)),
        (topic::NOTIFY_NEXT.to_owned(), stamped(jobs::with_execution(thing, pending, true), None, now)),
    ]
}

fn of_shadow(
    previous: Option<&ThingState>,
    current: &ThingState,
    name: Option<&str>,
    own: Option<&OwnUpdate>,
    now: WallTime,
) -> Vec<(&'static str, Value)> {
    let has_other_writers = own.is_none_or(|own| {
        previous.is_some_and(|previous| {
            // Compare the shadow's own version too: writes to the job or to other shadows raise the state version, but
            // not this shadow's version.
            let is_only_own_write =
                current.version > own.before && current.version_of(name) == previous.version_of(name) + 1;
            previous.version != own.before && !is_only_own_write
        })
    });

    let current = &current.shadow(name);
    let previous =
        previous.map(|state| state.shadow(name)).or_else(|| (own.is_some() || current.exists()).then(Shadow::none));
    // A client is notified of its own update even if that changed nothing.
    let Some(previous) = previous.filter(|previous| own.is_some() || current.was_written_since(previous)) else {
        return Vec::new();
    };
    let token = own.and_then(|own| own.token.as_deref());
    // Send the delta first, because older SDKs drop a delta whose version they have already seen.
    let mut messages = Vec::from_iter(current.difference(token, now).map(|delta| ("update/delta", delta)));
    messages.push(("update/documents", body::documents(&previous, current, token, now)));
    if has_other_writers {
        messages.extend(body::changed(&previous, current, now).map(|changed| ("update/accepted", changed)));
        if previous.exists() && !current.exists() {
            messages.push(("delete/accepted", body::deleted(current.version, None, now)));
        }
    }
    messages
}
