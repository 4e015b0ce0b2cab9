//! Reads a section in place, in its stored form: `[version, updated, root]`, see `section/encode.rs`.

use std::cmp::Ordering;

use super::ViewError;
use crate::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};
use crate::numbers::{Version, WallTime};
use crate::section::{MetadataBase, STAMP_KEY};

/// The kind of section, which determines the layout of its stamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoredSectionKind {
    Tags,
    Desired,
    Reported,
}

/// A section that is read in place, in its stored form.
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredSection<'a> {
    pub(super) kind: StoredSectionKind,
    pub(super) version: Version,
    pub(super) updated: WallTime,
    /// A reader at the root object.
    pub(super) root: MsgpackReader<'a>,
    /// The bytes of the whole section.
    pub(super) whole: &'a [u8],
}

/// The time and version of a node's last change, each only if its section stores it.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastChange {
    pub(super) at: Option<WallTime>,
    pub(super) version: Option<Version>,
}

/// A node whose header and stamp have been read. The reader is positioned at its contents.
#[derive(Clone, Copy, Debug)]
pub(super) enum EnteredNode {
    /// A leaf. Its value comes next. `behind` is the number of extra fields that a newer release has appended after the
    /// value.
    Leaf { changed: LastChange, behind: usize },
    /// An object. Its members come next, as pairs of key and node; `members` is their count.
    Object { changed: LastChange, members: usize },
}

impl<'a> StoredSection<'a> {
    pub(super) fn read(whole: &'a [u8], kind: StoredSectionKind) -> Result<Self, MalformedMsgpack> {
        let mut reader = MsgpackReader::new(whole);
        if reader.array()? < 3 {
            return Err(MalformedMsgpack::Expected("a section [version, updated, root]"));
        }
        let version = Version::new(reader.unsigned()?);
        Ok(Self { kind, version, updated: WallTime::new(reader.integer()?), root: reader, whole })
    }

    fn base(&self) -> MetadataBase {
        MetadataBase { version: self.version, updated: self.updated }
    }

    /// Reads the header and stamp of the next node.
    pub(super) fn enter(&self, reader: &mut MsgpackReader<'a>) -> Result<EnteredNode, ViewError> {
        match reader.next_item()? {
            MsgpackToken::Array(fields @ 2..) => {
                Ok(EnteredNode::Leaf { changed: self.stamp(reader, 2)?, behind: fields - 2 })
            }
            MsgpackToken::Map(pairs @ 1..) => {
                // The stamp is always an object's first entry.
                if reader.text()? != STAMP_KEY.as_bytes() {
                    return Err(MalformedMsgpack::Expected("an object's version metadata").into());
                }
                Ok(EnteredNode::Object { changed: self.stamp(reader, 3)?, members: pairs - 1 })
            }
            _ => Err(MalformedMsgpack::Expected("a stored node").into()),
        }
    }

    /// Enters the root object. Returns a reader at its first member, its stamp, and the number of members.
    pub(super) fn enter_root(&self) -> Result<(MsgpackReader<'a>, LastChange, usize), ViewError> {
        let mut reader = self.root;
        match self.enter(&mut reader)? {
            EnteredNode::Object { changed, members } => Ok((reader, changed, members)),
            EnteredNode::Leaf { .. } => Err(MalformedMsgpack::Expected("an object at a section's root").into()),
        }
    }

    /// Returns a reader at the node with this path; `None` if there is none. Paths do not go into arrays.
    pub(super) fn node(&self, at: &[Box<str>]) -> Result<Option<MsgpackReader<'a>>, ViewError> {
        let mut reader = self.root;
        for wanted in at {
            let EnteredNode::Object { members, .. } = self.enter(&mut reader)? else { return Ok(None) };
            if !find(&mut reader, members, wanted)? {
                return Ok(None);
            }
        }
        Ok(Some(reader))
    }

    /// Reads a stamp. In `desired`, the stamp is an array, and `parts` is its length: 2 for a leaf, 3 for an object.
    fn stamp(&self, reader: &mut MsgpackReader<'a>, parts: usize) -> Result<LastChange, ViewError> {
        Ok(match self.kind {
            StoredSectionKind::Tags => {
                reader.raw()?;
                LastChange { at: None, version: None }
            }
            StoredSectionKind::Reported => LastChange { at: Some(self.base().time(reader.integer()?)), version: None },
            StoredSectionKind::Desired => {
                if reader.array()? != parts {
                    return Err(MalformedMsgpack::Expected("the update metadata of a desired property").into());
                }
                let version = self.base().version(reader.integer()?);
                let at = self.base().time(reader.integer()?);
                if parts == 3 {
                    reader.raw()?;
                }
                LastChange { at: Some(at), version: Some(version) }
            }
        })
    }
}

/// Advances through the members, which are sorted by key, to the node of `wanted`. Returns whether it exists.
fn find(reader: &mut MsgpackReader<'_>, members: usize, wanted: &str) -> Result<bool, ViewError> {
    for _ in 0..members {
        match compare_keys(reader.text()?, wanted) {
            Ordering::Less => {
                reader.raw()?;
            }
            found => return Ok(found == Ordering::Equal),
        }
    }
    Ok(false)
}

#[inline]
pub(super) fn compare_keys(key: &[u8], wanted: &str) -> Ordering {
    let wanted = wanted.as_bytes();
    // Most keys differ in their first byte, so comparing it first saves a call to `memcmp`.
    key.first().cmp(&wanted.first()).then_with(|| key.cmp(wanted))
}

/// Reads the next key.
pub(super) fn key<'a>(reader: &mut MsgpackReader<'a>) -> Result<&'a str, ViewError> {
    text(reader.text()?)
}

pub(super) fn text(bytes: &[u8]) -> Result<&str, ViewError> {
    std::str::from_utf8(bytes).map_err(|_| ViewError::Utf8)
}

/// Skips this many values.
pub(super) fn skip(reader: &mut MsgpackReader<'_>, values: usize) -> Result<(), ViewError> {
    for _ in 0..values {
        reader.raw()?;
    }
    Ok(())
}
