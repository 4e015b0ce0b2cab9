//! Compares a release's response with today's response, which may have additional members and list items.

use serde_json::Value;

use self::Exclusion::{Ignored, MayRise};

/// Members that need not be equal. The fields are the start of the request's path, and the members' names, which are
/// separated by spaces and match at any depth of the response.
#[derive(Clone, Copy)]
pub enum Exclusion {
    Ignored(&'static str, &'static str),
    MayRise(&'static str, &'static str),
}

/// Members that describe the running processes and their connections, are derived at the time of the request, or count
/// what an upgrade may add.
pub const VOLATILE: &[Exclusion] = &[
    Ignored("", "sitesToSweep warnings"),
    Ignored("twins", "availability lastActivityTime dueAt"),
    Ignored("sites", "node lastSeen status"),
    Ignored("sites/store/content", "gateways since lineBytes"),
    Ignored("sites/store/reports", "until gaps"),
    Ignored("nodes", "active state needed groups gateways http quic startedAt lagEntries lagMs"),
    Ignored("cells", "leader replicas"),
    Ignored("changes", "timeline"),
    Ignored("content", "quotaBytes unnamedScans"),
    Ignored("sinks", "error failingSince"),
    Ignored("policies", "oldest oldestSeconds"),
    MayRise("", "revision"),
    MayRise("sinks", "items bytes"),
    MayRise("policies", "steps"),
];

/// The agent saves its cache of `reported` only every ten minutes, and marks the cache as stale at startup.
pub const VOLATILE_IN_AGENT: &[Exclusion] = &[Ignored("twins", "reported stale")];

/// A restore leaves one node and one cell, raises all versions, replaces the admin token, and pauses changes.
pub const CHANGED_BY_RESTORE: &[Exclusion] = &[
    Ignored("", "second"),
    Ignored("nodes", "nodes lossesSurvived"),
    Ignored("cells", "cells"),
    Ignored("sites", "cell place"),
    Ignored("twins", "etag convergence"),
    Ignored("tokens", "createdAt"),
    Ignored("changes", "state"),
    MayRise("sites", "epoch"),
    MayRise("twins", "version incarnation $version $lastUpdatedVersion"),
];

/// People are forgotten after 90 days, and mutes end. A site report dates an installation only within `keep`.
pub const CHANGED_BY_TIME: &[Exclusion] =
    &[Ignored("people", "items"), Ignored("sites/depot/mutes", "items"), Ignored("sites/store/reports", "installedAt")];

impl Exclusion {
    fn allows(self, path: &str, name: &str, old: &Value, new: &Value) -> bool {
        let (Ignored(start, names) | MayRise(start, names)) = self;
        let has_risen = old.as_u64().zip(new.as_u64()).is_some_and(|(old, new)| old < new);
        path.starts_with(start)
            && names.split(' ').any(|listed| listed == name)
            && (has_risen || matches!(self, Ignored(..)))
    }
}

/// Describes each part of `old`, the response for `path`, that `new` lacks.
pub fn differences(path: &str, old: &Value, new: &Value, excluded: &[Exclusion]) -> Vec<String> {
    compare(&format!("{path} "), old, new, excluded)
}

/// `place` is the request's path, followed by the values' position in the response.
fn compare(place: &str, old: &Value, new: &Value, excluded: &[Exclusion]) -> Vec<String> {
    match (old, new) {
        _ if old == new => Vec::new(),
        (Value::Object(old), Value::Object(_)) => old
            .iter()
            .filter(|(name, member)| {
                !excluded.iter().any(|exclusion| exclusion.allows(place, name, member, &new[name]))
            })
            .flat_map(|(name, member)| compare(&format!("{place}/{name}"), member, &new[name], excluded))
            .collect(),
        (Value::Array(old), Value::Array(new)) if old.len() != new.len() || old.iter().any(Value::is_object) => {
            // Each new item matches at most one old item. The closest match gives the most useful message.
            let mut unmatched: Vec<&Value> = new.iter().collect();
            let mut lost = Vec::new();
            for (index, item) in old.iter().enumerate() {
                let place = format!("{place}/{index}");
                let candidates = unmatched.iter().map(|candidate| compare(&place, item, candidate, excluded));
                match candidates.enumerate().min_by_key(|(_, found)| found.len()) {
                    Some((position, found)) => {
                        unmatched.remove(position);
                        lost.extend(found);
                    }
                    None => lost.push(format!("{place}: {item} is missing")),
                }
            }
            lost
        }
        _ => vec![format!("{place}: {old} became {new}")],
    }
}
