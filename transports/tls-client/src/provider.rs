//! The cryptography behind every TLS and QUIC connection.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns rustls's provider for ring, which has no post-quantum key exchange.
#[expect(deprecated, reason = "the programs use ring elsewhere too, and a second library would add to their size")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
