//! People who have signed in, with their sessions, in the registry.
//!
//! Key: the person's id, which is a hash of issuer and subject in hexadecimal. Key format version 1.

use super::Family;

/// The key family that this module describes.
pub const FAMILY: Family = Family::Person;
