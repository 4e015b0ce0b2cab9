//! A gateway's Ed25519 key: generation, signing and signature verification.

use std::fmt;

use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};

use crate::entropy::{Entropy, EntropyError, random_array};

/// Length of a gateway's secret: an Ed25519 seed.
pub const SECRET_BYTES: usize = 32;
/// Length of an Ed25519 public key.
pub const PUBLIC_KEY_BYTES: usize = 32;

/// A secret has the wrong length. The field is the length found, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a gateway secret must be {SECRET_BYTES} bytes (44 characters in base64), got {0}")]
pub struct SecretError(pub usize);

/// The seed of a gateway's Ed25519 key pair. Never shown by `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct GatewaySecret([u8; SECRET_BYTES]);

impl GatewaySecret {
    /// Generates a random secret.
    pub fn generate(entropy: &dyn Entropy) -> Result<Self, EntropyError> {
        random_array(entropy).map(Self)
    }

    /// Creates a secret from its bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SecretError> {
        bytes.try_into().map(Self).map_err(|_| SecretError(bytes.len()))
    }

    /// Returns the secret's raw bytes, for writing the credentials file.
    pub fn as_bytes(&self) -> &[u8; SECRET_BYTES] {
        &self.0
    }

    /// The public key, which the node stores.
    pub fn public_key(&self) -> [u8; PUBLIC_KEY_BYTES] {
        let mut out = [0; PUBLIC_KEY_BYTES];
        out.copy_from_slice(self.key_pair().public_key().as_ref());
        out
    }

    /// Signs `input`, and returns the 64-byte Ed25519 signature.
    pub fn sign(&self, input: &[u8]) -> Vec<u8> {
        self.key_pair().sign(input).as_ref().to_vec()
    }

    fn key_pair(&self) -> Ed25519KeyPair {
        // Fails only for a seed of another length, which the type rules out.
        Ed25519KeyPair::from_seed_unchecked(&self.0).expect("a seed of 32 bytes makes a key pair")
    }
}

impl fmt::Debug for GatewaySecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GatewaySecret(hidden)")
    }
}

/// Whether `signature` is a valid signature of `input` under `public_key`.
pub fn verify(public_key: &[u8; PUBLIC_KEY_BYTES], input: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, public_key).verify(input, signature).is_ok()
}
