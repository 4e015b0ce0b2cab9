//! Devices that speak MQTT 3.1.1 or 5 to a node: Azure IoT device SDKs and plain clients.
//!
//! [`MqttOptions`] -> [`MqttServer`]. A device is served as any device behind a gateway is: the node itself is a gateway of each site
//! that has such devices, named [`GATEWAY_NAME`], with a session, an outbox and stays of its own (`site.rs`). So numbering, attachments,
//! limits and events are those of all twins.
//!
//! **Invariant:** a PUBACK leaves after the commit of what it stands for, or after a refusal that is for good. One message of a device is
//! under way at a time, which is all the queue that there is.
//!
//! **Invariant:** before a device has signed in, nothing is reserved for what it says that it will send, and its time and the number of its
//! kind are bounded (`unauthenticated.rs`).

mod admission;
mod asking;
mod aws;
mod azure;
mod desired;
mod ended;
mod frame;
mod kept_wills;
mod keys;
mod leaving;
pub mod limits;
mod link;
mod listening;
mod login;
mod options;
mod packet;
mod places;
mod plain;
mod publish;
mod quic;
mod sas;
#[cfg(test)]
mod scripted;
mod send_on;
mod serve;
mod server;
mod session;
mod site;
mod text;
mod tls_failure;
mod unauthenticated;
mod unconfirmed;
mod updates;
mod version3;
mod version5;
mod websocket;
mod whose;
mod will;
mod wire;

pub use keys::{DeviceKey, MasterKey};
pub use options::{
    BoxedFuture, ClaimedIdentity, ClientSession, ClientSessions, CredentialLookup, DeviceRouting, DeviceWills,
    ForwardingConnection, HttpsPort, MqttIncident, MqttOptions, ServeHttp, SessionKey, TlsClient,
};
pub use places::{MqttStats, RejectionReason};
pub use sas::SasToken;
pub use server::{ForwardedDeviceHandler, MqttServer};
pub use site::{GATEWAY_NAME, PRODUCT_KEY};
pub use websocket::ReadAhead;
