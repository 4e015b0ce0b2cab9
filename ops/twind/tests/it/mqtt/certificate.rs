//! Generates device certificates and CAs for tests.

use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use twin_transports::auth::{hex, read_certificate};

pub struct Certificate {
    pub pem: String,
    pub file: PathBuf,
    pub key_file: PathBuf,
    der: CertificateDer<'static>,
    key: KeyPair,
}

impl Certificate {
    /// Creates a self-signed certificate with a new key.
    pub fn new(dir: &Path, name: &str) -> Self {
        Self::ending(dir, name, KeyPair::generate().unwrap(), 2035)
    }

    /// Creates another certificate for the same key, which expires at the start of `year`.
    pub fn renewed(&self, dir: &Path, name: &str, year: i32) -> Self {
        Self::ending(dir, name, KeyPair::try_from(self.key.serialize_der()).unwrap(), year)
    }

    fn ending(dir: &Path, name: &str, key: KeyPair, year: i32) -> Self {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        Self::saved(dir, name, &params.self_signed(&key).unwrap(), key)
    }

    fn saved(dir: &Path, name: &str, certificate: &rcgen::Certificate, key: KeyPair) -> Self {
        let (file, key_file) = (dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")));
        std::fs::write(&file, certificate.pem()).unwrap();
        std::fs::write(&key_file, key.serialize_pem()).unwrap();
        Self { pem: certificate.pem(), file, key_file, der: certificate.der().clone(), key }
    }

    /// The SHA-1 thumbprint, by which IoT Hub identifies a certificate.
    pub fn thumbprint(&self) -> String {
        hex(&read_certificate(&self.der).unwrap().thumbprints.sha1).to_uppercase()
    }

    /// The certificate chain and private key, for a rustls client.
    pub fn identity(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        (vec![self.der.clone()], PrivateKeyDer::try_from(self.key.serialize_der()).unwrap())
    }
}

/// A CA that issues devices' certificates.
pub struct Authority {
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
}

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let mut params = named(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        Self { pem: params.self_signed(&key).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    /// Issues a certificate with this common name, after `adjust` has edited its parameters.
    pub fn issue(&self, dir: &Path, name: &str, adjust: impl FnOnce(&mut CertificateParams)) -> Certificate {
        let mut params = named(name);
        params.use_authority_key_identifier_extension = true;
        adjust(&mut params);
        let key = KeyPair::generate().unwrap();
        Certificate::saved(dir, name, &params.signed_by(&key, &self.issuer).unwrap(), key)
    }
}
