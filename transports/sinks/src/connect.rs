//! Opens connections to one receiver: TCP, a proxy's tunnel, and TLS.

use std::io;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use twin_automation::{SinkTarget, SinkTls};
use twin_small_file::trusted_certificates;
use twin_tls_client::{Identity, Trusted, client_config, explain};
use twin_transports::connector::connect_tcp;
use twin_transports::http_proxy::HttpProxy;

use crate::endpoint::Endpoint;
use crate::error::SendError;
use crate::limits::{KEY_BYTES_MAX, PEM_BYTES_MAX};

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for S {}

/// A sink's TLS settings: the trusted CA certificates, and the client certificate and key.
pub struct TlsSettings {
    /// The CA certificates to trust. If `None`, the system's certificates are trusted.
    trusted: Option<Trusted>,
    identity: Option<Identity>,
}

impl TlsSettings {
    /// Creates settings that trust the PEM certificates in `ca`, or the system's trust store if `ca` is `None`.
    pub(crate) fn trusting(ca: Option<&str>) -> Result<Self, String> {
        let trusted = ca.map(|pem| Trusted::from_pem(pem.as_bytes())).transpose().map_err(|why| format!("ca {why}"))?;
        Ok(Self { trusted, identity: None })
    }

    /// Returns whether the sink has its own CA certificates or a client certificate.
    pub(crate) const fn is_custom(&self) -> bool {
        self.trusted.is_some() || self.identity.is_some()
    }

    /// Parses and validates the settings.
    ///
    /// # Errors
    /// Returns the name of the invalid member, and a message that does not quote its value.
    pub fn parse(tls: &SinkTls, target: &SinkTarget) -> Result<Self, (&'static str, String)> {
        let wrong = |member: &'static str, why: &str| (member, format!("{member} {why}"));
        let is_tls = ["https:", "mqtts:", "smtp"].iter().any(|scheme| target.endpoint.starts_with(scheme));
        if !is_tls && *tls != SinkTls::default() {
            return Err(wrong("url", "must begin with https:// or mqtts:// to use certificates"));
        }
        let trusted = tls.ca.as_ref().map(|pem| Trusted::from_pem(pem.as_bytes())).transpose();
        let trusted = trusted.map_err(|why| wrong("ca", &why))?;
        let identity = match (&tls.client_certificate, &target.client_key) {
            (None, None) => None,
            (None, Some(_)) => return Err(wrong("clientCertificate", "is required with clientKey")),
            (Some(_), None) => return Err(wrong("clientKey", "is required with clientCertificate")),
            (_, Some(key)) if key.len() > KEY_BYTES_MAX => {
                return Err(wrong("clientKey", &format!("exceeds the limit of {KEY_BYTES_MAX} bytes")));
            }
            (Some(chain), Some(key)) => {
                Some(Identity::from_pem(chain, key).map_err(|why| wrong("clientCertificate", &why))?)
            }
        };
        Ok(Self { trusted, identity })
    }
}

/// The settings for connecting to a receiver. A route connects only to the endpoint's host or to the proxy.
pub(crate) struct Route {
    pub(crate) endpoint: Endpoint,
    pub(crate) proxy: Option<HttpProxy>,
    pub(crate) tls: TlsSettings,
}

impl Route {
    /// Returns the proxy, if requests are sent to it as plain HTTP for forwarding. For a TLS endpoint, a proxy only
    /// provides a tunnel.
    pub(crate) fn forwarding_proxy(&self) -> Option<&HttpProxy> {
        self.proxy.as_ref().filter(|_| !self.endpoint.is_tls())
    }

    pub(crate) async fn connect(&self) -> Result<Box<dyn Stream>, SendError> {
        let endpoint = &self.endpoint;
        let tcp = self.connect_tcp().await.map_err(|cause| {
            let through = self.proxy.as_ref().map_or_default(|proxy| format!(" through the proxy {proxy}"));
            SendError::connection(&format!("cannot connect to {endpoint}{through}"), cause.to_string())
        })?;
        if endpoint.is_tls() { self.start_tls(Box::new(tcp)).await } else { Ok(Box::new(tcp)) }
    }

    pub(crate) async fn start_tls(&self, tcp: Box<dyn Stream>) -> Result<Box<dyn Stream>, SendError> {
        let endpoint = &self.endpoint;
        let name =
            ServerName::try_from(endpoint.host()).map_err(|error| SendError::Configuration(error.to_string()))?;
        let trusted = match &self.tls.trusted {
            Some(own) => own.clone(),
            // Load the system's certificates for each connection, so that a new CA needs no restart.
            None => tokio::task::spawn_blocking(system_trust)
                .await
                .unwrap_or_else(|error| Err(error.to_string()))
                .map_err(SendError::Configuration)?,
        };
        let connector = TlsConnector::from(client_config(trusted, self.tls.identity.clone()));
        let failed = |error: io::Error| {
            SendError::connection(&format!("TLS handshake with {endpoint} failed"), explain(&error, "the sink's `ca`"))
        };
        Ok(Box::new(connector.connect(name, tcp).await.map_err(failed)?))
    }

    async fn connect_tcp(&self) -> io::Result<TcpStream> {
        let receiver = self.endpoint.host_and_port();
        match &self.proxy {
            None => connect_tcp(&receiver).await,
            Some(proxy) if self.endpoint.is_tls() => proxy.tunnel(&receiver).await,
            Some(proxy) => connect_tcp(&proxy.to_string()).await,
        }
    }
}

fn system_trust() -> Result<Trusted, String> {
    let (file, pem) = trusted_certificates(&["SSL_CERT_FILE"], PEM_BYTES_MAX).map_err(|error| error.to_string())?;
    Trusted::from_pem(&pem).map_err(|why| format!("{} {why}", file.display()))
}
