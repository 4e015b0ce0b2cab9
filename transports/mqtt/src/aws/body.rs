//! The shadow documents sent to clients. Times are Unix seconds, as at AWS.

use twin_core::aws::{JobExecution, SHADOWS, ShadowVersions, is_reserved};
use twin_core::numbers::{Version, WallTime};
use twin_core::path::Path;
use twin_core::recovery::short_version;
use twin_core::section::{PropertyMetadata, Reported, Section, SectionTreeNode, SectionTreeObject, Versioned};
use twin_core::value::{Members, Value};
use twin_core::view::{TwinView, ViewError};

use super::difference::{lacking, patch};
use super::topic::is_shadow_name;

/// A thing's decoded sections, from which its shadows and its job are read.
pub(crate) struct ThingState {
    /// The twin's state version, which rises with every write to any shadow or to the job.
    pub(crate) version: u64,
    /// The version of each shadow; `None` while all shadows share the state version.
    shadow_versions: Option<ShadowVersions>,
    desired: Section<Versioned>,
    reported: Reported,
}

impl ThingState {
    pub(crate) fn of(view: &TwinView) -> Result<Self, ViewError> {
        Ok(Self {
            version: view.state_version()?,
            shadow_versions: view.shadow_versions()?,
            desired: view.desired_section()?,
            reported: view.reported_section()?,
        })
    }

    pub(crate) fn job(&self) -> Option<JobExecution> {
        JobExecution::read(&self.desired, &self.reported)
    }

    /// Yields `None` for the classic shadow, and then the name of each named shadow.
    pub(crate) fn shadow_names(&self) -> impl Iterator<Item = Option<&str>> {
        let desired =
            object_at(&self.desired, &[SHADOWS]).into_iter().flat_map(SectionTreeObject::members).map(|(name, _)| name);
        let reported = object_at(&self.reported, &[SHADOWS])
            .into_iter()
            .flat_map(SectionTreeObject::members)
            .map(|(name, _)| name);
        let names: std::collections::BTreeSet<_> =
            desired.chain(reported).filter(|name| is_shadow_name(name)).collect();
        std::iter::once(None).chain(names.into_iter().map(Some))
    }

    /// Returns the version of the named shadow, or of the classic shadow if `name` is `None`.
    pub(crate) fn version_of(&self, name: Option<&str>) -> u64 {
        self.shadow_versions.as_ref().map_or(self.version, |versions| versions.of(name, self.version))
    }

    /// Returns the version of `desired` that wrote the job, if the job is still pending.
    pub(crate) fn pending_job(&self) -> Option<Version> {
        self.job().filter(|job| job.status.is_pending()).map(|job| job.written)
    }

    /// Returns the named shadow, or the classic shadow if `name` is `None`.
    pub(crate) fn shadow(&self, name: Option<&str>) -> Shadow {
        let (desired, desired_times, desired_at) = shadow_section(&self.desired, name);
        let (reported, reported_times, reported_at) = shadow_section(&self.reported, name);
        let mut keys =
            self.desired.root().members().map(|(key, _)| key).chain(self.reported.root().members().map(|(key, _)| key));
        let written_at = (name.is_some() || keys.any(is_reserved)).then_some([desired_at, reported_at]);
        Shadow { version: self.version_of(name), desired, reported, desired_times, reported_times, written_at }
    }
}

fn object_at<'a, S: PropertyMetadata>(section: &'a Section<S>, keys: &[&str]) -> Option<&'a SectionTreeObject<S>> {
    match section.node(&Path::from_keys(keys.iter().copied()))? {
        SectionTreeNode::Object(object) => Some(object),
        SectionTreeNode::Leaf { .. } => None,
    }
}

/// A shadow's part of a section: its values, their metadata, and the time of the latest write to any of them.
fn shadow_section<S: PropertyMetadata>(section: &Section<S>, name: Option<&str>) -> (Value, Value, Option<WallTime>) {
    let root = name.map_or(Some(section.root()), |name| object_at(section, &[SHADOWS, name]));
    let members =
        || root.into_iter().flat_map(SectionTreeObject::members).filter(|(key, _)| name.is_some() || !is_reserved(key));
    let values = members().map(|(key, node)| (key.into(), node.to_value())).collect();
    (object(values), times(members()), members().filter_map(|(_, node)| node.stamp().changed_at()).max())
}

/// A shadow at one version.
pub(crate) struct Shadow {
    pub(crate) version: u64,
    desired: Value,
    reported: Value,
    desired_times: Value,
    reported_times: Value,
    /// The times of the latest writes to this shadow's `desired` and `reported`. `None` for the classic shadow of a
    /// thing without named shadows or a job, because every new version of such a thing is a write to this shadow.
    written_at: Option<[Option<WallTime>; 2]>,
}

impl Shadow {
    /// The empty shadow of a thing that does not exist yet.
    pub(crate) fn none() -> Self {
        let [desired, reported, desired_times, reported_times] = [(); 4].map(|()| Value::empty_object());
        Self { version: 0, desired, reported, desired_times, reported_times, written_at: None }
    }

    /// Returns whether this shadow was written since `previous`, even if its values are unchanged. Comparing versions
    /// is not enough, because all of a thing's shadows and its job share one version until the cluster is upgraded.
    pub(crate) fn was_written_since(&self, previous: &Self) -> bool {
        let is_rewritten = match (self.written_at, previous.written_at) {
            (None, None) => true,
            (Some(now), Some(before)) => now != before,
            _ => self.desired_times != previous.desired_times || self.reported_times != previous.reported_times,
        };
        self.version != previous.version
            && (is_rewritten || self.desired != previous.desired || self.reported != previous.reported)
    }

    /// Whether the shadow exists. A shadow with empty `desired` and `reported` counts as deleted.
    pub(crate) fn exists(&self) -> bool {
        [&self.desired, &self.reported].into_iter().any(|section| *section != Value::empty_object())
    }

    /// Returns the desired values that are missing or different in `reported`; `None` if there are none.
    fn delta(&self) -> Option<Value> {
        lacking(&self.reported, &self.desired)
    }

    /// The body for `get/accepted`.
    pub(crate) fn whole(&self, token: Option<&str>, now: WallTime) -> Value {
        let Value::Object(mut members) = self.document() else { return Value::Null };
        if let (Some(delta), Some(Value::Object(state))) = (self.delta(), members.get_mut("state")) {
            state.insert("delta".into(), delta);
        }
        stamped(members, token, now)
    }

    /// The body for `update/delta`; `None` if there is no delta.
    pub(crate) fn difference(&self, token: Option<&str>, now: WallTime) -> Option<Value> {
        let delta = self.delta()?;
        let metadata = picked(&self.desired_times, &delta);
        let members = [("version".into(), short(self.version)), ("state".into(), delta), ("metadata".into(), metadata)];
        Some(stamped(members.into(), token, now))
    }

    /// Builds the shadow's document (state, metadata and version), as it appears in `update/documents`.
    fn document(&self) -> Value {
        let given = |desired: &Value, reported: &Value| {
            let sections = [("desired", desired), ("reported", reported)];
            let given = sections.into_iter().filter(|(_, section)| **section != Value::empty_object());
            object(given.map(|(name, section)| (name.into(), section.clone())).collect())
        };
        object(
            [
                ("state".into(), given(&self.desired, &self.reported)),
                ("metadata".into(), given(&self.desired_times, &self.reported_times)),
                ("version".into(), short(self.version)),
            ]
            .into(),
        )
    }
}

/// The body for `update/documents`.
pub(crate) fn documents(previous: &Shadow, current: &Shadow, token: Option<&str>, now: WallTime) -> Value {
    stamped([("previous".into(), previous.document()), ("current".into(), current.document())].into(), token, now)
}

/// The body for `update/accepted`, for an update with these patches.
pub(crate) fn accepted(
    desired: Option<&Value>,
    reported: Option<&Value>,
    version: u64,
    token: Option<&str>,
    now: WallTime,
) -> Value {
    let sections = || [("desired", desired), ("reported", reported)].into_iter();
    let state = sections().filter_map(|(name, section)| Some((name.into(), section?.clone())));
    let metadata = sections().filter_map(|(name, section)| Some((name.into(), times_of(section?, seconds(now))?)));
    let members = [
        ("state".into(), object(state.collect())),
        ("metadata".into(), object(metadata.collect())),
        ("version".into(), short(version)),
    ];
    stamped(members.into(), token, now)
}

/// Builds the `update/accepted` body that reports changes made by other writers; `None` if no value changed.
pub(crate) fn changed(previous: &Shadow, current: &Shadow, now: WallTime) -> Option<Value> {
    let desired = patch(&previous.desired, &current.desired);
    let reported = patch(&previous.reported, &current.reported);
    (desired.is_some() || reported.is_some())
        .then(|| accepted(desired.as_ref(), reported.as_ref(), current.version, None, now))
}

/// The body for `delete/accepted`.
pub(crate) fn deleted(version: u64, token: Option<&str>, now: WallTime) -> Value {
    stamped([("version".into(), short(version))].into(), token, now)
}

/// Adds `timestamp` and `clientToken` to a body.
pub(crate) fn stamped(mut members: Members, token: Option<&str>, now: WallTime) -> Value {
    members.insert("timestamp".into(), seconds(now));
    members.extend(token.map(|token| ("clientToken".into(), text(token))));
    object(members)
}

/// Builds the metadata of these members: the time at which each leaf was set.
fn times<'a, S: PropertyMetadata + 'a>(members: impl Iterator<Item = (&'a str, &'a SectionTreeNode<S>)>) -> Value {
    let member = |(key, node): (&str, &SectionTreeNode<S>)| {
        let times = match node {
            SectionTreeNode::Object(object) => times(object.members()),
            SectionTreeNode::Leaf { value, stamp } => times_of(value, seconds(stamp.changed_at().unwrap_or_default()))?,
        };
        Some((key.into(), times))
    };
    object(members.filter_map(member).collect())
}

/// Builds the metadata of a value whose leaves were all set at one time. A `null` is a removal, and has no metadata.
fn times_of(value: &Value, at: Value) -> Option<Value> {
    Some(match value {
        Value::Null => return None,
        Value::Array(items) => Value::Array(items.iter().filter_map(|item| times_of(item, at.clone())).collect()),
        Value::Object(members) => {
            let times = members.iter().map(|(key, member)| Some((key.clone(), times_of(member, at.clone())?)));
            object(times.flatten().collect())
        }
        _ => object([("timestamp".into(), at)].into()),
    })
}

/// Returns the subset of the metadata `times` that covers the leaves present in `like`.
fn picked(times: &Value, like: &Value) -> Value {
    match (times, like) {
        (Value::Object(times), Value::Object(like)) => {
            let picked = like.iter().map(|(key, like)| Some((key.clone(), picked(times.get(key)?, like))));
            object(picked.flatten().collect())
        }
        _ => times.clone(),
    }
}

pub(crate) fn object(members: Members) -> Value {
    Value::Object(members)
}

pub(crate) fn text(text: &str) -> Value {
    Value::String(text.into())
}

/// Reduces a version to 32 bits, since some SDKs parse versions as 32-bit integers.
fn short(version: u64) -> Value {
    i64::from(short_version(version)).into()
}

pub(crate) fn seconds(at: WallTime) -> Value {
    at.get().div_euclid(1000).into()
}

#[cfg(test)]
mod tests {
    use twin_core::command::{CommandAnswer, TwinCommand};
    use twin_core::ids::{SiteId, TwinId};
    use twin_core::json::parse;
    use twin_core::numbers::Floor;
    use twin_core::twin::{StepContext, Twin};

    use super::super::request::change;
    use super::*;

    fn json(text: &str) -> Value {
        parse(text.as_bytes(), "test").unwrap()
    }

    fn shadow(twin: &mut Twin, at: i64, desired: &str, reported: &str) -> Shadow {
        let context = StepContext::new(WallTime::new(at), Floor::new(0));
        let (desired, reported) = (Some(change(None, &json(desired))), Some(change(None, &json(reported))));
        let command = TwinCommand::ChangeBoth {
            site: SiteId::default_site(),
            may_create: false,
            desired,
            reported,
            state_version: None,
        };
        match twin.step(command, context).answer {
            Ok(CommandAnswer::BothChanged { view, .. }) => ThingState::of(&view).unwrap().shadow(None),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn shadow_bodies_match_the_aws_documentation() {
        let mut twin = Twin::absent(TwinId::new("lamp-8").unwrap());
        let (empty, context) = (Value::empty_object, StepContext::new(WallTime::new(0), Floor::new(0)));
        let put = TwinCommand::put(None, empty(), empty());
        twin.step(put, context).answer.unwrap();
        assert!(!shadow(&mut twin, 0, "{}", "{}").exists());
        let first = shadow(&mut twin, 1_000, r#"{"color":"red","rgb":[1,2]}"#, r#"{"color":"blue","on":true}"#);
        assert!(first.exists());
        let now = WallTime::new(9_999);
        assert_eq!(
            first.whole(Some("t"), now),
            json(
                r#"{"state":{"desired":{"color":"red","rgb":[1,2]},"reported":{"color":"blue","on":true},"delta":{"color":"red","rgb":[1,2]}},
                "metadata":{"desired":{"color":{"timestamp":1},"rgb":[{"timestamp":1},{"timestamp":1}]},
                "reported":{"color":{"timestamp":1},"on":{"timestamp":1}}},"version":2,"timestamp":9,"clientToken":"t"}"#
            )
        );
        let second = shadow(&mut twin, 2_000, r#"{"rgb":null}"#, "{}");
        let delta = r#"{"version":3,"timestamp":9,"state":{"color":"red"},"metadata":{"color":{"timestamp":1}}}"#;
        assert_eq!(second.difference(None, now), Some(json(delta)));
        assert_eq!(
            changed(&first, &second, now),
            Some(json(r#"{"state":{"desired":{"rgb":null}},"metadata":{"desired":{}},"version":3,"timestamp":9}"#))
        );
        let third = shadow(&mut twin, 3_000, "null", "{}");
        assert_eq!(third.difference(None, now), None);
        assert_eq!(
            documents(&second, &third, None, now),
            json(
                r#"{"previous":{"state":{"desired":{"color":"red"},"reported":{"color":"blue","on":true}},
                "metadata":{"desired":{"color":{"timestamp":1}},"reported":{"color":{"timestamp":1},"on":{"timestamp":1}}},"version":3},
                "current":{"state":{"reported":{"color":"blue","on":true}},
                "metadata":{"reported":{"color":{"timestamp":1},"on":{"timestamp":1}}},"version":4},"timestamp":9}"#
            )
        );
    }
}
