//! `twind health`: asks the local node whether a write would commit now. It is meant for containers, whose images
//! include no other HTTP client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustls::CertificateError::{BadSignature, ExpiredContext, NotValidYetContext};
use twin_blocking_http::{config, trusting};
use twin_small_file::read_small_file;
use ureq::Body;
use ureq::http::Response;
use ureq::tls::{Certificate, TlsConfig, TlsConfigBuilder};

use crate::cli::HealthArgs;

/// Timeout of a request: well below the 30 s after which a container runtime abandons a health check.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of the node's CA certificate file, which has about 600 bytes.
const CA_BYTES_MAX: u64 = 64 * 1024;
/// Maximum number of bytes read from the response body.
const ANSWER_BYTES_MAX: u64 = 16 * 1024;

/// Fails unless the node is ready.
pub(crate) fn run(args: &HealthArgs) -> anyhow::Result<()> {
    let url = format!("{}/readyz", base(args.http));
    let roots = if args.http.ip().is_loopback() { Vec::new() } else { vec![ca(&args.data_dir)?] };
    let response = match get(&url, trusting(&roots)) {
        // Retry without verification: the names and the issuer of `--tls-cert` are unknown here, and the request holds
        // no secret.
        Err(error) if is_foreign_certificate(&error) => get(&url, TlsConfig::builder().disable_verification(true)),
        response => response,
    };
    let mut response = response.with_context(|| format!("no response from the node at {url}"))?;

    match response.status().as_u16() {
        200 => Ok(()),
        status => {
            let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX);
            let said: serde_json::Value = body.read_json().unwrap_or_default();
            let why = said["detail"].as_str().map_or_default(|why| format!(": {why}"));
            bail!("the node is not ready ({status} at {url}){why}")
        }
    }
}

fn get(url: &str, tls: TlsConfigBuilder) -> Result<Response<Body>, ureq::Error> {
    config(tls).timeout_global(Some(TIMEOUT)).build().new_agent().get(url).call()
}

/// Returns true if the server's certificate is within its validity period, but was not issued by any node's CA. All
/// nodes' CAs have the same name, so a certificate from another node's CA fails with a bad signature instead.
fn is_foreign_certificate(error: &ureq::Error) -> bool {
    let error = match error {
        ureq::Error::Rustls(error) => Some(error),
        ureq::Error::Io(error) => error.get_ref().and_then(|inner| inner.downcast_ref()),
        _ => None,
    };
    matches!(error, Some(rustls::Error::InvalidCertificate(why)) if !matches!(why, BadSignature | ExpiredContext { .. } | NotValidYetContext { .. }))
}

/// The base URL for local requests to a node that listens on `http`. As in `twind serve`, non-loopback addresses use
/// TLS.
fn base(http: SocketAddr) -> String {
    let ip = match http.ip() {
        ip if ip.is_loopback() => return format!("http://{http}"),
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    format!("https://{}", SocketAddr::new(ip, http.port()))
}

fn ca(data_dir: &Path) -> anyhow::Result<Certificate<'static>> {
    let path = data_dir.join("ca.pem");
    let pem = read_small_file(&path, CA_BYTES_MAX)
        .with_context(|| format!("cannot read the node's CA {}", path.display()))?;
    Certificate::from_pem(&pem).with_context(|| format!("{} contains no certificate", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_base_url_is_local_and_uses_tls_unless_the_node_listens_on_loopback() {
        for (listens, asked) in [
            ("127.0.0.1:8080", "http://127.0.0.1:8080"),
            ("[::1]:80", "http://[::1]:80"),
            ("0.0.0.0:8080", "https://127.0.0.1:8080"),
            ("[::]:8080", "https://[::1]:8080"),
            ("10.0.0.7:8080", "https://10.0.0.7:8080"),
        ] {
            assert_eq!(base(listens.parse().unwrap()), asked);
        }
    }
}
