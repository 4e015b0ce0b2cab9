//! The cluster's version, in the registry. A cluster that once had version 6 also has an empty row for each named
//! feature of that version.
//!
//! Key: a name as text. Key format version 1.

use bytes::Bytes;

use super::Family;

/// The key family that this module describes.
pub const FAMILY: Family = Family::Feature;

/// The key of the row with the cluster's version. A node of version 6 takes the row for a feature that it lacks, and
/// refuses to start.
pub const VERSION: Bytes = Bytes::from_static(b"cluster-version");
