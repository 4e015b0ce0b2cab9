//! Security events for operators. The cluster reports them; the node counts them and writes them to the audit log.

use std::sync::Arc;

use twin_core::ids::{ChangeId, GatewayId, TwinId};

/// A security event, such as refused credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecurityEvent {
    /// A gateway's hello failed authentication, named an unknown gateway, or was relayed by a gateway of another site.
    CredentialRefused {
        /// The gateway that the client claimed to be.
        gateway: GatewayId,
        /// The client's address.
        peer: String,
        /// Describes the credentials presented, and what was wrong with them.
        how: String,
    },
    /// A client on the gateway port did not trust the node's certificate, and disconnected.
    CertificateDistrusted {
        /// The client's address.
        peer: String,
        /// The reason that the client gave.
        how: String,
    },
    /// A box's enrolment was refused because its invitation is invalid, its serial number is bound to another key, its
    /// key is revoked, or another box has replaced it.
    EnrolmentRefused {
        /// The serial number that the box claimed.
        serial: String,
        /// The box's address.
        peer: String,
        /// The reason for the refusal.
        how: String,
    },
    /// Two gateways connected with the same credentials.
    CredentialConflict {
        /// The gateway whose credentials both connections presented.
        gateway: GatewayId,
        /// The address of the newer connection.
        peer: String,
        /// The address of the connection that holds the existing session.
        standing: String,
        /// Whether the newer connection was refused; otherwise the older session was closed.
        denied: bool,
    },
    /// An attach was refused: the device is unregistered and its site's enrolment does not admit it, it belongs to
    /// another site, or its twin represents another gateway.
    DeviceRefused {
        /// The gateway that asked to attach the device.
        gateway: GatewayId,
        /// The device.
        twin: TwinId,
        /// The reason for the refusal.
        how: String,
    },
    /// A gateway sent messages for devices that it has not attached, or that are not in its site. This can indicate
    /// replayed messages.
    MessagesRefused {
        /// The gateway that sent the messages.
        gateway: GatewayId,
        /// The number of refused messages in the batch.
        count: u64,
        /// The reason why the first of these messages was refused.
        how: String,
    },
    /// A device's MQTT message was refused.
    DeviceMessageRefused {
        /// The gateway id under which the node serves the site's MQTT devices.
        gateway: GatewayId,
        /// The device id, or the name of a client that is not a device.
        device: String,
        /// The reason for the refusal.
        how: String,
    },
    /// A person or a program has edited a twin on a site's box.
    Edit {
        /// The box that sent the edit.
        gateway: GatewayId,
        /// The twin.
        twin: TwinId,
        /// The author of the edit, as reported by the box.
        by: String,
        /// The edit's outcome and the edited values, in human-readable form.
        how: String,
    },
    /// A bulk change of twins began or ended.
    Change {
        /// Id of the change.
        change: ChangeId,
        /// The admin token that requested the change.
        by: String,
        /// A human-readable summary: whether the change began, completed or was cancelled, and its number of twins.
        how: String,
    },
    /// A node became a member of the cluster.
    NodeJoined {
        /// The node's name.
        name: String,
        /// The address that the node connected from.
        peer: String,
    },
    /// A node's request to join the cluster was refused.
    NodeRefused {
        /// The name that the node gave; empty if it was refused before giving one.
        name: String,
        /// The address that the node connected from.
        peer: String,
        /// The reason for the refusal.
        how: String,
    },
}

/// Called for each security event, on the thread that detected it. Must not block.
pub type OnSecurityEvent = Arc<dyn Fn(SecurityEvent) + Send + Sync>;
