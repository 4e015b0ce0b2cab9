//! MessagePack frames over QUIC between gateways and nodes.
//!
//! [`frames`] says what is said, [`codec`] how it lies on a stream, [`intern`] how ids and paths become small numbers, [`credit`] how much
//! a gateway may send, [`auth`] how a gateway proves who it is, [`refuse`] how it is refused, [`link`] is what a session runs on, [`open_files`] keeps some for others, [`tls`]
//! makes the node's certificates, [`endpoint`] sets QUIC's limits, [`reset`] lets gateways notice a restart, [`uplink`] has the rules by
//! which one gateway holds a store's uplink, and [`server`] runs the node's side of a session over the [`server::SessionBackend`] that the cluster
//! provides.

pub mod auth;
pub mod codec;
pub mod credit;
pub mod devices;
pub mod endpoint;
pub mod entropy;
pub mod frames;
pub mod intern;
pub mod limits;
pub mod link;
pub mod open_files;
pub mod peers;
pub mod private_file;
pub mod refuse;
pub mod reset;
pub mod server;
pub mod source;
pub mod swap;
pub mod tls;
pub mod uplink;
