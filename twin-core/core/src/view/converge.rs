//! Computes convergence directly on the encoded `desired` and `reported`. Both are sorted by key, so a single pass over
//! both in lockstep suffices. The result equals that of [`ConvergenceInputs`](crate::convergence::ConvergenceInputs) on
//! the decoded sections.

use std::collections::BTreeSet;

use super::plain::value;
use super::stored::{EnteredNode, StoredSection, key, skip};
use super::{ViewError, ViewParts};
use crate::convergence::{Convergence, DesiredRejection, derive};
use crate::limits::NESTING_MAX;
use crate::msgpack::{MalformedMsgpack, MsgpackReader};
use crate::numbers::{Version, WallTime};
use crate::path::Path;
use crate::value::{Members, Value};

/// A property of `desired` with its convergence state.
#[derive(Debug)]
pub(super) struct PropertyConvergence {
    /// The property's path, as a JSON pointer.
    pub(super) pointer: Box<str>,
    pub(super) version: Version,
    /// Time at which the property was set.
    pub(super) set_at: WallTime,
    pub(super) state: Convergence,
}

/// A summary of the desired properties that the device has not applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnappliedDesired {
    /// The time at which the oldest outstanding property was set, or `None` if the device has applied or rejected every
    /// property.
    pub since: Option<WallTime>,
    /// The device rejected a property.
    pub is_rejected: bool,
}

impl UnappliedDesired {
    pub(super) fn of(properties: &[PropertyConvergence]) -> Self {
        let waits = |one: &&PropertyConvergence| matches!(one.state, Convergence::Pending | Convergence::Delivered);
        Self {
            since: properties.iter().filter(waits).map(|one| one.set_at).min(),
            is_rejected: properties.iter().any(|one| matches!(one.state, Convergence::Rejected { .. })),
        }
    }
}

/// A cursor over the remaining members of an object.
#[derive(Clone, Copy)]
struct MemberCursor<'a> {
    reader: MsgpackReader<'a>,
    left: usize,
}

struct ConvergenceWalk<'a, 'p> {
    parts: &'p ViewParts<'a>,
    rejections: Vec<DesiredRejection>,
    held: BTreeSet<Path>,
    keys: Vec<&'a str>,
    found: Vec<PropertyConvergence>,
}

/// The convergence of every property of `desired`, sorted by pointer.
pub(super) fn properties(parts: &ViewParts<'_>) -> Result<Vec<PropertyConvergence>, ViewError> {
    let (desired, _, members) = parts.desired.enter_root()?;
    if members == 0 {
        return Ok(Vec::new());
    }
    let (reported, _, left) = parts.reported.enter_root()?;
    let rejections = parts.rejections()?;
    let mut walk = ConvergenceWalk { parts, rejections, held: parts.held()?, keys: Vec::new(), found: Vec::new() };
    walk.members(
        &mut MemberCursor { reader: desired, left: members },
        Some(MemberCursor { reader: reported, left }),
        NESTING_MAX,
    )?;
    let mut found = walk.found;
    // Key order differs from pointer order if a key has a character that sorts before '/' or is escaped.
    found.sort_unstable_by(|a, b| a.pointer.cmp(&b.pointer));
    Ok(found)
}

/// The convergence state of one property; `None` if the path is neither a leaf nor an empty nested object of `desired`.
pub(super) fn state_at(parts: &PackedConvergenceInputs<'_>, at: &Path) -> Result<Option<Convergence>, ViewError> {
    let Some(mut desired) = parts.desired.node(at.keys())? else { return Ok(None) };
    let shown = parts.reported.node(at.keys())?;
    let (changed, same) = match parts.desired.enter(&mut desired)? {
        EnteredNode::Leaf { changed, .. } => (changed, is_reported(&parts.reported, shown, desired.raw()?)?),
        EnteredNode::Object { changed, members: 0 } if !at.is_root() => {
            (changed, object(&parts.reported, shown)?.is_some())
        }
        EnteredNode::Object { .. } => return Ok(None),
    };
    let version = changed.version.ok_or(MalformedMsgpack::Expected("a version"))?;
    let rejections: Vec<DesiredRejection> = if same { Vec::new() } else { super::record(parts.rejections)? };
    Ok(Some(derive(&rejections, Some(at), version, same, parts.acked, parts.delivered)))
}

/// The inputs from which a property's state is derived.
pub(super) struct PackedConvergenceInputs<'a> {
    pub(super) desired: StoredSection<'a>,
    pub(super) reported: StoredSection<'a>,
    pub(super) delivered: Version,
    pub(super) acked: Version,
    /// The rejections, as they are stored.
    pub(super) rejections: &'a [u8],
}

/// Renders the properties like [`ConvergenceInputs::to_json`](crate::convergence::ConvergenceInputs::to_json).
pub(super) fn to_value(properties: Vec<PropertyConvergence>) -> Value {
    let entry = |PropertyConvergence { pointer, version, state, .. }: PropertyConvergence| {
        let mut entry = Members::new();
        entry.insert("state".into(), state.name().into());
        entry.insert("version".into(), i64::try_from(version.get()).unwrap_or(i64::MAX).into());
        if let Convergence::Rejected { reason } = state {
            entry.insert("reason".into(), Value::String(reason.into()));
        }
        (pointer, Value::Object(entry))
    };
    Value::Object(properties.into_iter().map(entry).collect())
}

impl<'a> ConvergenceWalk<'a, '_> {
    fn members(
        &mut self,
        desired: &mut MemberCursor<'a>,
        mut reported: Option<MemberCursor<'a>>,
        levels: usize,
    ) -> Result<(), ViewError> {
        let levels = levels.checked_sub(1).ok_or(ViewError::Nesting)?;
        for _ in 0..desired.left {
            let wanted = key(&mut desired.reader)?;
            let shown = match &mut reported {
                Some(side) => side.find(wanted)?,
                None => None,
            };
            self.keys.push(wanted);
            self.node(&mut desired.reader, shown, levels)?;
            self.keys.pop();
        }
        Ok(())
    }

    /// Visits the next node of `desired`. `shown` is the node of `reported` at the same path, if any.
    fn node(
        &mut self,
        desired: &mut MsgpackReader<'a>,
        shown: Option<MsgpackReader<'a>>,
        levels: usize,
    ) -> Result<(), ViewError> {
        let ViewParts { desired: section, reported, .. } = self.parts;
        let (changed, same) = match section.enter(desired)? {
            EnteredNode::Leaf { changed, behind } => {
                let wanted = desired.raw()?;
                skip(desired, behind)?;
                (changed, is_reported(reported, shown, wanted)?)
            }
            EnteredNode::Object { changed, members: 0 } => (changed, object(reported, shown)?.is_some()),
            EnteredNode::Object { members, .. } => {
                let mut side = MemberCursor { reader: *desired, left: members };
                let shown = object(reported, shown)?;
                self.members(&mut side, shown, levels)?;
                *desired = side.reader;
                return Ok(());
            }
        };

        let version = changed.version.ok_or(MalformedMsgpack::Expected("a version"))?;
        let set_at = changed.at.ok_or(MalformedMsgpack::Expected("a time"))?;
        let rejections = &self.rejections;
        let needs_path = !rejections.is_empty() || !self.held.is_empty();
        let path = needs_path.then(|| Path::from_keys(self.keys.iter().copied()));
        let state = if path.as_ref().is_some_and(|path| self.held.contains(path)) {
            Convergence::Pending
        } else {
            derive(rejections, path.as_ref(), version, same, self.parts.acked(), self.parts.delivered())
        };
        self.found.push(PropertyConvergence { pointer: pointer(&self.keys), version, set_at, state });
        Ok(())
    }
}

impl ViewParts<'_> {
    fn acked(&self) -> Version {
        Version::new(self.acked)
    }

    fn delivered(&self) -> Version {
        Version::new(self.delivered)
    }
}

impl<'a> MemberCursor<'a> {
    /// Advances to the member with this key, and returns a reader at its node if it exists. Keys must be requested in
    /// ascending order.
    fn find(&mut self, wanted: &str) -> Result<Option<MsgpackReader<'a>>, ViewError> {
        while self.left > 0 {
            let mut ahead = self.reader;
            let found = ahead.text()?;
            if found > wanted.as_bytes() {
                return Ok(None);
            }
            let node = ahead;
            ahead.raw()?;
            self.reader = ahead;
            self.left -= 1;
            if found == wanted.as_bytes() {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }
}

/// Is the reported node `shown` a leaf that equals the encoded value `wanted`?
fn is_reported<'a>(
    reported: &StoredSection<'a>,
    shown: Option<MsgpackReader<'a>>,
    wanted: &[u8],
) -> Result<bool, ViewError> {
    let Some(mut shown) = shown else { return Ok(false) };
    let EnteredNode::Leaf { .. } = reported.enter(&mut shown)? else { return Ok(false) };
    let shown = shown.raw()?;
    if shown == wanted {
        return Ok(true);
    }
    // Different encodings may still be equal by value, such as 3 and 3.0.
    Ok(value(&mut MsgpackReader::new(shown), NESTING_MAX)? == value(&mut MsgpackReader::new(wanted), NESTING_MAX)?)
}

/// A cursor over the members of the reported node `shown`, if it is an object.
fn object<'a>(
    reported: &StoredSection<'a>,
    shown: Option<MsgpackReader<'a>>,
) -> Result<Option<MemberCursor<'a>>, ViewError> {
    let Some(mut reader) = shown else { return Ok(None) };
    Ok(match reported.enter(&mut reader)? {
        EnteredNode::Object { members, .. } => Some(MemberCursor { reader, left: members }),
        EnteredNode::Leaf { .. } => None,
    })
}

fn pointer(keys: &[&str]) -> Box<str> {
    let mut pointer = String::with_capacity(keys.iter().map(|key| key.len() + 1).sum());
    for key in keys {
        pointer.push('/');
        for character in key.chars() {
            match character {
                '~' => pointer.push_str("~0"),
                '/' => pointer.push_str("~1"),
                other => pointer.push(other),
            }
        }
    }
    pointer.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::TwinCommand;
    use crate::ids::{SiteId, TwinId};
    use crate::json::parse;
    use crate::numbers::Floor;
    use crate::twin::{StepContext, Twin};
    use crate::view::ViewAudience;

    #[test]
    fn unapplied_since_is_the_time_of_the_oldest_pending_property() {
        let mut twin = Twin::absent(TwinId::new("label").unwrap());
        let mut put = |desired: &str, at| {
            let json = |text: &str| parse(text.as_bytes(), "test").unwrap();
            let site = Some(SiteId::new("s").unwrap());
            let put = TwinCommand::put(site, json("{}"), json(desired));
            let context = StepContext::new(WallTime::new(at), Floor::default());
            twin.step(put, context).answer.unwrap();
            twin.view(&ViewAudience::BackOffice).unwrap().unapplied().unwrap()
        };
        assert_eq!(put("{}", 1000), UnappliedDesired::default());
        assert_eq!(put(r#"{"price": 1}"#, 2000).since, Some(WallTime::new(2000)));
        assert_eq!(put(r#"{"price": 1, "unit": {"per": "kg"}}"#, 3000).since, Some(WallTime::new(2000)));
        assert_eq!(put(r#"{"unit": {"per": "kg"}}"#, 4000).since, Some(WallTime::new(3000)));
    }
}
