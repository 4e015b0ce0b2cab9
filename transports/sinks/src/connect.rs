//! TCP connections, with TLS by the system's trusted certificates or those of `SSL_CERT_FILE`.

use std::sync::Arc;

use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use twin_small_file::trusted_certificates;

use crate::endpoint::Endpoint;
use crate::error::SendError;
use crate::limits::PEM_BYTES_MAX;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(crate) async fn connect(endpoint: &Endpoint) -> Result<Box<dyn Stream>, SendError> {
    let failed = |error| SendError::connection(&format!("cannot connect to {endpoint}"), error);
    let tcp = TcpStream::connect((endpoint.host(), endpoint.port())).await.map_err(failed)?;
    tcp.set_nodelay(true).map_err(failed)?;
    if !endpoint.is_tls() {
        return Ok(Box::new(tcp));
    }
    let name = ServerName::try_from(endpoint.host()).map_err(|error| SendError::Configuration(error.to_string()))?;
    // Read for each connection, so that a new CA needs no restart.
    let config = tokio::task::spawn_blocking(tls_config).await.unwrap_or_else(|error| Err(error.to_string()));
    let connector = TlsConnector::from(Arc::new(config.map_err(SendError::Configuration)?));
    let tls = connector.connect(name, tcp).await;
    Ok(Box::new(tls.map_err(|error| SendError::connection(&format!("TLS handshake with {endpoint} failed"), error))?))
}

fn tls_config() -> Result<ClientConfig, String> {
    let (file, pem) = trusted_certificates(&["SSL_CERT_FILE"], PEM_BYTES_MAX).map_err(|error| error.to_string())?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
    if roots.is_empty() {
        return Err(format!("{} contains no certificate", file.display()));
    }
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}
