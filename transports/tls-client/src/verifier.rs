//! Verifies a server's certificate as rustls does, but also accepts a certificate that is itself in the trusted set.
//!
//! `openssl req -x509` marks a self-signed certificate as a CA. curl, Go and Python accept such a certificate from a
//! server, but rustls does not.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

#[derive(Debug)]
pub(crate) struct Verifier {
    chains: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    /// Creates a verifier. Returns `None` if `roots` is empty.
    pub(crate) fn new(roots: RootCertStore, trusted: Vec<CertificateDer<'static>>) -> Option<Self> {
        let chains = WebPkiServerVerifier::builder_with_provider(roots.into(), crate::crypto_provider());
        Some(Self { chains: chains.build().ok()?, trusted })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.chains.verify_server_cert(own, intermediates, name, ocsp, now) {
            // The certificate itself is trusted. webpki checks the validity period before the issuer, so only the host
            // name remains to be checked.
            Err(Error::InvalidCertificate(error)) if lacks_issuer(&error) && self.trusted.contains(own) => {
                verify_server_name(&ParsedCertificate::try_from(own)?, name).map(|()| ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

fn lacks_issuer(error: &CertificateError) -> bool {
    match error {
        CertificateError::Other(other) => matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)),
        other => matches!(other, CertificateError::UnknownIssuer),
    }
}

/// Describes a failed handshake and how to fix it. `setting` is the name of the setting that holds the trusted
/// certificates.
pub fn explain(error: &io::Error, setting: &str) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(why)) if lacks_issuer(why) || *why == CertificateError::BadSignature => {
            format!("invalid peer certificate: it is not trusted; put it, or the certificate of its CA, into {setting}")
        }
        Some(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
            format!("{error}; the host must be in the certificate's subjectAltName")
        }
        Some(Error::InvalidCertificate(CertificateError::Other(other)))
            if matches!(other.0.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion)) =>
        {
            "invalid peer certificate: it must be X.509 v3, with the host in its subjectAltName".to_owned()
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

    use super::*;

    /// Returns parameters for a certificate that is marked as a CA, as `openssl req -x509` does.
    fn marked_as_ca(name: &str) -> CertificateParams {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    fn self_signed(params: &CertificateParams) -> CertificateDer<'static> {
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
    }

    fn verify(shown: &CertificateDer<'_>, trusted: &CertificateDer<'static>) -> Result<(), String> {
        let mut roots = RootCertStore::empty();
        roots.add(trusted.clone()).unwrap();
        let verifier = Verifier::new(roots, vec![trusted.clone()]).unwrap();
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_hours(500_000));
        let verified = verifier.verify_server_cert(shown, &[], &"tsdb".try_into().unwrap(), &[], now);
        verified.map(drop).map_err(|error| explain(&io::Error::other(error), "ca"))
    }

    #[test]
    fn a_self_signed_certificate_must_be_trusted_valid_and_name_the_host() {
        let own = self_signed(&marked_as_ca("tsdb"));
        assert_eq!(verify(&own, &own), Ok(()));
        assert!(verify(&self_signed(&marked_as_ca("tsdb")), &own).unwrap_err().contains("not trusted; put it"));

        let other = self_signed(&marked_as_ca("other"));
        assert!(verify(&other, &other).unwrap_err().contains("subjectAltName"));

        let mut params = marked_as_ca("tsdb");
        params.not_after = date_time_ymd(2020, 1, 1);
        let expired = self_signed(&params);
        assert!(verify(&expired, &expired).unwrap_err().contains("expired"));
    }

    #[test]
    fn an_issued_certificate_is_trusted_by_its_ca_or_by_itself() {
        let key = KeyPair::generate().unwrap();
        let ca = marked_as_ca("ca").self_signed(&key).unwrap().into();
        let params = CertificateParams::new(["tsdb".to_owned()]).unwrap();
        let issued = params.signed_by(&KeyPair::generate().unwrap(), &Issuer::new(marked_as_ca("ca"), key));
        let issued = issued.unwrap().into();
        assert_eq!(verify(&issued, &ca), Ok(()));
        assert_eq!(verify(&issued, &issued), Ok(()));
        assert!(verify(&issued, &self_signed(&marked_as_ca("ca"))).unwrap_err().contains("not trusted"));
    }
}
