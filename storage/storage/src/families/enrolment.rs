//! Invitations and accepted serial numbers of boxes, and group credentials of MQTT devices, in the registry.
//!
//! Key: one byte for the type of row, then one of the following. Key format version 1.
//!
//! - the SHA-256 of an invitation's secret;
//! - a serial number;
//! - a gateway's key, as in [`super::gateway`];
//! - a group credential's name;
//! - the SHA-256 of a retired group key's row;
//! - a device's id, NUL and a thumbprint.

use bytes::Bytes;
use twin_core::ids::{GatewayId, TwinId};

use super::{Family, RowType};

/// The key family that this module describes.
pub const FAMILY: Family = Family::Enrolment;

/// The key of an invitation's row.
pub fn invitation(sha256: &[u8; 32]) -> Bytes {
    [RowType::INVITATION.prefix, sha256.as_slice()].concat().into()
}

/// The key of an accepted serial number's row.
pub fn serial(serial: &str) -> Bytes {
    [RowType::BOX_SERIAL.prefix, serial.as_bytes()].concat().into()
}

/// The key of the row that holds the serial number of a gateway's box.
pub fn gateway(gateway: &GatewayId) -> Bytes {
    [RowType::BOX_GATEWAY.prefix, &super::gateway::key(gateway)[..]].concat().into()
}

/// The key of a group credential's row.
pub fn group_credential(name: &str) -> Bytes {
    [RowType::GROUP_CREDENTIAL.prefix, name.as_bytes()].concat().into()
}

/// The key of a retired group key's row.
pub fn retired_group_key(sha256: &[u8]) -> Bytes {
    [RowType::RETIRED_GROUP_KEY.prefix, sha256].concat().into()
}

/// The key of the row for the thumbprint of a device's imported certificate, which a group credential's CA has issued.
pub fn group_thumbprint(device: &TwinId, thumbprint: &[u8]) -> Bytes {
    [RowType::GROUP_THUMBPRINT.prefix, device.as_str().as_bytes(), &[0], thumbprint].concat().into()
}
