//! Optional client certificates in TLS.

use std::fmt;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError as TlsCertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};

use super::certificate::{CertificateError, check_chain, read_certificate};

/// Requests a client certificate, but accepts clients without one.
///
/// **Why that is safe.** TLS verifies that the client holds the private key of the certificate that it presents:
/// [`Self::verify_tls13_signature`] checks the client's signature over this handshake's transcript. So a client cannot
/// present another client's certificate, or replay a proof. Whether the key is registered is checked later, when the
/// hello names the gateway (`server/handshake.rs`). A certificate alone grants no access.
#[derive(Debug)]
pub(crate) struct OptionalClientCertVerifier(WebPkiSupportedAlgorithms);

impl OptionalClientCertVerifier {
    pub(crate) fn new(algorithms: WebPkiSupportedAlgorithms) -> Arc<Self> {
        Arc::new(Self(algorithms))
    }
}

impl ClientCertVerifier for OptionalClientCertVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    /// Checks the chain's size, which bounds the connection's memory, and the key's type. Dates and names are not
    /// checked.
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain: Vec<CertificateDer<'_>> =
            std::iter::once(end_entity).chain(intermediates).map(|der| CertificateDer::from(&**der)).collect();
        check_chain(&chain).map_err(refused)?;
        read_certificate(end_entity).map_err(refused)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // Verify the signature here, because rustls checks a signature against a raw public key only for TLS 1.3. In
        // TLS 1.2 a signature scheme may stand for several curves, so try each of the scheme's algorithms.
        let spki = key_of(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&spki).map_err(|_| TlsCertificateError::BadEncoding)?;
        let schemes = self.0.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(TlsCertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key_of(certificate)?, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// An error whose `Debug` output is its message. QUIC sends the text of a TLS error to the peer, and rustls formats
/// custom errors with `Debug`.
struct ReadableCertificateError(CertificateError);

impl fmt::Debug for ReadableCertificateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Display for ReadableCertificateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl std::error::Error for ReadableCertificateError {}

fn refused(error: CertificateError) -> Error {
    Error::InvalidCertificate(TlsCertificateError::Other(OtherError(Arc::new(ReadableCertificateError(error)))))
}

/// Extracts the public key that verifies the handshake's signature, from a certificate of any X.509 version. This is
/// the key that the node pins.
fn key_of<'a>(certificate: &'a CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    Ok(twin_x509::subject_public_key_info(certificate).ok_or(TlsCertificateError::BadEncoding)?.into())
}
