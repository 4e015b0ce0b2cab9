//! Security events for operators. The cluster reports them; the node counts them and writes them to the audit log.

use std::sync::Arc;

use twin_core::ids::{ChangeId, GatewayId, TwinId};

/// A security event, such as refused credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecurityEvent {
    /// A hello's proof did not hold, or there is no such gateway.
    CredentialRefused {
        /// The gateway that the client claimed to be.
        gateway: GatewayId,
        /// The client's address.
        peer: String,
        /// Describes the credentials presented, and what was wrong with them.
        how: String,
    },
    /// A client that connected as gateways do does not trust the node's certificate, and went.
    CertificateDistrusted {
        /// The client's address.
        peer: String,
        /// The reason that the client gave.
        how: String,
    },
    /// A box asked to enrol with an invalid invitation, a serial number that is bound to another key, or a revoked key.
    EnrolmentRefused {
        /// The serial number that the box claimed.
        serial: String,
        /// The box's address.
        peer: String,
        /// The reason for the refusal.
        how: String,
    },
    /// Two gateways came with one credential.
    CredentialConflict {
        /// The gateway whose credentials are used twice.
        gateway: GatewayId,
        /// The address of the newer connection.
        peer: String,
        /// The address of the connection that has a session.
        standing: String,
        /// Whether the newer connection was refused; otherwise the older session was closed.
        denied: bool,
    },
    /// A device was to be attached that nobody registered and that its site's enrolment does not let in, or that another site has.
    DeviceRefused {
        /// The gateway that asked to attach the device.
        gateway: GatewayId,
        /// The device.
        twin: TwinId,
        /// The reason for the refusal.
        how: String,
    },
    /// Messages came from a gateway that did not attach their devices, or whose site does not have them: as replayed ones would.
    MessagesRefused {
        /// The gateway that sent the messages.
        gateway: GatewayId,
        /// How many, in one batch.
        count: u64,
        /// The reason why the first of them was refused.
        how: String,
    },
    /// A device's MQTT message was refused.
    DeviceMessageRefused {
        /// The node, as the gateway of its site's devices.
        gateway: GatewayId,
        /// The device, or the client that is none.
        device: String,
        /// The reason for the refusal.
        how: String,
    },
    /// A person or a program has edited a twin in the store.
    Edit {
        /// The box that sent the edit.
        gateway: GatewayId,
        /// The twin.
        twin: TwinId,
        /// The author, as the box names it.
        by: String,
        /// The outcome and the values, for people.
        how: String,
    },
    /// A change of many twins began or ended.
    Change {
        /// Id of the change.
        change: ChangeId,
        /// Admin token that asked for the change.
        by: String,
        /// Outcome, for people.
        how: String,
    },
    /// A node became a member of the cluster.
    NodeJoined {
        /// The node's name.
        name: String,
        /// The address that the node connected from.
        peer: String,
    },
    /// A node asked to become a member, and may not.
    NodeRefused {
        /// The name that the node gave; empty: it was refused before it could.
        name: String,
        /// The address that the node connected from.
        peer: String,
        /// Why.
        how: String,
    },
}

/// Callback for each security event, on whichever thread saw it: it must not wait.
pub type OnSecurityEvent = Arc<dyn Fn(SecurityEvent) + Send + Sync>;
