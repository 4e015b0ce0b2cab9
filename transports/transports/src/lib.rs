//! The protocol between gateways and nodes: MessagePack frames over QUIC, or over TLS on a byte stream.
//!
//! - [`frames`] defines the messages, and [`codec`] encodes them on a stream.
//! - [`intern`] replaces twin ids and paths with small integers.
//! - [`credit`] is flow control: it limits how much a gateway may send.
//! - [`auth`] authenticates gateways, and [`refuse`] defines the reasons for refusing a connection.
//! - [`link`] is the connection that a session runs on, and [`endpoint`] configures QUIC's limits.
//! - [`connector`] tries all addresses of a host, and [`http_proxy`] tunnels through a proxy.
//! - [`tls`] creates the node's certificates.
//! - [`reset`] lets gateways detect a node restart through QUIC stateless resets.
//! - [`open_files`] reserves file descriptors for the rest of the process.
//! - [`uplink`] has the rules for electing the gateway that holds a site's shared uplink.
//! - [`server`] runs the node's side of a session, on the [`server::SessionBackend`] that the cluster provides.

pub mod auth;
pub mod codec;
pub mod connector;
pub mod credit;
pub mod devices;
pub mod endpoint;
pub mod entropy;
pub mod frames;
pub mod http_proxy;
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
