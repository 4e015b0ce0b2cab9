//! TLS for connections to third-party servers: the receivers of sinks, and a store's MQTT broker. Also the
//! cryptography of all other TLS.
//!
//! **Invariant:** a server's certificate is currently valid, names the host, and is either trusted directly or issued
//! by a trusted certificate. Verification cannot be turned off.

mod config;
mod provider;
mod verifier;

pub use config::{Identity, Trusted, client_config};
pub use provider::{crypto_provider, server_config};
pub use verifier::explain;
