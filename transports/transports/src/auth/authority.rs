//! Verifies a client's certificate against a CA that an operator has registered.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use twin_core::numbers::WallTime;
use twin_core::time_text::rfc3339;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::certificate::{chain_of, read_certificate};

/// Parses a CA's PEM certificate, and returns it in DER. Refuses a text with several certificates, since it would be
/// unclear which of them to trust.
pub fn authority_from_pem(pem: &str) -> Result<Vec<u8>, String> {
    if pem.contains("PRIVATE KEY-----") {
        return Err("the PEM text contains a private key: send only the CA's certificate".to_owned());
    }
    let [certificate] = &chain_of(pem).map_err(|error| error.to_string())?[..] else {
        return Err("there are several certificates: give only that of the root or intermediate CA to trust".to_owned());
    };
    read_certificate(certificate).map_err(|error| error.to_string())?;
    anchor_from_trusted_cert(certificate).map_err(explain)?;
    // Require a CA certificate. webpki trusts any anchor, so registering a device's certificate would let that device
    // issue certificates for the whole group.
    if !twin_x509::is_ca(certificate) {
        return Err("this is not the certificate of a CA: its basic constraints lack CA:TRUE".to_owned());
    }
    Ok(certificate.to_vec())
}

/// The common name and the expiry of a CA's certificate in DER.
pub fn describe_authority(authority: &[u8]) -> (Option<&str>, Option<WallTime>) {
    (twin_x509::common_name(authority), twin_x509::not_after(authority))
}

/// Verifies that the CA has issued the chain's first certificate for client authentication, and returns that
/// certificate's common name.
///
/// `Ok(None)` means that the chain does not lead to this CA. An error explains why the certificate cannot be used.
pub fn verify_issued<'a>(
    chain: &'a [CertificateDer<'_>],
    authority: &[u8],
    now: WallTime,
) -> Result<Option<&'a str>, String> {
    let Some((own, intermediates)) = chain.split_first() else { return Ok(None) };
    let anchor = CertificateDer::from(authority);
    let anchors = [anchor_from_trusted_cert(&anchor).map_err(explain)?];
    let algorithms = twin_tls_client::crypto_provider().signature_verification_algorithms.all;
    let time = UnixTime::since_unix_epoch(Duration::from_millis(now.get().max(0).cast_unsigned()));
    let certificate = EndEntityCert::try_from(own).map_err(explain)?;
    match certificate.verify_for_usage(algorithms, &anchors, intermediates, time, KeyUsage::client_auth(), None, None) {
        Ok(_) => {}
        Err(webpki::Error::UnknownIssuer) => return Ok(None),
        Err(error) => return Err(explain(error)),
    }
    // Check the CA's expiry here, because webpki ignores the validity period of a trust anchor.
    if let Some(expiry) = twin_x509::not_after(authority).filter(|expiry| *expiry <= now) {
        return Err(format!("the group's CA expired at {}", rfc3339(expiry)));
    }
    twin_x509::common_name(own).map(Some).ok_or_else(|| "the certificate must have exactly one common name".to_owned())
}

fn explain(error: webpki::Error) -> String {
    match error {
        webpki::Error::CertExpired { .. } => "a certificate in the chain has expired".to_owned(),
        webpki::Error::CertNotValidYet { .. } => "a certificate in the chain is not valid yet".to_owned(),
        webpki::Error::RequiredEkuNotFoundContext(_) => {
            "the certificate's extended key usage lacks clientAuth".to_owned()
        }
        webpki::Error::CaUsedAsEndEntity => "the device's certificate is marked as a CA".to_owned(),
        webpki::Error::UnsupportedCertVersion => {
            "a CA admits only certificates of X.509 version 3: reissue this one, or register it for its device"
                .to_owned()
        }
        error => format!("the certificate chain is invalid: {error}"),
    }
}
