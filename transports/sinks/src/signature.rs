//! Signatures by the Standard Webhooks specification.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use ring::rand::SecureRandom;

const SECRET_PREFIX: &str = "whsec_";

/// Generates a signing secret; `None`: the system has no random numbers.
pub fn new_secret(random: &dyn SecureRandom) -> Option<String> {
    let mut key = [0; 32];
    random.fill(&mut key).ok()?;
    Some(format!("{SECRET_PREFIX}{}", STANDARD.encode(key)))
}

/// The value of the `webhook-signature` header; `None`: the secret is malformed.
pub(crate) fn sign(secret: &str, id: &str, timestamp_s: i64, body: &str) -> Option<String> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(secret.strip_prefix(SECRET_PREFIX)?).ok()?);
    Some(format!("v1,{}", STANDARD.encode(hmac::sign(&key, format!("{id}.{timestamp_s}.{body}").as_bytes()))))
}
