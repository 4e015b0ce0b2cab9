//! Invitations and accepted serial numbers of boxes, and group credentials of MQTT devices, in the registry.
//!
//! Key: one byte for the type of row, then the SHA-256 of an invitation's secret, a serial number, a gateway's key as in [`super::gateway`],
//! or a group credential's name.
//! Key format version 1.

use bytes::Bytes;
use twin_core::ids::GatewayId;

use super::{Family, RowType};

/// The key family that this module describes.
pub const FAMILY: Family = Family::Enrolment;

/// The row of an invitation.
pub fn invitation(sha256: &[u8; 32]) -> Bytes {
    [RowType::INVITATION.prefix, sha256.as_slice()].concat().into()
}

/// The row of an accepted serial number.
pub fn serial(serial: &str) -> Bytes {
    [RowType::BOX_SERIAL.prefix, serial.as_bytes()].concat().into()
}

/// The row that names the serial number of a gateway's box.
pub fn gateway(gateway: &GatewayId) -> Bytes {
    [RowType::BOX_GATEWAY.prefix, &super::gateway::key(gateway)[..]].concat().into()
}

/// The row of a group credential.
pub fn group_credential(name: &str) -> Bytes {
    [RowType::GROUP_CREDENTIAL.prefix, name.as_bytes()].concat().into()
}
