//! Certificates and TLS configurations.
//!
//! A node creates its own CA at the first start. `ca.pem` is given to gateways and REST clients. `ca.key` has mode
//! 0600, and is sealed (encrypted) if the node has a sealing key. The node's certificate is issued at each start, and
//! at a reload that changes the CA. It lives only in memory, so it always carries the configured names. REST clients
//! may get a different certificate, loaded from files.
//!
//! **A gateway's verification of the node never depends on the wall clock**, since a gateway may boot with its clock
//! at 1970. The certificates that a node issues do not expire (RFC 5280 section 4.1.2.5: 9999-12-31), and a gateway
//! verifies them as of a fixed instant. Trust rests on the gateway's single pinned CA, not on dates.

mod ca;
mod error;
mod node_key;
mod sealed_key;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use ring::digest::{Context, SHA256};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use twin_core::numbers::WallTime;
use twin_tls_client::{crypto_provider, server_config};

pub use self::ca::{CaFiles, CaOptions, MissingCaPolicy, OwnCaRecord};
use self::ca::{ForeignCaPolicy, ca_params, open_ca, read_ca, read_if_there};
pub use self::error::TlsError;
pub use self::node_key::{NODE_KEY_FILE, NodeKey, PeerTls};
#[doc(hidden)]
pub use self::sealed_key::opened as opened_key;
pub use self::sealed_key::{CaKeyCipher, UnsealError};
use crate::auth::{ClientCertificate, OptionalClientCertVerifier};
use crate::reset::ResetKey;
use crate::swap::{CertificateFiles, SwappableCertificate};

/// Name of the protocol in TLS's ALPN. The number is the protocol's version.
pub const ALPN: &[u8] = b"twinmesh/1";
/// The ALPN name that a node offers instead of [`ALPN`] while it serves no gateways. TLS then refuses gateways at once,
/// and they try the next node. (With no name at all, TLS would accept every client.)
pub const STANDBY_ALPN: &[u8] = b"twinmesh-standby/1";
/// The name in a node's certificate unless configured otherwise. Gateways verify this name whatever address they dial.
pub const SERVER_NAME: &str = "twinmesh-node";

/// File name of the CA's certificate in the data directory.
pub const CA_FILE: &str = "ca.pem";
/// File name of the CA's private key.
pub const CA_KEY_FILE: &str = "ca.key";

/// The fixed time at which a gateway verifies certificates: 2026-01-01T00:00:00Z.
#[expect(clippy::duration_suboptimal_units, reason = "a Unix time")]
const VERIFIED_AS_OF: Duration = Duration::from_secs(1_767_225_600);

/// A node's CA and certificates. Gateways see a certificate issued by that CA. REST clients see the same certificate,
/// unless one is loaded from files.
pub struct NodeCertificates {
    dir: PathBuf,
    server_name: String,
    extra_names: Vec<String>,
    ca_pem: RwLock<String>,
    /// SHA-256 over the key and certificate of the issuing CA. Identifies the CA that signed the certificate presented
    /// to gateways.
    issued_by: RwLock<Vec<u8>>,
    quic: Arc<SwappableCertificate>,
    rest: Option<(CertificateFiles, Arc<SwappableCertificate>)>,
    reset_key: ResetKey,
    /// The CA options used for reloads. A reload fails on a missing CA instead of creating a new CA.
    ca: CaOptions,
}

/// The result of reloading the certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReloadedCertificates {
    /// The CA has changed: gateways need new credentials that contain it.
    pub ca_changed: bool,
    /// SHA-256 of the certificate that gateways see.
    pub quic_sha256: String,
    /// SHA-256 of the certificate that REST clients see, if the REST API uses TLS.
    pub rest_sha256: String,
}

impl std::fmt::Debug for NodeCertificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeCertificates").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}

impl NodeCertificates {
    /// Loads the CA from `dir` or creates it there, then issues the node's certificate for `server_name`, loopback and
    /// `extra_names` (host names or addresses).
    pub fn load_or_create(dir: &Path, server_name: &str, extra_names: &[String]) -> Result<Self, TlsError> {
        Self::open(dir, server_name, extra_names, CaOptions { absent: MissingCaPolicy::IsMade, seal: None, own: None })
    }

    /// Opens the certificates like [`Self::load_or_create`], with options for encrypting the CA's key, and for handling
    /// a CA that is missing or is not the directory's own.
    pub fn open(dir: &Path, server_name: &str, extra_names: &[String], ca: CaOptions) -> Result<Self, TlsError> {
        let (ca_key, ca_pem) = open_ca(dir, &ca, ForeignCaPolicy::IsRefused)?;
        let reset_key = ResetKey::derive(&ca_key.serialize_der());
        let issued_by = digest_of(&ca_key, &ca_pem);
        let quic = issue(ca_key, server_name, extra_names)?;
        check_trusted(&quic, &ca_pem, &dir.join(CA_FILE))?;
        Ok(Self {
            issued_by: RwLock::new(issued_by),
            dir: dir.to_owned(),
            server_name: server_name.to_owned(),
            extra_names: extra_names.to_vec(),
            ca_pem: RwLock::new(ca_pem),
            quic: SwappableCertificate::new(quic),
            rest: None,
            reset_key,
            ca: CaOptions { absent: MissingCaPolicy::IsRefused, ..ca },
        })
    }

    /// Serves the certificate in these files to REST clients and MQTT devices.
    pub fn with_rest_files(self, files: CertificateFiles) -> Result<Self, TlsError> {
        let loaded = files.load(&crypto_provider())?;
        // An expired or not yet valid certificate only causes a warning: gateways do not see this certificate, so it
        // must not prevent the node from serving them.
        if let Err(TlsError::Pair { path, message }) = files.check_dates(&loaded, UnixTime::now()) {
            tracing::warn!("{} {message}: REST clients and MQTT devices will refuse this node", path.display());
        }
        Ok(Self { rest: Some((files, SwappableCertificate::new(loaded))), ..self })
    }

    /// Rereads the files, issues a new certificate for gateways if the CA has changed, and serves the new certificates
    /// to new connections. The reload is atomic: on an error, the certificates in use stay.
    pub fn reload(&self) -> Result<ReloadedCertificates, TlsError> {
        let pem_path = self.dir.join(CA_FILE);
        if read_if_there(&pem_path)?.is_none() {
            return Err(TlsError::CaMissing { path: pem_path });
        }

        // Load the REST certificate before the CA. Opening a changed CA immediately records it as the directory's own
        // CA, so a bad REST certificate must fail the reload first.
        let load = |files: &CertificateFiles| {
            let loaded = files.load(&crypto_provider())?;
            files.check_dates(&loaded, UnixTime::now()).map(|()| loaded)
        };
        let rest = self.rest.as_ref().map(|(files, _)| load(files)).transpose()?;

        // Accept a changed CA: the operator who reloads has replaced the files on purpose, and the result reports the
        // change.
        let (ca_key, ca_pem) = open_ca(&self.dir, &self.ca, ForeignCaPolicy::IsAccepted)?;
        let issued_by = digest_of(&ca_key, &ca_pem);
        let quic = if issued_by == *self.issued_by.read() {
            // The CA is unchanged, so keep the certificate: clients that pin it would mistake a new certificate for
            // another node.
            None
        } else {
            let quic = issue(ca_key, &self.server_name, &self.extra_names)?;
            check_trusted(&quic, &ca_pem, &pem_path)?;
            Some(quic)
        };

        // Nothing can fail after this point.
        if let Some(quic) = quic {
            self.quic.swap(quic);
            *self.issued_by.write() = issued_by;
        }
        if let (Some(rest), Some((_, current))) = (rest, &self.rest) {
            current.swap(rest);
        }

        let ca_changed = std::mem::replace(&mut *self.ca_pem.write(), ca_pem.clone()) != ca_pem;
        if ca_changed {
            tracing::warn!(
                "ca.pem has changed: gateways that trust only the previous CA cannot connect until they get new credentials"
            );
        }

        let quic_sha256 = self.quic.fingerprint();
        let rest_sha256 = self.rest_certificate().fingerprint();
        Ok(ReloadedCertificates { ca_changed, quic_sha256, rest_sha256 })
    }

    /// PEM text of the CA, for credentials and REST clients.
    pub fn ca_pem(&self) -> String {
        self.ca_pem.read().clone()
    }

    /// The recorded fingerprint of the data directory's own CA (SHA-256 of its public key, in hexadecimal); `None` if
    /// there is no record.
    pub fn known_ca(&self) -> Result<Option<String>, TlsError> {
        self.ca.own.as_ref().map_or(Ok(None), |own| own.known())
    }

    /// Returns the names and contents of the CA's files for a backup. The key stays sealed if it is sealed on disk,
    /// unless `in_clear` is set. Fails if the files are not those of the CA in use, since such a backup could not be
    /// restored.
    pub fn ca_files(&self, in_clear: bool) -> Result<CaFiles, TlsError> {
        let (key, files) = read_ca(&self.dir, self.ca.seal.as_ref(), in_clear)?;
        if digest_of(&key, &files[0].1) != *self.issued_by.read() {
            return Err(TlsError::CaNotInUse { pem: self.dir.join(CA_FILE), key: self.dir.join(CA_KEY_FILE) });
        }
        Ok(files)
    }

    /// The name that gateways verify.
    pub fn server_name(&self) -> &str {
        &self.server_name
    }

    /// The QUIC endpoint's reset key, derived from the CA that the process started with. A reload does not change it.
    pub fn reset_key(&self) -> ResetKey {
        self.reset_key.clone()
    }

    fn rest_certificate(&self) -> &Arc<SwappableCertificate> {
        self.rest.as_ref().map_or(&self.quic, |(_, certificate)| certificate)
    }

    /// Builds the TLS configuration of the QUIC endpoint: TLS 1.3 only, and only the gateway protocol in ALPN. A client
    /// certificate is requested, but optional. There are no session tickets: sessions are long, and without resumption
    /// each connection has its own keys.
    ///
    /// **Invariant:** a client proves on every connection that it holds its certificate's key. Without tickets there is
    /// no resumption and no early data.
    pub fn quic_server_config(&self) -> Result<ServerConfig, TlsError> {
        let asked = OptionalClientCertVerifier::new(crypto_provider().signature_verification_algorithms);
        let mut config = server_config(&[&TLS13], asked, Arc::clone(&self.quic) as _)?;
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.send_tls13_tickets = 0;
        config.max_early_data_size = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }

    /// Builds the TLS configuration of the REST API.
    pub fn https_server_config(&self) -> Result<ServerConfig, TlsError> {
        https_server_config(Arc::clone(self.rest_certificate()))
    }

    /// The expiry times of the CA, and of the certificate that REST clients and MQTT devices see.
    pub fn expiries(&self) -> (Option<WallTime>, Option<WallTime>) {
        let ca = CertificateDer::from_pem_slice(self.ca_pem.read().as_bytes()).ok();
        (ca.and_then(|ca| twin_x509::not_after(&ca)), self.rest_certificate().expiry())
    }

    /// Builds the TLS configuration for MQTT devices, with the REST API's certificate. It allows TLS 1.2, since some
    /// SDKs support nothing newer. A client certificate is optional, but always requested, since AWS's SDKs abort the
    /// handshake otherwise. Sessions are not resumed.
    pub fn mqtt_server_config(&self) -> Result<ServerConfig, TlsError> {
        let asked = OptionalClientCertVerifier::new(crypto_provider().signature_verification_algorithms);
        let mut config = server_config(&[&TLS13, &TLS12], asked, Arc::clone(self.rest_certificate()) as _)?;
        config.alpn_protocols = vec![b"mqtt".to_vec(), b"x-amzn-mqtt-ca".to_vec()];
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }
}

impl CertificateFiles {
    /// Builds the TLS configuration of the REST API for a node that has no CA yet.
    pub fn https_server_config(&self) -> Result<ServerConfig, TlsError> {
        https_server_config(SwappableCertificate::new(self.load(&crypto_provider())?))
    }
}

fn https_server_config(certificate: Arc<SwappableCertificate>) -> Result<ServerConfig, TlsError> {
    let mut config = server_config(&[&TLS13, &TLS12], Arc::new(NoClientAuth), certificate)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

fn digest_of(ca_key: &KeyPair, ca_pem: &str) -> Vec<u8> {
    let mut context = Context::new(&SHA256);
    context.update(&ca_key.serialize_der());
    context.update(ca_pem.as_bytes());
    context.finish().as_ref().to_vec()
}

/// Generates a P-256 key. rcgen's default is P-384, which small devices may lack, and which slows every handshake.
fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Generates a key, and issues a server certificate for it.
fn issue(ca_key: KeyPair, server_name: &str, extra_names: &[String]) -> Result<CertifiedKey, TlsError> {
    let issuer = Issuer::new(ca_params(), ca_key);
    let mut names = vec![server_name.to_owned(), "localhost".into(), "127.0.0.1".into(), "::1".into()];
    names.extend(extra_names.iter().filter(|name| !names.contains(name)).cloned().collect::<Vec<_>>());
    let mut params = CertificateParams::new(names)?;
    set_no_expiry(&mut params);
    params.distinguished_name = named(server_name);
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let key = generate_key()?;
    let certificate = params.signed_by(&key, &issuer)?;
    let der = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    Ok(CertifiedKey::from_der(vec![certificate.der().clone()], der, &crypto_provider())?)
}

/// Checks that a gateway with this CA certificate would trust the node's certificate. A single corrupt character in the
/// CA's name would break that trust.
fn check_trusted(shown: &CertifiedKey, ca_pem: &str, path: &Path) -> Result<(), TlsError> {
    let believed = || {
        let roots = Arc::new(roots_of(ca_pem)?);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, crypto_provider()).build();
        let verifier = verifier.map_err(|error| TlsError::Pem { message: error.to_string() })?;
        // `issue` adds the name `localhost` to every certificate.
        let name = ServerName::try_from("localhost").map_err(|error| TlsError::Pem { message: error.to_string() })?;
        let as_of = UnixTime::since_unix_epoch(VERIFIED_AS_OF);
        verifier.verify_server_cert(shown.end_entity_cert()?, &[], &name, &[], as_of)?;
        Ok::<_, TlsError>(())
    };
    believed().map_err(|error| TlsError::CaDamaged {
        path: path.to_owned(),
        why: format!("a gateway that uses this CA certificate would not trust this node: {error}"),
    })
}

fn roots_of(ca_pem: &str) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        let certificate = certificate.map_err(|error| TlsError::Pem { message: error.to_string() })?;
        roots.add(certificate)?;
    }
    if roots.is_empty() {
        return Err(TlsError::Pem { message: "no certificate found".into() });
    }
    Ok(roots)
}

/// Builds a gateway's TLS configuration, which trusts the given CA (PEM text) and nothing else.
pub fn client_config(ca_pem: &str) -> Result<ClientConfig, TlsError> {
    client_config_as(ca_pem, None)
}

/// Builds the TLS configuration of a gateway that presents the certificate `shown`, if any. That certificate's dates
/// are not checked.
pub fn client_config_as(ca_pem: &str, shown: Option<&ClientCertificate>) -> Result<ClientConfig, TlsError> {
    let config = ClientConfig::builder_with_details(crypto_provider(), Arc::new(FixedTime))
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots_of(ca_pem)?);
    let mut config = match shown {
        Some(certificate) => config.with_client_auth_cert(certificate.chain(), certificate.key())?,
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    Ok(config)
}

/// Pairs a gateway's certificate with its key, and fails if they do not match.
pub(crate) fn certified(certificate: &ClientCertificate) -> Result<CertifiedKey, TlsError> {
    Ok(CertifiedKey::from_der(certificate.chain(), certificate.key(), &crypto_provider())?)
}

#[derive(Debug)]
struct FixedTime;

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(VERIFIED_AS_OF))
    }
}

fn set_no_expiry(params: &mut CertificateParams) {
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

#[cfg(test)]
mod tests {
    use rustls::SignatureScheme;

    use super::*;

    #[test]
    fn server_certificate_serves_a_client_that_knows_only_p256() {
        let issued = issue(generate_key().unwrap(), SERVER_NAME, &[]).unwrap();
        assert!(issued.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]).is_some());
    }
}
