//! Enrolment of boxes that have no credentials yet, and the method calls that carry tunnels.
//!
//! A box sends [`Enrol`] in place of a hello, gets one [`EnrolAnswer`], and closes the link.
//!
//! Tunnels use method calls, so that they are routed through standbys, cells and proxy gateways without a new protocol.
//! Only one chunk is in flight at a time, so a tunnel cannot starve reports. The cost is two commits and a round trip
//! for each 20 KiB.

use twin_core::ids::{GatewayId, TwinId};
use twin_core::record;

use crate::auth::{EXPORTER_BYTES, PUBLIC_KEY_BYTES};
use crate::limits::SERIAL_BYTES_MAX;

/// The method that opens a tunnel. Its name contains a control character, which nodes of all releases refuse in a
/// user's method call. So only a node itself can call it.
pub const OPEN_TUNNEL: &str = "\u{1}tunnel.open";
/// The method that reads, writes or closes an open tunnel. Reserved like [`OPEN_TUNNEL`].
pub const USE_TUNNEL: &str = "\u{1}tunnel.use";

/// Domain separator at the start of the signed message, so that a signature made for another purpose is never a valid
/// enrolment proof.
const DOMAIN: &[u8] = b"twinmesh enrolment proof v1\0";

record! {
    /// Box to node, on the control stream: a request to become a gateway.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Enrol {
        /// The box's serial number, see [`check_serial`].
        pub serial: String,
        /// The public half of the key that the box has generated.
        pub public_key: [u8; PUBLIC_KEY_BYTES],
        /// The signature of [`enrolment_proof_input`] by that key.
        pub signature: Vec<u8>,
        /// The invitation's secret.
        pub invitation: String,
        /// The gateway id and product key from the box's earlier enrolment, if the cluster no longer accepts that
        /// enrolment's credentials.
        pub former: Option<(GatewayId, String)>,
        /// The result of the box's self-test, for operators.
        pub self_test: String,
    }
}

record! {
    /// Node to box: the answer to an [`Enrol`].
    #[derive(Clone, Debug, Default, PartialEq)]
    pub struct EnrolAnswer {
        /// The id of the gateway that the box's key now authenticates, and the product key. `None` if the box must
        /// retry later.
        pub accepted: Option<(GatewayId, String)>,
        /// The devices that the gateway last served on its previous box.
        pub devices: Vec<TwinId>,
        /// A human-readable reason why the box was not accepted.
        pub message: String,
    }
}

/// Returns the bytes that a box signs. The TLS exporter value differs for every connection, so the proof needs no
/// challenge.
pub fn enrolment_proof_input(serial: &str, exporter: &[u8; EXPORTER_BYTES]) -> Vec<u8> {
    [DOMAIN, exporter.as_slice(), serial.as_bytes()].concat()
}

/// Checks a serial number. The error says what is allowed.
pub fn check_serial(serial: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
    if (1..=SERIAL_BYTES_MAX).contains(&serial.len()) && serial.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(format!("a serial number must have 1 to {SERIAL_BYTES_MAX} letters, digits and characters of ._:-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_numbers_are_bounded_and_printable() {
        assert_eq!(check_serial("SN-0815").and(check_serial("dc:a6:32:01")), Ok(()));
        for serial in ["", "a b", "a\0", "é", &"7".repeat(SERIAL_BYTES_MAX + 1)] {
            assert!(check_serial(serial).is_err(), "{serial:?}");
        }
    }

    #[test]
    fn tunnel_method_names_are_refused_in_user_calls() {
        for method in [OPEN_TUNNEL, USE_TUNNEL] {
            assert!(twin_core::rules::check_name(method, "method").is_err());
        }
    }
}
