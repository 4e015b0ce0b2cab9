//! Decodes a stored section, or a path in it, to a plain value without metadata.

use super::ViewError;
use super::stored::{EnteredNode, StoredSection, key, skip, text};
use crate::limits::NESTING_MAX;
use crate::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};
use crate::path::Path;
use crate::value::{Members, Value};

impl<'a> StoredSection<'a> {
    pub(super) fn to_value(self) -> Result<Value, ViewError> {
        self.node_value(&mut self.root.clone(), NESTING_MAX)
    }

    /// The value at a path. Paths do not go into arrays.
    pub(super) fn value(&self, at: &Path) -> Result<Option<Value>, ViewError> {
        let Some(mut reader) = self.node(at.keys())? else { return Ok(None) };
        self.node_value(&mut reader, NESTING_MAX).map(Some)
    }

    fn node_value(&self, reader: &mut MsgpackReader<'a>, levels: usize) -> Result<Value, ViewError> {
        match self.enter(reader)? {
            EnteredNode::Leaf { behind, .. } => {
                let value = value(reader, levels)?;
                skip(reader, behind)?;
                Ok(value)
            }
            EnteredNode::Object { members, .. } => {
                let levels = levels.checked_sub(1).ok_or(ViewError::Nesting)?;
                object(reader, members, |reader| self.node_value(reader, levels))
            }
        }
    }
}

/// Decodes the next MessagePack value, nested at most `levels` deep.
pub(super) fn value(reader: &mut MsgpackReader<'_>, levels: usize) -> Result<Value, ViewError> {
    let below = || levels.checked_sub(1).ok_or(ViewError::Nesting);
    Ok(match reader.next_item()? {
        MsgpackToken::Null => Value::Null,
        MsgpackToken::Bool(value) => value.into(),
        MsgpackToken::Integer(value) => value.into(),
        MsgpackToken::Float(value) if value.is_finite() => value.into(),
        MsgpackToken::Float(_) => return Err(ViewError::NotFinite),
        MsgpackToken::Text(bytes) => text(bytes)?.into(),
        MsgpackToken::Binary(_) => return Err(MalformedMsgpack::Expected("a JSON value").into()),
        MsgpackToken::Array(elements) => {
            let levels = below()?;
            // Do not preallocate: the declared length is untrusted.
            let mut items = Vec::new();
            for _ in 0..elements {
                items.push(value(reader, levels)?);
            }
            Value::Array(items)
        }
        MsgpackToken::Map(members) => {
            let levels = below()?;
            object(reader, members, |reader| value(reader, levels))?
        }
    })
}

fn object<'a>(
    reader: &mut MsgpackReader<'a>,
    members: usize,
    mut member: impl FnMut(&mut MsgpackReader<'a>) -> Result<Value, ViewError>,
) -> Result<Value, ViewError> {
    let mut object = Members::new();
    for _ in 0..members {
        let key = key(reader)?.into();
        object.insert(key, member(reader)?);
    }
    Ok(Value::Object(object))
}
