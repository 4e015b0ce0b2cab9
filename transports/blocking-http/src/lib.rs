//! The setup of the blocking HTTP client, ureq. Callers add their timeouts.
//!
//! **Invariant:** by default a request, with its credentials, reaches only the server in its URL: no redirect is
//! followed, and no proxy is used.
//!
//! `twin-client`, `twinctl`, `twind health` and the trace exporter use ureq, which needs no runtime. Async callers use
//! hyper through `twin-http`, since ureq would need a thread for each open stream.

use std::io::{self, Read as _};

use ureq::config::ConfigBuilder;
use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, TlsConfigBuilder, parse_pem};
use ureq::typestate::AgentScope;
use ureq::{Agent, Body};

/// Returns a configuration builder for a client that returns a response for every HTTP status, including error
/// statuses.
pub fn config(tls: TlsConfigBuilder) -> ConfigBuilder<AgentScope> {
    let tls = tls.unversioned_rustls_crypto_provider(twin_tls_client::crypto_provider());
    Agent::config_builder().tls_config(tls.build()).http_status_as_error(false).max_redirects(0).proxy(None)
}

/// Returns a TLS configuration builder that trusts only `roots`. Without roots, only plain HTTP works.
pub fn trusting(roots: &[Certificate<'static>]) -> TlsConfigBuilder {
    TlsConfig::builder().root_certs(RootCerts::new_with_certs(roots))
}

/// Parses the certificates of a PEM bundle. Skips entries that are malformed or are not certificates, since some
/// systems' bundles contain such entries.
pub fn certificates(pem: &[u8]) -> Vec<Certificate<'static>> {
    parse_pem(pem)
        .filter_map(|item| if let Ok(PemItem::Certificate(certificate)) = item { Some(certificate) } else { None })
        .collect()
}

/// Reads a whole body, and fails if it exceeds `bytes_max`.
pub fn read_body(body: Body, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    body.into_with_config().limit(bytes_max).reader().read_to_end(&mut bytes)?;
    Ok(bytes)
}
