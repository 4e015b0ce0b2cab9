//! Streams a view as JSON, without building values.
//!
//! **Invariant:** the output is byte for byte what serde_json writes for the document's values. ETags are hashes of
//! this text, so they must not depend on which of the two serializers produced it.

use super::converge::{self, PropertyConvergence};
use super::stored::{EnteredNode, LastChange, StoredSection, StoredSectionKind, key, skip, text};
use super::{OpenView, TwinView, ViewError};
use crate::convergence::Convergence;
use crate::limits::NESTING_MAX;
use crate::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};
use crate::numbers::WallTime;
use crate::section::METADATA_KEY;
use crate::time_text::rfc3339_bytes;

const LAST_UPDATED: &str = "$lastUpdated";

impl TwinView {
    /// See [`OpenView::write_tags_json`].
    pub fn write_tags_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        self.open()?.write_tags_json(out)
    }

    /// See [`OpenView::write_desired_json`].
    pub fn write_desired_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        self.open()?.write_desired_json(out)
    }

    /// See [`OpenView::write_reported_json`].
    pub fn write_reported_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        self.open()?.write_reported_json(out)
    }

    /// See [`OpenView::write_plain_desired_json`].
    pub fn write_plain_desired_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        self.open()?.write_plain_desired_json(out)
    }

    /// See [`OpenView::write_plain_reported_json`].
    pub fn write_plain_reported_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        self.open()?.write_plain_reported_json(out)
    }

    /// See [`OpenView::write_convergence_json`].
    pub fn write_convergence_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        self.open()?.write_convergence_json(out)
    }
}

impl OpenView<'_> {
    /// Appends `tags` as JSON. Fails for a gateway's view, which has no tags.
    pub fn write_tags_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        let (_, tags) = self.0.office()?.ok_or(MalformedMsgpack::Expected("an encoded twin with tags"))?;
        SectionJsonWriter::new(&tags, out).node(&mut tags.root.clone(), NESTING_MAX)
    }

    /// Appends `desired` with `$version` and `$metadata`.
    pub fn write_desired_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        SectionJsonWriter::new(&self.0.desired, out).section()
    }

    /// Appends `reported` with `$version` and `$metadata`.
    pub fn write_reported_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        SectionJsonWriter::new(&self.0.reported, out).section()
    }

    /// Appends `desired` without metadata, in the form that a write accepts.
    pub fn write_plain_desired_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        let desired = &self.0.desired;
        SectionJsonWriter::new(desired, out).node(&mut desired.root.clone(), NESTING_MAX)
    }

    /// Appends `reported` without metadata.
    pub fn write_plain_reported_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        let reported = &self.0.reported;
        SectionJsonWriter::new(reported, out).node(&mut reported.root.clone(), NESTING_MAX)
    }

    /// Appends [`TwinView::convergence`].
    pub fn write_convergence_json(&self, out: &mut Vec<u8>) -> Result<(), ViewError> {
        out.push(b'{');
        for (at, PropertyConvergence { pointer, version, state, .. }) in
            converge::properties(&self.0)?.into_iter().enumerate()
        {
            comma(out, at);
            string(out, &pointer);
            out.extend_from_slice(b":{");
            if let Convergence::Rejected { reason } = &state {
                out.extend_from_slice(b"\"reason\":");
                string(out, reason);
                out.push(b',');
            }
            out.extend_from_slice(b"\"state\":\"");
            out.extend_from_slice(state.name().as_bytes());
            out.extend_from_slice(b"\",\"version\":");
            number(out, version.get());
            out.push(b'}');
        }
        out.push(b'}');
        Ok(())
    }
}

struct SectionJsonWriter<'a, 'o> {
    section: StoredSection<'a>,
    out: &'o mut Vec<u8>,
    /// The last timestamp written, with its text. Cached, since most nodes of a section have the same timestamp.
    time: Option<(WallTime, [u8; 24])>,
}

impl<'a, 'o> SectionJsonWriter<'a, 'o> {
    fn new(section: &StoredSection<'a>, out: &'o mut Vec<u8>) -> Self {
        Self { section: *section, out, time: None }
    }

    /// Writes the root object, with `$metadata` and `$version` inserted among its members in key order.
    fn section(&mut self) -> Result<(), ViewError> {
        let (mut reader, _, members) = self.section.enter_root()?;
        let mut own = 0;
        self.out.push(b'{');
        for at in 0..members {
            let key = key(&mut reader)?;
            if own == 0 && key > METADATA_KEY {
                self.own_members(at)?;
                own = 2;
            }
            comma(self.out, at + own);
            string(self.out, key);
            self.out.push(b':');
            self.node(&mut reader, NESTING_MAX)?;
        }
        if own == 0 {
            self.own_members(members)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    fn own_members(&mut self, at: usize) -> Result<(), ViewError> {
        comma(self.out, at);
        self.out.extend_from_slice(b"\"$metadata\":");
        self.metadata(&mut self.section.root.clone(), NESTING_MAX)?;
        self.out.extend_from_slice(b",\"$version\":");
        number(self.out, self.section.version.get());
        Ok(())
    }

    /// Writes the plain value of the next node.
    fn node(&mut self, reader: &mut MsgpackReader<'a>, levels: usize) -> Result<(), ViewError> {
        match self.section.enter(reader)? {
            EnteredNode::Leaf { behind, .. } => {
                value(self.out, reader, levels)?;
                skip(reader, behind)
            }
            EnteredNode::Object { members, .. } => {
                let levels = levels.checked_sub(1).ok_or(ViewError::Nesting)?;
                self.out.push(b'{');
                for at in 0..members {
                    comma(self.out, at);
                    string(self.out, key(reader)?);
                    self.out.push(b':');
                    self.node(reader, levels)?;
                }
                self.out.push(b'}');
                Ok(())
            }
        }
    }

    /// Writes the metadata (time and version of the last change) of the next node and its descendants.
    fn metadata(&mut self, reader: &mut MsgpackReader<'a>, levels: usize) -> Result<(), ViewError> {
        self.out.push(b'{');
        match self.section.enter(reader)? {
            EnteredNode::Leaf { changed, behind } => {
                self.stamp(changed, 0);
                skip(reader, 1 + behind)?;
            }
            EnteredNode::Object { changed, members } => {
                let levels = levels.checked_sub(1).ok_or(ViewError::Nesting)?;
                let mut own = None;
                for at in 0..members {
                    let key = key(reader)?;
                    if own.is_none() && key > LAST_UPDATED {
                        own = Some(self.stamp(changed, at));
                    }
                    comma(self.out, at + own.unwrap_or(0));
                    string(self.out, key);
                    self.out.push(b':');
                    self.metadata(reader, levels)?;
                }
                if own.is_none() {
                    self.stamp(changed, members);
                }
            }
        }

        self.out.push(b'}');
        Ok(())
    }

    /// Writes a stamp's members into a JSON object. `behind` is the number of members that the object already has.
    /// Returns the number of members written.
    fn stamp(&mut self, changed: LastChange, behind: usize) -> usize {
        let mut members = 0;
        if let Some(at) = changed.at {
            let text = match self.time {
                Some((last, text)) if last == at => text,
                _ => self.time.insert((at, rfc3339_bytes(at))).1,
            };
            comma(self.out, behind);
            self.out.extend_from_slice(b"\"$lastUpdated\":\"");
            self.out.extend_from_slice(&text);
            self.out.push(b'"');
            members += 1;
        }
        if let Some(version) = changed.version {
            comma(self.out, behind + members);
            self.out.extend_from_slice(b"\"$lastUpdatedVersion\":");
            number(self.out, version.get());
            members += 1;
        }
        debug_assert!(members > 0 || self.section.kind == StoredSectionKind::Tags, "only tags remember nothing");
        members
    }
}

/// Writes the next MessagePack value as JSON.
fn value(out: &mut Vec<u8>, reader: &mut MsgpackReader<'_>, levels: usize) -> Result<(), ViewError> {
    let below = || levels.checked_sub(1).ok_or(ViewError::Nesting);
    match reader.next_item()? {
        MsgpackToken::Null => out.extend_from_slice(b"null"),
        MsgpackToken::Bool(true) => out.extend_from_slice(b"true"),
        MsgpackToken::Bool(false) => out.extend_from_slice(b"false"),
        MsgpackToken::Integer(value) => json(out, &value),
        MsgpackToken::Float(value) if value.is_finite() => json(out, &value),
        MsgpackToken::Float(_) => return Err(ViewError::NotFinite),
        MsgpackToken::Text(bytes) => string(out, text(bytes)?),
        MsgpackToken::Binary(_) => return Err(MalformedMsgpack::Expected("a JSON value").into()),
        MsgpackToken::Array(elements) => {
            let levels = below()?;
            out.push(b'[');
            for at in 0..elements {
                comma(out, at);
                value(out, reader, levels)?;
            }
            out.push(b']');
        }
        MsgpackToken::Map(members) => {
            let levels = below()?;
            out.push(b'{');
            for at in 0..members {
                comma(out, at);
                string(out, key(reader)?);
                out.push(b':');
                value(out, reader, levels)?;
            }
            out.push(b'}');
        }
    }
    Ok(())
}

fn comma(out: &mut Vec<u8>, behind: usize) {
    if behind > 0 {
        out.push(b',');
    }
}

/// Writes an unsigned number, clamped to `i64::MAX` as in twin documents.
fn number(out: &mut Vec<u8>, raw: u64) {
    json(out, &i64::try_from(raw).unwrap_or(i64::MAX));
}

#[allow(clippy::needless_bitwise_bool, reason = "what never stops is done for many bytes at once")]
fn string(out: &mut Vec<u8>, text: &str) {
    let escapes = text.bytes().fold(false, |found, byte| found | (byte < 0x20) | (byte == b'"') | (byte == b'\\'));
    if escapes {
        return json(out, text);
    }
    // Fast path: nearly all strings need no escapes.
    out.reserve(text.len() + 2);
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

fn json<T: serde::Serialize + ?Sized>(out: &mut Vec<u8>, scalar: &T) {
    if let Err(error) = serde_json::to_writer(out, scalar) {
        unreachable!("a finite scalar always has a JSON form: {error}");
    }
}
