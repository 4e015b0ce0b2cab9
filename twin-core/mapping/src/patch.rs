//! Merge patches of `reported`, as JSON.

use serde_json::{Map, Value};
use twin_core::numbers::WallTime;
use twin_core::path::Path;
use twin_core::provenance::ReportOrigin;

/// A JSON object.
pub type Object = Map<String, Value>;

/// A merge patch of `reported`.
#[derive(Clone, Debug, Default)]
pub struct ReportPatch {
    /// The patch.
    pub values: Object,
    /// The source of the values.
    pub origin: ReportOrigin,
    /// The properties that `values` removes because the device gives no valid value, each with the reason.
    pub unknown: Vec<(Path, String)>,
    /// The properties in `unknown` that are unknown only because they have not been reported within their timeout.
    pub expired: Vec<Path>,
    /// When the values were measured; `None` means that they were measured just now.
    pub measured_at: Option<WallTime>,
    /// [`Freshness`](crate::Freshness) has already classified the values as current or late, and `origin` holds the
    /// result.
    pub is_judged: bool,
}

impl ReportPatch {
    /// Creates a patch of values that a device has just sent.
    pub fn live(values: Object) -> Self {
        Self { values, ..Self::default() }
    }

    /// Are these the device's current values, which replace the twin's?
    pub fn is_current(&self) -> bool {
        matches!(self.origin, ReportOrigin::Device | ReportOrigin::Redated)
    }

    /// Makes the patch remove a property, without listing the property as unknown.
    pub(crate) fn remove(&mut self, path: &Path) {
        insert(&mut self.values, path, Value::Null);
    }

    /// Removes a property for which the device gives no valid value.
    pub fn set_unknown(&mut self, path: Path, reason: String) {
        if !path.is_root() {
            self.remove(&path);
            self.unknown.retain(|(other, _)| *other != path);
            self.unknown.push((path, reason));
        }
    }

    /// Removes a property whose value has expired, and lists it as unknown.
    pub fn set_expired(&mut self, path: Path, reason: String) {
        self.expired.push(path.clone());
        self.set_unknown(path, reason);
    }

    /// Merges a later patch of the same origin into this one.
    pub fn merge(&mut self, later: Self) {
        let stays =
            |path: &Path| lookup(&later.values, path).is_none() && later.unknown.iter().all(|(other, _)| other != path);
        self.unknown.retain(|(path, _)| stays(path));
        self.expired.retain(stays);
        self.unknown.extend(later.unknown);
        self.expired.extend(later.expired);
        compose(&mut self.values, later.values);
        self.origin = later.origin;
        self.measured_at = later.measured_at;
        self.is_judged = later.is_judged;
    }
}

/// Puts a value, or a null, into a merge patch.
pub fn insert(patch: &mut Object, path: &Path, value: Value) {
    let Some((last, parents)) = path.keys().split_last() else { return };
    let leaf = Object::from_iter([(last.to_string(), value)]);
    compose(patch, parents.iter().rfold(leaf, |inner, key| Object::from_iter([(key.to_string(), inner.into())])));
}

/// The leaves of an object, at any depth, with their paths. Every member except a non-empty object counts as a leaf.
pub(crate) fn leaves(object: Object) -> Vec<(Path, Value)> {
    let mut leaves = Vec::new();
    let mut open = vec![(Path::root(), object)];
    while let Some((parent, members)) = open.pop() {
        for (key, value) in members {
            match value {
                Value::Object(members) if !members.is_empty() => open.push((parent.child(&key), members)),
                value => leaves.push((parent.child(&key), value)),
            }
        }
    }
    leaves
}

/// Composes the merge patch `later` into the merge patch `earlier`. Unlike [`merge`], keeps null members.
fn compose(earlier: &mut Object, later: Object) {
    for (key, value) in later {
        match (earlier.get_mut(&key), value) {
            (Some(Value::Object(earlier)), Value::Object(later)) => compose(earlier, later),
            (_, value) => drop(earlier.insert(key, value)),
        }
    }
}

/// Applies an RFC 7396 merge patch. Returns whether it added a member.
pub fn merge(target: &mut Object, patch: Object) -> bool {
    let mut has_grown = false;
    for (key, value) in patch {
        match (target.get_mut(&key), value) {
            (_, Value::Null) => drop(target.remove(&key)),
            (Some(Value::Object(inner)), Value::Object(patch)) => has_grown |= merge(inner, patch),
            (old, Value::Object(patch)) => {
                has_grown |= old.is_none() || !patch.is_empty();
                let mut inner = Object::new();
                merge(&mut inner, patch);
                target.insert(key, inner.into());
            }
            (Some(old), value) => *old = value,
            (None, value) => has_grown |= target.insert(key, value).is_none(),
        }
    }
    has_grown
}

/// Returns whether applying `patch` would leave `cache` unchanged.
pub fn is_unchanged(patch: &Object, cache: &Object) -> bool {
    patch.iter().all(|(key, value)| match (value, cache.get(key)) {
        (Value::Object(patch), Some(Value::Object(cache))) => is_unchanged(patch, cache),
        (value, Some(cached)) => is_same(value, cached),
        (value, None) => value.is_null(),
    })
}

/// Compares values as twins do: `4` equals `4.0`.
pub fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => one.as_f64() == other.as_f64(),
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().all(|(key, value)| other.get(key).is_some_and(|other| is_same(value, other)))
        }
        _ => one == other,
    }
}

/// The value at a path, unless it is missing or null.
pub fn lookup<'a>(object: &'a Object, path: &Path) -> Option<&'a Value> {
    let (first, below) = path.keys().split_first()?;
    below.iter().try_fold(object.get(&**first)?, |value, key| value.get(&**key)).filter(|value| !value.is_null())
}
