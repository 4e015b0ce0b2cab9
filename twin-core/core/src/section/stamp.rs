//! The metadata that each section keeps for its tree nodes.

use std::fmt::Debug;

use crate::limits::{DESIRED_BYTES_MAX, REPORTED_BYTES_MAX, TAGS_BYTES_MAX};
use crate::numbers::{Version, WallTime};

/// The three sections of a twin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SectionKind {
    /// Read and written only by the back office.
    Tags,
    /// Written by the back office, and read by the device.
    Desired,
    /// Written by the device, and read by the back office.
    Reported,
}

impl SectionKind {
    /// The section's name in the document.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tags => "tags",
            Self::Desired => "desired",
            Self::Reported => "reported",
        }
    }

    /// The section's size limit, in bytes of compact JSON.
    pub const fn size_bytes_max(self) -> usize {
        match self {
            Self::Tags => TAGS_BYTES_MAX,
            Self::Desired => DESIRED_BYTES_MAX,
            Self::Reported => REPORTED_BYTES_MAX,
        }
    }
}

/// The metadata (the stamp) that a section keeps for each node. Each section has its own type and stores only what it
/// needs: `reported` has no versions, and `tags` no metadata at all.
pub trait PropertyMetadata: Copy + Debug + PartialEq + Send + Sync + 'static {
    /// The section that uses this metadata type.
    const KIND: SectionKind;
    /// The metadata that records when an object was created.
    type Birth: Copy + Debug + PartialEq + Send + Sync + 'static;
    /// Creates the stamp for a change made in `version` at time `now`.
    fn new(version: Version, now: WallTime) -> Self;
    /// The creation metadata of an object that is created in this version.
    fn birth(version: Version) -> Self::Birth;
    /// The time of the node's last change, if the section records it.
    fn changed_at(self) -> Option<WallTime>;
    /// The version that last changed the node, if the section records it.
    fn changed_by(self) -> Option<Version>;
    /// Stored form of a leaf's stamp. It is relative to the section's version and time, so that each of its numbers
    /// usually takes one byte.
    type LeafWire: serde::Serialize + serde::de::DeserializeOwned;
    /// Stored form of an object's stamp and creation metadata.
    type ObjectWire: serde::Serialize + serde::de::DeserializeOwned;
    /// Encodes a leaf's stamp.
    fn leaf_to_wire(self, base: MetadataBase) -> Self::LeafWire;
    /// Decodes a leaf's stamp.
    fn leaf_from_wire(wire: Self::LeafWire, base: MetadataBase) -> Self;
    /// Encodes an object's stamp and creation metadata.
    fn object_to_wire(self, born: Self::Birth, base: MetadataBase) -> Self::ObjectWire;
    /// Decodes an object's stamp and creation metadata.
    fn object_from_wire(wire: Self::ObjectWire, base: MetadataBase) -> (Self, Self::Birth);
}

/// The base that stored stamps are relative to: the section's own version and time. Differences use wrapping
/// arithmetic, so they are lossless even if the wall clock jumps.
#[derive(Clone, Copy, Debug)]
pub struct MetadataBase {
    /// The section's version.
    pub version: Version,
    /// The time of the section's last change.
    pub updated: WallTime,
}

impl MetadataBase {
    fn age(self, version: Version) -> i64 {
        self.version.get().wrapping_sub(version.get()).cast_signed()
    }

    pub(crate) fn version(self, age: i64) -> Version {
        Version::new(self.version.get().wrapping_sub(age.cast_unsigned()))
    }

    fn age_ms(self, at: WallTime) -> i64 {
        self.updated.get().wrapping_sub(at.get())
    }

    pub(crate) fn time(self, age_ms: i64) -> WallTime {
        WallTime::new(self.updated.get().wrapping_sub(age_ms))
    }
}

/// The stamp of `tags`, which keeps nothing per node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NoMetadata;

impl PropertyMetadata for NoMetadata {
    const KIND: SectionKind = SectionKind::Tags;
    type Birth = ();
    fn new(_: Version, _: WallTime) -> Self {
        Self
    }
    fn birth(_: Version) {}
    fn changed_at(self) -> Option<WallTime> {
        None
    }
    fn changed_by(self) -> Option<Version> {
        None
    }
    type LeafWire = ();
    type ObjectWire = ();
    fn leaf_to_wire(self, _: MetadataBase) {}
    fn leaf_from_wire((): (), _: MetadataBase) -> Self {
        Self
    }
    fn object_to_wire(self, (): (), _: MetadataBase) {}
    fn object_from_wire((): (), _: MetadataBase) -> (Self, ()) {
        (Self, ())
    }
}

/// The metadata of `reported`: a timestamp per node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TimestampMetadata {
    /// Time of the node's last change.
    pub at: WallTime,
}

impl PropertyMetadata for TimestampMetadata {
    const KIND: SectionKind = SectionKind::Reported;
    type Birth = ();
    fn new(_: Version, at: WallTime) -> Self {
        Self { at }
    }
    fn birth(_: Version) {}
    fn changed_at(self) -> Option<WallTime> {
        Some(self.at)
    }
    fn changed_by(self) -> Option<Version> {
        None
    }
    type LeafWire = i64;
    type ObjectWire = i64;
    fn leaf_to_wire(self, base: MetadataBase) -> i64 {
        base.age_ms(self.at)
    }
    fn leaf_from_wire(age_ms: i64, base: MetadataBase) -> Self {
        Self { at: base.time(age_ms) }
    }
    fn object_to_wire(self, (): (), base: MetadataBase) -> i64 {
        base.age_ms(self.at)
    }
    fn object_from_wire(age_ms: i64, base: MetadataBase) -> (Self, ()) {
        (Self { at: base.time(age_ms) }, ())
    }
}

/// The metadata of `desired`: a version and a timestamp per property, and a creation version per object.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Versioned {
    /// The version that last changed the node.
    pub version: Version,
    /// The time of that change.
    pub at: WallTime,
}

impl PropertyMetadata for Versioned {
    const KIND: SectionKind = SectionKind::Desired;
    type Birth = Version;
    fn new(version: Version, at: WallTime) -> Self {
        Self { version, at }
    }
    fn birth(version: Version) -> Version {
        version
    }
    fn changed_at(self) -> Option<WallTime> {
        Some(self.at)
    }
    fn changed_by(self) -> Option<Version> {
        Some(self.version)
    }
    type LeafWire = (i64, i64);
    type ObjectWire = (i64, i64, i64);
    fn leaf_to_wire(self, base: MetadataBase) -> (i64, i64) {
        (base.age(self.version), base.age_ms(self.at))
    }
    fn leaf_from_wire((age, age_ms): (i64, i64), base: MetadataBase) -> Self {
        Self { version: base.version(age), at: base.time(age_ms) }
    }
    fn object_to_wire(self, born: Version, base: MetadataBase) -> (i64, i64, i64) {
        (base.age(self.version), base.age_ms(self.at), base.age(born))
    }
    fn object_from_wire((age, age_ms, born): (i64, i64, i64), base: MetadataBase) -> (Self, Version) {
        (Self { version: base.version(age), at: base.time(age_ms) }, base.version(born))
    }
}
