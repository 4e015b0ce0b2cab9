//! Checks the expiry of the node's certificate and of the trusted CA.

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use twin_client::http::Uri;
use twin_small_file::{read_given_file, trusted_certificates};

use super::finding::{DoctorFindings, FindingSeverity};
use crate::failure::CommandError;
use crate::limits::{CA_BYTES_MAX, CERTIFICATE_DAYS_MIN, CONNECT_TIMEOUT};

const DAY_S: i64 = 24 * 3600;

/// Checks the certificates' expiry, if the connection uses TLS. Other certificate errors have already been reported.
pub(super) fn check(
    findings: &mut DoctorFindings,
    base: &str,
    ca: Option<&Path>,
    here: Timestamp,
) -> Result<(), CommandError> {
    if !base.starts_with("https:") {
        return Ok(());
    }

    let pem = match ca {
        Some(ca) => read_given_file(ca, CA_BYTES_MAX).ok(),
        None => trusted_certificates(&["SSL_CERT_FILE"], CA_BYTES_MAX).ok().map(|(_, pem)| pem),
    };
    let roots: Vec<_> = CertificateDer::pem_slice_iter(&pem.unwrap_or_default()).filter_map(Result::ok).collect();
    let leaf = served(base, &roots);

    // Check the CAs only if they were given explicitly: the system's bundle has CAs that are unrelated to the node.
    let own_roots = roots.iter().filter(|_| ca.is_some());
    let ends =
        leaf.iter().map(|der| ("the node's certificate", der)).chain(own_roots.map(|der| ("the CA certificate", der)));
    let first = ends.filter_map(|(whose, der)| Some((twin_x509::not_after(der)?, whose))).min_by_key(|(end, _)| *end);
    let Some((end, whose)) = first else {
        let remedy = "inspect the certificate with `openssl s_client`";
        return findings.add(
            FindingSeverity::Warning,
            "certificate",
            "cannot read the certificate's expiry date",
            remedy,
        );
    };

    let days = (end.get() / 1000 - here.as_second()) / DAY_S;
    if days >= CERTIFICATE_DAYS_MIN {
        return findings.fine("certificate", &format!("{whose} is the next to expire, in {days} days"));
    }
    let remedy = "issue a new certificate, distribute its CA to clients and gateways, then restart the node";
    findings.add(FindingSeverity::Warning, "certificate", &format!("{whose} expires in {days} days"), remedy)
}

/// The certificate that the node presents.
fn served(base: &str, roots: &[CertificateDer<'static>]) -> Option<CertificateDer<'static>> {
    let uri: Uri = base.parse().ok()?;
    let host = uri.host()?.trim_start_matches('[').trim_end_matches(']').to_owned();
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots.iter().cloned());
    let config = ClientConfig::builder_with_provider(twin_tls_client::crypto_provider())
        .with_safe_default_protocol_versions()
        .ok()?
        .with_root_certificates(store)
        .with_no_client_auth();
    let mut connection = ClientConnection::new(Arc::new(config), ServerName::try_from(host).ok()?).ok()?;
    let mut stream = crate::probes::connect(base, CONNECT_TIMEOUT)?;
    stream.set_read_timeout(Some(CONNECT_TIMEOUT)).ok()?;
    while connection.is_handshaking() {
        connection.complete_io(&mut stream).ok()?;
    }
    connection.send_close_notify();
    // It does not matter whether the node receives the close_notify.
    let _ = connection.write_tls(&mut stream).and_then(|_| stream.flush());
    connection.peer_certificates()?.first().map(|der| der.clone().into_owned())
}
