//! A packed snapshot of a twin. It is sent to gateways and rendered for REST without building a tree of values.
//!
//! A view is a MessagePack array to which new fields may only be appended: `[incarnation, attachment, tags version,
//! delivered, acked, rejections, desired, reported, office]`. The sections are in their stored form, each with a length
//! prefix, so that a reader can skip a whole section at once. `office` holds the fields that only the back office sees:
//! `[site, gateway, listens, tags, availability]`. For gateways it is nil. The versions of an AWS thing's shadows and
//! the paths of the held properties may follow.
//!
//! **Invariant:** a view has the same content as [`Twin::document`](crate::twin::Twin::document) of the same twin. The
//! tree implementation is the reference; the property tests compare the two.
//!
//! A view is validated as it is read. Malformed bytes give a [`ViewError`], never a panic.

mod converge;
mod fields;
mod json;
mod pack;
mod plain;
mod stored;
mod walk;

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::availability::StoredAvailability;
use crate::aws::ShadowVersions;
use crate::convergence::DesiredRejection;
use crate::ids::{GatewayId, SiteId};
use crate::limits::NESTING_MAX;
use crate::msgpack::{MalformedMsgpack, MsgpackReader, MsgpackToken};
use crate::numbers::{AttachmentNo, Incarnation, Version, WallTime};
use crate::path::Path;
use crate::section::{Reported, Section, Versioned};
use crate::value::Value;

pub(crate) use fields::reported_scalar;

pub use converge::UnappliedDesired;
pub use fields::{Scalar, StoredTwin};
pub(crate) use pack::{ViewFields, pack};
use stored::{StoredSection, StoredSectionKind};
pub use walk::SectionWalk;

/// The recipient of a view, which determines the fields that the view includes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ViewAudience {
    /// The back office, which sees everything.
    BackOffice,
    /// The node, on behalf of a direct device. It sees everything but the prices that are held after a restore.
    Device,
    /// A gateway of this site. It sees neither tags nor held prices, and twins of other sites are reported as not
    /// found.
    Site(SiteId),
}

/// Why a twin view could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ViewError {
    /// The bytes do not have the form of a view.
    #[error("failed to decode a twin, whose data is corrupt or from a newer release: {0}")]
    Malformed(#[from] MalformedMsgpack),
    /// A string is not valid UTF-8.
    #[error("failed to decode a twin: it contains a string that is not UTF-8")]
    Utf8,
    /// A number is infinite or NaN.
    #[error("failed to decode a twin: it contains a number that is not finite")]
    NotFinite,
    /// A value exceeds the nesting limit.
    #[error("failed to decode a twin: it nests deeper than {NESTING_MAX} levels")]
    Nesting,
    /// A record in the view cannot be decoded.
    #[error("failed to decode a twin, whose data is corrupt or from a newer release: {0}")]
    Record(String),
}

/// A snapshot of a twin, as returned by a read. It shares the buffer that it arrived in; see [`TwinView::detached`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TwinView {
    packed: Bytes,
}

/// The parts of a packed view, located in its bytes.
#[derive(Clone, Copy)]
struct ViewParts<'a> {
    incarnation: u64,
    attachment: u64,
    tags_version: u64,
    delivered: u64,
    acked: u64,
    rejections: &'a [u8],
    desired: StoredSection<'a>,
    reported: StoredSection<'a>,
    office: MsgpackReader<'a>,
    /// The number of fields in the view.
    fields: usize,
}

/// Computes the combined version described at [`TwinView::state_version`]. Subtracts 2, since both section versions are
/// at least 1.
pub(crate) fn state_version(desired: Version, reported: Version) -> u64 {
    desired.get().wrapping_add(reported.get()).wrapping_sub(2)
}

/// The fields of a view that only the back office can see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Office {
    /// The twin's site.
    pub site: SiteId,
    /// The gateway of the current attachment, if one is attached.
    pub gateway: Option<GatewayId>,
    /// See [`HeadRow::listens`](crate::rows::HeadRow::listens).
    pub listens: u32,
}

impl TwinView {
    /// Wraps packed bytes, which are not checked yet.
    pub fn new(packed: Bytes) -> Self {
        Self { packed }
    }

    /// The view's packed bytes.
    pub fn packed(&self) -> &Bytes {
        &self.packed
    }

    /// Copies the view into its own allocation. Otherwise the view keeps the whole frame that it arrived in from being
    /// freed.
    pub fn detached(&self) -> Self {
        Self { packed: Bytes::copy_from_slice(&self.packed) }
    }

    /// Opens the view for several reads, so that its parts are located only once.
    pub fn open(&self) -> Result<OpenView<'_>, ViewError> {
        Ok(OpenView(self.parts()?))
    }

    fn parts(&self) -> Result<ViewParts<'_>, ViewError> {
        let mut reader = MsgpackReader::new(&self.packed);
        let fields = reader.array()?;
        if fields < 9 {
            return Err(MalformedMsgpack::Expected("an encoded twin of 9 fields or more").into());
        }
        Ok(ViewParts {
            incarnation: reader.unsigned()?,
            attachment: reader.unsigned()?,
            tags_version: reader.unsigned()?,
            delivered: reader.unsigned()?,
            acked: reader.unsigned()?,
            rejections: reader.raw()?,
            desired: StoredSection::read(binary(&mut reader)?, StoredSectionKind::Desired)?,
            reported: StoredSection::read(binary(&mut reader)?, StoredSectionKind::Reported)?,
            office: reader,
            fields,
        })
    }

    /// See [`OpenView::version`].
    pub fn version(&self) -> Result<u64, ViewError> {
        Ok(self.open()?.version())
    }

    /// The twin's incarnation.
    pub fn incarnation(&self) -> Result<Incarnation, ViewError> {
        Ok(self.open()?.incarnation())
    }

    /// The number of the latest attachment. Before the first attachment, the base above which this incarnation's
    /// numbers start.
    pub fn attachment(&self) -> Result<AttachmentNo, ViewError> {
        Ok(AttachmentNo::new(self.parts()?.attachment))
    }

    /// `desired.$version`
    pub fn desired_version(&self) -> Result<Version, ViewError> {
        Ok(self.parts()?.desired.version)
    }

    /// `reported.$version`
    pub fn reported_version(&self) -> Result<Version, ViewError> {
        Ok(self.parts()?.reported.version)
    }

    /// A combined version of `desired` and `reported`. It increases with every change of either, by two if both
    /// changed, and never decreases.
    pub fn state_version(&self) -> Result<u64, ViewError> {
        let parts = self.parts()?;
        Ok(state_version(parts.desired.version, parts.reported.version))
    }

    /// The versions of the twin's AWS shadows; `None` while they all use `state_version`.
    pub fn shadow_versions(&self) -> Result<Option<ShadowVersions>, ViewError> {
        let mut reader = MsgpackReader::new(&self.packed);
        if reader.array()? < 10 {
            return Ok(None);
        }
        stored::skip(&mut reader, 9)?;
        record(reader.raw()?)
    }

    /// When `reported` last changed.
    pub fn reported_at(&self) -> Result<WallTime, ViewError> {
        Ok(self.parts()?.reported.updated)
    }

    /// The latest version of `desired` that was delivered to the device's gateway.
    pub fn delivered(&self) -> Result<Version, ViewError> {
        Ok(Version::new(self.parts()?.delivered))
    }

    /// The latest version of `desired` that the device acknowledged.
    pub fn acked(&self) -> Result<Version, ViewError> {
        Ok(Version::new(self.parts()?.acked))
    }

    /// Returns the whole of `reported` as a plain value.
    pub fn reported(&self) -> Result<Value, ViewError> {
        self.parts()?.reported.to_value()
    }

    /// Returns the whole of `desired` as a plain value.
    pub fn desired(&self) -> Result<Value, ViewError> {
        self.parts()?.desired.to_value()
    }

    /// The reported value at a path, if there is one.
    pub fn reported_value(&self, at: &Path) -> Result<Option<Value>, ViewError> {
        self.parts()?.reported.value(at)
    }

    /// The desired value at a path, if there is one.
    pub fn desired_value(&self, at: &Path) -> Result<Option<Value>, ViewError> {
        self.parts()?.desired.value(at)
    }

    /// Returns `reported` with the timestamp of each property.
    pub fn reported_section(&self) -> Result<Reported, ViewError> {
        record(self.parts()?.reported.whole)
    }

    /// Returns `desired` with the version and timestamp of each property.
    pub fn desired_section(&self) -> Result<Section<Versioned>, ViewError> {
        record(self.parts()?.desired.whole)
    }

    /// Returns the convergence state of each desired property: `{"/price": {"state", "version", "reason"?}}`.
    pub fn convergence(&self) -> Result<Value, ViewError> {
        Ok(converge::to_value(converge::properties(&self.parts()?)?))
    }

    /// Summarizes the desired properties that the device has not applied.
    pub fn unapplied(&self) -> Result<UnappliedDesired, ViewError> {
        Ok(UnappliedDesired::of(&converge::properties(&self.parts()?)?))
    }

    /// See [`OpenView::office`].
    pub fn office(&self) -> Result<Option<Office>, ViewError> {
        self.open()?.office()
    }

    /// See [`OpenView::steering_etag`].
    pub fn steering_etag(&self) -> Result<String, ViewError> {
        Ok(self.open()?.steering_etag())
    }
}

/// A view whose parts have been located, for repeated access; see [`TwinView::open`].
pub struct OpenView<'a>(ViewParts<'a>);

impl OpenView<'_> {
    /// The stored size of `desired` and `reported`, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.0.desired.whole.len() + self.0.reported.whole.len()
    }

    /// Version of the whole twin: rises with every effective change of any section.
    pub fn version(&self) -> u64 {
        let ViewParts { tags_version, desired, reported, .. } = &self.0;
        // Each version is at least 1 in a valid view. Wrapping arithmetic keeps a malformed view from causing a panic.
        let sum = tags_version.wrapping_add(desired.version.get()).wrapping_add(reported.version.get());
        sum.wrapping_sub(2)
    }

    /// The twin's incarnation.
    pub fn incarnation(&self) -> Incarnation {
        Incarnation::new(self.0.incarnation)
    }

    /// The fields that only the back office can see; `None` in a gateway's view.
    pub fn office(&self) -> Result<Option<Office>, ViewError> {
        let Some((mut reader, _)) = self.0.office()? else { return Ok(None) };
        let site = record(reader.raw()?)?;
        Ok(Some(Office { site, gateway: record(reader.raw()?)?, listens: record(reader.raw()?)? }))
    }

    /// The availability that the gateway has declared, if any. Always `None` in a gateway's view.
    pub fn availability(&self) -> Result<Option<StoredAvailability>, ViewError> {
        let mut reader = self.0.office;
        let MsgpackToken::Array(5..) = reader.next_item()? else { return Ok(None) };
        stored::skip(&mut reader, 4)?;
        record(reader.raw()?)
    }

    /// The etag that REST's `If-Match` compares: see [`TwinDocument`](crate::document::TwinDocument::steering_etag).
    pub fn steering_etag(&self) -> String {
        let ViewParts { incarnation, tags_version, desired, .. } = &self.0;
        format!("{incarnation}-{tags_version}-{}", desired.version)
    }
}

impl<'a> ViewParts<'a> {
    fn rejections(&self) -> Result<Vec<DesiredRejection>, ViewError> {
        record(self.rejections)
    }

    fn held(&self) -> Result<BTreeSet<Path>, ViewError> {
        if self.fields < 11 {
            return Ok(BTreeSet::new());
        }
        let mut reader = self.office;
        stored::skip(&mut reader, 2)?;
        record(reader.raw()?)
    }

    /// Returns a reader positioned at the first field (the site) of the back office's part, together with the `tags`
    /// section. `None` in a gateway's view.
    fn office(&self) -> Result<Option<(MsgpackReader<'a>, StoredSection<'a>)>, ViewError> {
        let mut reader = self.office;
        match reader.next_item()? {
            MsgpackToken::Null => Ok(None),
            MsgpackToken::Array(4..) => {
                let from = reader;
                for _ in ["site", "gateway", "listens"] {
                    reader.raw()?;
                }
                Ok(Some((from, StoredSection::read(binary(&mut reader)?, StoredSectionKind::Tags)?)))
            }
            _ => Err(MalformedMsgpack::Expected("the tags and metadata of an encoded twin").into()),
        }
    }
}

fn binary<'a>(reader: &mut MsgpackReader<'a>) -> Result<&'a [u8], MalformedMsgpack> {
    match reader.next_item()? {
        MsgpackToken::Binary(bytes) => Ok(bytes),
        _ => Err(MalformedMsgpack::Expected("the bytes of a section")),
    }
}

fn record<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ViewError> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    // Allow four extra levels for the section's own array and the stamps that wrap its values.
    deserializer.set_max_depth(NESTING_MAX + 4);
    T::deserialize(&mut deserializer).map_err(|error| ViewError::Record(error.to_string()))
}
