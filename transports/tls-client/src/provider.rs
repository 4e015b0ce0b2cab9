//! The cryptography behind every TLS and QUIC connection.
//!
//! Keys are exchanged by X25519 or P-256, and by P-384 only with a peer that offers neither. In ring, P-384 triples the
//! CPU time of a handshake, which matters when thousands of devices reconnect after a failover.
//!
//! A client just lists the groups in that order. A rustls server ignores the order and chooses P-384 whenever it may,
//! and a QUIC server cannot select a configuration by the client's hello. So the server's certificate resolver, which
//! sees the hello, tells `FallbackP384` whether it is needed. rustls calls both within one synchronous function.

use std::cell::Cell;
use std::sync::Arc;

use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SupportedKxGroup};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{Error, NamedGroup, ProtocolVersion, ServerConfig, SupportedProtocolVersion};

thread_local! {
    /// Whether the client hello that this thread is handling offers X25519 or P-256.
    static OFFERS_FAST_GROUP: Cell<bool> = const { Cell::new(false) };
}

/// Returns rustls's provider for ring, which has no post-quantum key exchange. Servers use [`server_config`].
pub fn crypto_provider() -> Arc<CryptoProvider> {
    provider_with(SECP384R1)
}

/// Builds a server's configuration. `clients` decides whether client certificates are requested, and verifies them.
pub fn server_config(
    versions: &[&'static SupportedProtocolVersion],
    clients: Arc<dyn ClientCertVerifier>,
    certificate: Arc<dyn ResolvesServerCert>,
) -> Result<ServerConfig, Error> {
    let builder = ServerConfig::builder_with_provider(provider_with(&FallbackP384)).with_protocol_versions(versions)?;
    Ok(builder.with_client_cert_verifier(clients).with_cert_resolver(Arc::new(GroupObserver(certificate))))
}

#[expect(deprecated, reason = "the programs use ring elsewhere too, and a second library would add to their size")]
fn provider_with(p384: &'static dyn SupportedKxGroup) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { kx_groups: vec![X25519, SECP256R1, p384], ..rustls::crypto::ring::default_provider() })
}

/// A certificate resolver that sets [`OFFERS_FAST_GROUP`].
#[derive(Debug)]
struct GroupObserver(Arc<dyn ResolvesServerCert>);

impl ResolvesServerCert for GroupObserver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let offered = hello.named_groups().unwrap_or_default();
        OFFERS_FAST_GROUP.set(offered.contains(&NamedGroup::X25519) || offered.contains(&NamedGroup::secp256r1));
        self.0.resolve(hello)
    }
}

/// P-384, usable only if the client offers no faster group.
#[derive(Debug)]
struct FallbackP384;

impl SupportedKxGroup for FallbackP384 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        SECP384R1.start()
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp384r1
    }

    fn usable_for_version(&self, _: ProtocolVersion) -> bool {
        !OFFERS_FAST_GROUP.get()
    }
}
