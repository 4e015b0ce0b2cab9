//! Reads single fields of a twin directly from its rows, so that a query over a million twins builds no documents.
//!
//! **Invariant:** a field has the same value as in [`Twin::document`](crate::twin::Twin::document) of the same twin;
//! the property tests compare the two.

use std::collections::BTreeSet;

use super::converge::{PackedConvergenceInputs, state_at};
use super::stored::{EnteredNode, LastChange, StoredSection, StoredSectionKind, skip, text};
use super::{SectionWalk, TwinView, ViewError};
use crate::availability::StoredAvailability;
use crate::convergence::{Convergence, derive};
use crate::delta::Desired;
use crate::fleet_change::{FleetChangedProperty, PropertyAfterChange};
use crate::msgpack::{MsgpackReader, MsgpackToken};
use crate::numbers::{Incarnation, Version, WallTime};
use crate::path::Path;
use crate::rows::{FORMAT, RowKind, decode};
use crate::section::{PackedReported, SectionKind};
use crate::value::{Number, Value};

/// A twin's stored rows. An accessor fails if a row that it needs is `None`.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoredTwin<'a> {
    /// [`RowKind::Head`], which holds the site, the tags and the delivery progress of `desired`.
    pub head: Option<&'a [u8]>,
    /// [`RowKind::Hot`], which holds `reported` and the gateway.
    pub hot: Option<&'a [u8]>,
    /// [`RowKind::Desired`].
    pub desired: Option<&'a [u8]>,
}

/// A field's value, in the form used for comparisons.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Scalar<'a> {
    /// `true`, `false`
    Bool(bool),
    /// A number written without fraction.
    Integer(i64),
    /// Any other number.
    Float(f64),
    /// A string.
    Text(&'a str),
    /// A timestamp, which documents show as text.
    Time(WallTime),
    /// An object, an array or a null.
    Other,
}

impl<'a> From<&'a Value> for Scalar<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(Number::Integer(value)) => Self::Integer(*value),
            Value::Number(Number::Float(value)) => Self::Float(*value),
            Value::String(text) => Self::Text(text),
            Value::Null | Value::Array(_) | Value::Object(_) => Self::Other,
        }
    }
}

impl Scalar<'_> {
    /// The scalar as a value; `None` for [`Self::Other`].
    pub fn to_value(self) -> Option<Value> {
        Some(match self {
            Self::Bool(value) => value.into(),
            Self::Integer(value) => value.into(),
            Self::Float(value) => value.into(),
            Self::Text(text) => text.into(),
            Self::Time(at) => Value::String(crate::time_text::rfc3339(at).into()),
            Self::Other => return None,
        })
    }
}

/// The decoded fields of the head row that precede the tags.
struct HeadRowPrefix<'a> {
    site: &'a str,
    incarnation: Incarnation,
    /// A reader at the tags.
    rest: MsgpackReader<'a>,
    /// The total number of fields in the row.
    fields: usize,
}

impl<'a> StoredTwin<'a> {
    /// Site of the twin.
    pub fn site(&self) -> Result<&'a str, ViewError> {
        Ok(self.head()?.site)
    }

    /// The twin's incarnation.
    pub fn incarnation(&self) -> Result<Incarnation, ViewError> {
        Ok(self.head()?.incarnation)
    }

    /// The site and name of the gateway that serves the device; `None` if none does.
    pub fn gateway(&self) -> Result<Option<(&'a str, &'a str)>, ViewError> {
        self.marked_gateway(true)
    }

    /// The site and name of the gateway that last attached the device, even if the device has since detached.
    pub fn last_gateway(&self) -> Result<Option<(&'a str, &'a str)>, ViewError> {
        self.marked_gateway(false)
    }

    fn marked_gateway(&self, only_attached: bool) -> Result<Option<(&'a str, &'a str)>, ViewError> {
        let (mut reader, _) = row(self.hot, RowKind::Hot, 4)?;
        reader.raw()?;
        if (!reader.bool()? && only_attached) || reader.next_item()? == MsgpackToken::Null {
            return Ok(None);
        }
        reader.array()?;
        Ok(Some((text(reader.text()?)?, text(reader.text()?)?)))
    }

    /// The time of the device's last activity according to the stored rows, or `None` if there has been none.
    pub fn heard_at(&self) -> Result<Option<WallTime>, ViewError> {
        let reported = self.section(SectionKind::Reported)?;
        let reported_at = (reported.version.get() > self.incarnation()?.get()).then_some(reported.updated);
        let (mut hot, _) = row(self.hot, RowKind::Hot, 4)?;
        skip(&mut hot, 2)?;
        let mut marked_at = None;
        if let MsgpackToken::Array(11..) = hot.next_item()? {
            skip(&mut hot, 10)?;
            marked_at = super::record::<Option<WallTime>>(hot.raw()?)?;
        }
        let noted_at = self.head_from(11)?.map(|mut reader| reader.integer()).transpose()?.map(WallTime::new);
        Ok(marked_at.or(reported_at).max(noted_at).filter(|at| *at > WallTime::default()))
    }

    /// The availability that the gateway has declared.
    pub fn availability(&self) -> Result<Option<StoredAvailability>, ViewError> {
        super::record(self.raw_availability()?)
    }

    fn raw_availability(&self) -> Result<&'a [u8], ViewError> {
        Ok(self.head_from(15)?.map(|mut reader| reader.raw()).transpose()?.unwrap_or(&[0xc0]))
    }

    /// The device's model id, and the back office's reason for enabling or disabling the device. Each is empty if not
    /// set.
    pub fn notes(&self) -> Result<(&'a str, &'a str), ViewError> {
        let Some(mut reader) = self.head_from(12)? else { return Ok(("", "")) };
        Ok((text(reader.text()?)?, text(reader.text()?)?))
    }

    /// Is the device held after a restore, so that it keeps the desired values that it received after the backup?
    pub fn is_held(&self) -> Result<bool, ViewError> {
        Ok(self.restored()?.map(|mut reader| reader.bool()).transpose()?.unwrap_or(false))
    }

    /// See [`Desired::held_paths`].
    fn held_paths(&self) -> Result<BTreeSet<Path>, ViewError> {
        let Some(row) = self.restored()?.and(self.desired) else { return Ok(BTreeSet::new()) };
        let desired = decode::<Desired>(RowKind::Desired, row).map_err(|error| ViewError::Record(error.to_string()))?;
        Ok(desired.held_paths())
    }

    /// A reader at the first field of the state that `desired` keeps after a restore; `None` if there is none.
    fn restored(&self) -> Result<Option<MsgpackReader<'a>>, ViewError> {
        let (mut reader, 5..) = row(self.desired, RowKind::Desired, 1)? else { return Ok(None) };
        skip(&mut reader, 4)?;
        Ok((reader.next_item()? != MsgpackToken::Null).then_some(reader))
    }

    /// When a section last changed, or when the twin was created if the section has never changed.
    pub fn updated(&self, kind: SectionKind) -> Result<WallTime, ViewError> {
        Ok(self.section(kind)?.updated)
    }

    /// `$version` of a section.
    pub fn version(&self, kind: SectionKind) -> Result<Version, ViewError> {
        Ok(self.section(kind)?.version)
    }

    /// When the node at a path last changed, if the node exists and its section stores timestamps.
    pub fn changed_at(&self, kind: SectionKind, at: &Path) -> Result<Option<WallTime>, ViewError> {
        Ok(self.changed(kind, at)?.and_then(|changed| changed.at))
    }

    /// The section version that last changed the node at a path, if the node exists and its section stores versions.
    pub fn changed_by(&self, kind: SectionKind, at: &Path) -> Result<Option<Version>, ViewError> {
        Ok(self.changed(kind, at)?.and_then(|changed| changed.version))
    }

    /// The value at a path of a section, or `None` if the property does not exist.
    pub fn scalar(&self, kind: SectionKind, at: &Path) -> Result<Option<Scalar<'a>>, ViewError> {
        scalar_at(&self.section(kind)?, at.keys())
    }

    /// Opens a section for reading several of its values.
    pub fn walk(&self, kind: SectionKind) -> Result<SectionWalk<'a>, ViewError> {
        SectionWalk::new(self.section(kind)?)
    }

    /// The value at a path of a section, without metadata. Unlike `scalar`, also returns objects and arrays.
    pub fn value(&self, kind: SectionKind, at: &Path) -> Result<Option<Value>, ViewError> {
        self.section(kind)?.value(at)
    }

    /// The convergence state of a property; `None` if the path is neither a leaf nor an empty nested object of
    /// `desired`.
    pub fn convergence(&self, at: &Path) -> Result<Option<Convergence>, ViewError> {
        if self.held_paths()?.contains(at) {
            return Ok(Some(Convergence::Pending));
        }

        let HeadRowPrefix { mut rest, fields, .. } = self.head()?;
        rest.raw()?;
        let delivered = Version::new(rest.unsigned()?);
        let acked = Version::new(rest.unsigned()?);
        let rejections = if fields < 8 {
            EMPTY_ARRAY
        } else {
            for _ in ["last call", "open calls"] {
                rest.raw()?;
            }
            rest.raw()?
        };
        let progressed = PackedConvergenceInputs {
            desired: self.section(SectionKind::Desired)?,
            reported: self.section(SectionKind::Reported)?,
            delivered,
            acked,
            rejections,
        };
        state_at(&progressed, at)
    }

    /// The convergence state of a property that a multi-twin change has written.
    pub fn follows(&self, touched: &FleetChangedProperty) -> Result<Convergence, ViewError> {
        let path = &touched.path;
        let applied_if = |is_left| if is_left { Convergence::Applied } else { Convergence::Superseded };
        match &touched.left {
            PropertyAfterChange::Tag(left) => Ok(applied_if(self.value(SectionKind::Tags, path)? == *left)),
            PropertyAfterChange::Desired(version) if self.changed_by(SectionKind::Desired, path)? == Some(*version) => {
                // A non-empty object has no convergence state of its own.
                Ok(self.convergence(path)?.unwrap_or(Convergence::Applied))
            }
            PropertyAfterChange::Desired(_) => Ok(Convergence::Superseded),
            PropertyAfterChange::Undesired(version) => {
                if self.changed_by(SectionKind::Desired, path)?.is_some() {
                    return Ok(Convergence::Superseded);
                }
                // The cluster node itself stops offering a cancelled AWS job, so the device has nothing to confirm.
                if crate::aws::is_in_job(path) {
                    return Ok(Convergence::Applied);
                }

                let mut rest = self.head()?.rest;
                rest.raw()?;
                let delivered = rest.unsigned()?;
                let acked = rest.unsigned()?;
                Ok(derive(&[], None, *version, false, Version::new(acked), Version::new(delivered)))
            }
        }
    }

    /// The back office's view of the twin, as [`Twin::view`](crate::twin::Twin::view) gives it, but without the
    /// versions of its AWS shadows.
    pub fn view(&self) -> Result<TwinView, ViewError> {
        let HeadRowPrefix { mut rest, fields, incarnation, .. } = self.head()?;
        let tags = rest.raw()?;
        let delivered = rest.raw()?;
        let acked = rest.raw()?;
        let mut later = [EMPTY_ARRAY; 5];
        for field in later.iter_mut().take(fields.saturating_sub(5)) {
            *field = rest.raw()?;
        }
        let [_last_call, _open_calls, rejections, _keys, listens] = later;

        let (mut hot, _) = row(self.hot, RowKind::Hot, 4)?;
        let attachment = hot.raw()?;
        let attached = hot.bool()?;
        let mark = hot.raw()?;
        let mut gateway = MsgpackReader::new(mark);
        let gateway = if attached && gateway.next_item()? != MsgpackToken::Null { gateway.raw()? } else { &[0xc0] };
        let reported = hot.raw()?;

        let desired = row(self.desired, RowKind::Desired, 1)?.0.raw()?;
        let mut site = row(self.head, RowKind::Head, 5)?.0;
        let number = |number: u64| rmp_serde::to_vec(&number).expect("plain data always encodes");
        let tags_version = number(self.version(SectionKind::Tags)?.get());

        let mut out = Vec::with_capacity(VIEW_OVERHEAD_BYTES + desired.len() + reported.len() + tags.len());
        out.push(0x99);
        for field in [&number(incarnation.get())[..], attachment, &tags_version, delivered, acked, rejections] {
            out.extend_from_slice(field);
        }
        put_section(&mut out, desired);
        put_section(&mut out, reported);
        out.push(0x95);
        out.extend_from_slice(site.raw()?);
        out.extend_from_slice(gateway);
        out.extend_from_slice(if fields < 10 { &[0] } else { listens });
        put_section(&mut out, tags);
        out.extend_from_slice(self.raw_availability()?);
        Ok(super::pack::finish(out, None, &self.held_paths()?))
    }

    fn head(&self) -> Result<HeadRowPrefix<'a>, ViewError> {
        let (mut reader, fields) = row(self.head, RowKind::Head, 5)?;
        let site = text(reader.text()?)?;
        Ok(HeadRowPrefix { site, incarnation: Incarnation::new(reader.unsigned()?), rest: reader, fields })
    }

    /// A reader at the head row's field with this number, counting the site as 1. `None` if the row was written before
    /// that field existed.
    fn head_from(&self, field: usize) -> Result<Option<MsgpackReader<'a>>, ViewError> {
        let HeadRowPrefix { mut rest, fields, .. } = self.head()?;
        if fields < field {
            return Ok(None);
        }
        // `rest` starts at the tags, which are field 3.
        for _ in 3..field {
            rest.raw()?;
        }
        Ok(Some(rest))
    }

    fn section(&self, kind: SectionKind) -> Result<StoredSection<'a>, ViewError> {
        let (reader, kind) = match kind {
            SectionKind::Tags => (self.head()?.rest, StoredSectionKind::Tags),
            SectionKind::Desired => (row(self.desired, RowKind::Desired, 1)?.0, StoredSectionKind::Desired),
            SectionKind::Reported => {
                let (mut reader, _) = row(self.hot, RowKind::Hot, 4)?;
                for _ in ["attachment", "attached", "mark"] {
                    reader.raw()?;
                }
                (reader, StoredSectionKind::Reported)
            }
        };
        Ok(StoredSection::read(reader.rest(), kind)?)
    }

    fn changed(&self, kind: SectionKind, at: &Path) -> Result<Option<LastChange>, ViewError> {
        let section = self.section(kind)?;
        let Some(mut reader) = section.node(at.keys())? else { return Ok(None) };
        Ok(Some(match section.enter(&mut reader)? {
            EnteredNode::Leaf { changed, .. } | EnteredNode::Object { changed, .. } => changed,
        }))
    }
}

pub(super) fn scalar_at<'a>(section: &StoredSection<'a>, keys: &[Box<str>]) -> Result<Option<Scalar<'a>>, ViewError> {
    let Some(mut reader) = section.node(keys)? else { return Ok(None) };
    let EnteredNode::Leaf { .. } = section.enter(&mut reader)? else { return Ok(Some(Scalar::Other)) };
    Ok(Some(match reader.next_item()? {
        MsgpackToken::Bool(value) => Scalar::Bool(value),
        MsgpackToken::Integer(value) => Scalar::Integer(value),
        MsgpackToken::Float(value) if value.is_finite() => Scalar::Float(value),
        MsgpackToken::Float(_) => return Err(ViewError::NotFinite),
        MsgpackToken::Text(bytes) => Scalar::Text(text(bytes)?),
        _ => Scalar::Other,
    }))
}

/// The value at a path of a loaded twin's `reported`. Decoding errors give `None`; they are not expected, since the
/// section was validated when it was loaded.
pub(crate) fn reported_scalar<'a>(reported: &'a PackedReported, at: &Path) -> Option<Scalar<'a>> {
    let kind = StoredSectionKind::Reported;
    let whole = reported.root_bytes();
    let version = reported.version();
    let updated = reported.updated();
    let root = MsgpackReader::new(whole);
    scalar_at(&StoredSection { kind, version, updated, root, whole }, at.keys()).ok().flatten()
}

/// Approximate size of a view without its sections, in bytes.
const VIEW_OVERHEAD_BYTES: usize = 192;

/// Appends a section as MessagePack binary data with a length prefix.
fn put_section(out: &mut Vec<u8>, section: &[u8]) {
    out.push(0xc6);
    out.extend_from_slice(&(section.len() as u32).to_be_bytes());
    out.extend_from_slice(section);
}

/// An empty MessagePack array.
const EMPTY_ARRAY: &[u8] = &[0x90];

/// Opens a row that must have at least `fields` fields. Returns a reader at the first field, and the number of fields.
fn row(bytes: Option<&[u8]>, kind: RowKind, fields: usize) -> Result<(MsgpackReader<'_>, usize), ViewError> {
    let wrong = |why: &str| ViewError::Record(format!("the {kind} row {why}"));
    let mut reader = match bytes.and_then(<[u8]>::split_first) {
        Some((&FORMAT, body)) => MsgpackReader::new(body),
        Some((format, _)) => {
            return Err(wrong(&format!("has format {format}, but this release reads format {FORMAT}")));
        }
        None => return Err(wrong("is missing")),
    };
    match reader.array()? {
        found if found < fields => Err(wrong("lacks a field")),
        found => Ok((reader, found)),
    }
}
