//! Device keys, and the verification of tokens that are signed with them.
//!
//! A token is an HMAC, so the node needs the device's key. That key is derived from the master key or a group key, as
//! in Azure's enrolment groups, or was imported and is stored for the device.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use twin_core::credentials::AuthenticationMethod;
use twin_core::ids::TwinId;
use twin_core::numbers::WallTime;

use crate::limits::KEY_BYTES;
use crate::sas::SasToken;
use crate::text::url_decoded;

/// The key that the keys of a cluster's devices are derived from.
#[derive(Clone)]
pub struct MasterKey {
    present: hmac::Key,
    /// The previous master key. Device keys derived from it are still accepted.
    former: Option<hmac::Key>,
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MasterKey(..)")
    }
}

impl MasterKey {
    /// Creates a master key from its bytes.
    pub fn new(bytes: &[u8; 32]) -> Self {
        Self { present: hmac::Key::new(hmac::HMAC_SHA256, bytes), former: None }
    }

    /// Adds the previous master key, so that the device keys derived from it are still accepted.
    pub fn with_previous(self, former: Option<&[u8; 32]>) -> Self {
        Self { former: former.map(|bytes| hmac::Key::new(hmac::HMAC_SHA256, bytes)), ..self }
    }

    /// The key of a device: HMAC-SHA256 of its id.
    pub fn device(&self, device: &TwinId) -> DeviceKey {
        derived(&self.present, device)
    }

    /// All keys that are accepted for a device: [`Self::keys_of`] and, if the device uses a derived key, the key
    /// derived from the previous master key.
    pub(crate) fn accepted_keys_of(&self, device: &TwinId, proof: &AuthenticationMethod) -> Vec<DeviceKey> {
        let former =
            self.former.as_ref().filter(|_| *proof == AuthenticationMethod::DerivedKey).map(|key| derived(key, device));
        self.keys_of(device, proof).into_iter().chain(former).collect()
    }

    /// A device's keys; empty if it authenticates with a certificate.
    pub fn keys_of(&self, device: &TwinId, proof: &AuthenticationMethod) -> Vec<DeviceKey> {
        match proof {
            AuthenticationMethod::DerivedKey => vec![self.device(device)],
            AuthenticationMethod::Keys(keys) => keys.iter().cloned().map(DeviceKey).collect(),
            AuthenticationMethod::Certificate(_) | AuthenticationMethod::Thumbprints(_) => Vec::new(),
        }
    }
}

fn derived(master: &hmac::Key, device: &TwinId) -> DeviceKey {
    DeviceKey(hmac::sign(master, device.as_str().as_bytes()).as_ref().to_vec())
}

/// The symmetric key that a device authenticates with.
#[derive(Clone, PartialEq, Eq)]
pub struct DeviceKey(Vec<u8>);

impl fmt::Debug for DeviceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeviceKey(..)")
    }
}

/// Why a token or password is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TokenError {
    #[error("the password is not a SAS token: expected SharedAccessSignature sr=...&sig=...&se=...")]
    Form,
    #[error("the token was not issued for this device")]
    Device,
    #[error("the token is not signed with the device's key")]
    Signature,
    #[error("the token has expired according to this node's clock")]
    Ended,
    #[error("the password is not the device's key")]
    Password,
}

impl DeviceKey {
    /// Decodes an imported key from the base64 form used in connection strings. Returns `None` if `text` is not base64,
    /// or if the key has a length that Azure does not allow.
    pub fn from_base64(text: &str) -> Option<Self> {
        STANDARD.decode(text).ok().filter(|key| KEY_BYTES.contains(&key.len())).map(Self)
    }

    /// Derives a device's key from a group key.
    pub(crate) fn of_group(group_key: &[u8], device: &TwinId) -> Self {
        derived(&hmac::Key::new(hmac::HMAC_SHA256, group_key), device)
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The key's raw bytes.
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// Encodes the key in base64, as in a connection string.
    pub fn to_base64(&self) -> String {
        STANDARD.encode(&self.0)
    }

    /// Whether the password is this key in base64. Compares in constant time.
    pub(crate) fn matches_password(&self, password: &[u8]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        hmac::verify(&key, password, hmac::sign(&key, self.to_base64().as_bytes()).as_ref()).is_ok()
    }

    /// Checks that the token is for this device, was signed with this key, and has not expired.
    ///
    /// The host name in the token's resource is not checked, for two reasons. A device with an imported key may still
    /// use the host name of its former service. And the device may have connected through another node, whose host
    /// names this node does not know.
    pub(crate) fn check_token(&self, token: &str, device: &TwinId, now: WallTime) -> Result<(), TokenError> {
        self.check_token_of("/devices/", token, device, now)
    }

    /// Checks a token like [`Self::check_token`], for the provisioning service.
    pub(crate) fn check_registration_token(
        &self,
        token: &str,
        device: &TwinId,
        now: WallTime,
    ) -> Result<(), TokenError> {
        self.check_token_of("/registrations/", token, device, now)
    }

    fn check_token_of(&self, collection: &str, token: &str, device: &TwinId, now: WallTime) -> Result<(), TokenError> {
        let token = SasToken::parse(token).ok_or(TokenError::Form)?;
        if !token.is_signed_by(&self.0) {
            return Err(TokenError::Signature);
        }
        // Some SDKs URL-encode the id, and then encode the whole resource again.
        let is_named = |named: &str| named == device.as_str() || url_decoded(named).as_deref() == Some(device.as_str());
        // The example in Azure's documentation has the API version after the id.
        let named = token.resource().split_once(collection).and_then(|(_, rest)| rest.split("/api-version=").next());
        let is_of_device = named.is_some_and(is_named);
        match (is_of_device, token.has_ended(now)) {
            (false, _) => Err(TokenError::Device),
            (true, true) => Err(TokenError::Ended),
            (true, false) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(id: &str) -> (TwinId, DeviceKey) {
        let id = TwinId::new(id).unwrap();
        let key = MasterKey::new(&[7; 32]).device(&id);
        (id, key)
    }

    fn token(key: &DeviceKey, resource: &str, ends: &str) -> String {
        let signed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key.0), format!("{resource}\n{ends}").as_bytes());
        let signature = STANDARD.encode(signed).replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
        format!("SharedAccessSignature sr={resource}&sig={signature}&se={ends}")
    }

    #[test]
    fn token_is_valid_only_for_its_device_and_until_expiry() {
        let (lamp, key) = device("lamp-7");
        let at = |seconds: i64| WallTime::new(seconds * 1000);
        for resource in [
            "hub%2Fdevices%2Flamp-7",
            "hub%2fdevices%2flamp-7",
            "hub/devices/lamp-7",
            "hub/devices/lamp-7/api-version=1",
        ] {
            assert_eq!(key.check_token(&token(&key, resource, "100"), &lamp, at(99)), Ok(()));
        }
        let whole = token(&key, "hub%2Fdevices%2Flamp-7", "100");
        assert_eq!(key.check_token(&whole, &lamp, at(100)), Err(TokenError::Ended));
        assert_eq!(key.check_token(&whole.replace("se=100", "se=101"), &lamp, at(99)), Err(TokenError::Signature));
        assert_eq!(device("lamp-8").1.check_token(&whole, &lamp, at(99)), Err(TokenError::Signature));
        for resource in ["hub", "hub%2Fdevices%2Flamp-70", "hub%2Fdevices%2Flamp-7%2Fmodules%2Fm"] {
            assert_eq!(key.check_token(&token(&key, resource, "100"), &lamp, at(99)), Err(TokenError::Device));
        }
        for form in ["", "x", "SharedAccessSignature sr=a&se=1", "SharedAccessSignature sr=a&se=1&sig=%"] {
            assert_eq!(key.check_token(form, &lamp, at(1)), Err(TokenError::Form), "{form}");
        }
        assert!(
            key.matches_password(key.to_base64().as_bytes())
                && !key.matches_password(b"")
                && !key.matches_password(device("x").1.to_base64().as_bytes())
        );
    }

    #[test]
    fn token_may_double_encode_the_id_like_the_c_sharp_sdk() {
        let (lamp, key) = device("floor:2=lamp@7");
        let check = |resource: &str| key.check_token(&token(&key, resource, "100"), &lamp, WallTime::new(1));
        for resource in ["hub%2Fdevices%2Ffloor%3A2%3Dlamp%407", "hub%2fdevices%2ffloor%253a2%253dlamp%25407"] {
            assert_eq!(check(resource), Ok(()), "{resource}");
        }
        assert_eq!(check("hub%2Fdevices%2Ffloor%253A2%253Dlamp%25408"), Err(TokenError::Device));
    }

    /// Keys of deployed devices must not change. The expected value is from `openssl dgst -sha256 -mac HMAC`.
    #[test]
    fn key_derivation_is_stable() {
        assert_eq!(device("lamp-7").1.to_base64(), "0i+6XyvJHiYSO1a863Qvpp93Kbp7wGASC8fmMNPGHYQ=");
    }
}
