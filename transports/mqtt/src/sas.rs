//! Shared access signature (SAS) tokens, with which Azure's SDKs prove that they hold a key without sending it.
//!
//! A device's token may name any host, because an allowlist of host names would lock out a fleet whenever a name or a
//! load balancer changed. The trade-off is that a token can be replayed at another service that has the same key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use twin_core::numbers::WallTime;

use crate::text::{field, url_decoded};

/// The prefix of every token.
pub(crate) const SCHEME: &str = "SharedAccessSignature ";

/// A parsed token: `SharedAccessSignature sr={resource}&sig={signature}&se={expiry}[&skn={policy}]`, with the fields in
/// any order.
#[derive(Debug)]
pub struct SasToken<'a> {
    /// The resource exactly as it was sent and signed. It cannot be re-encoded for verification, because some clients
    /// write `%2f` and others `%2F`.
    sent: &'a str,
    resource: String,
    signature: Vec<u8>,
    ends: &'a str,
    ends_at: WallTime,
    policy: Option<String>,
}

impl<'a> SasToken<'a> {
    /// Parses a token; `None` if it is malformed.
    pub fn parse(token: &'a str) -> Option<Self> {
        let fields = token.strip_prefix(SCHEME)?.trim();
        let sent = field(fields, "sr")?;
        let ends = field(fields, "se")?;
        let signature = STANDARD.decode(url_decoded(field(fields, "sig")?)?).ok()?;
        let policy = match field(fields, "skn") {
            None | Some("") => None,
            Some(policy) => Some(url_decoded(policy)?),
        };
        let ends_at = WallTime::new(ends.parse::<i64>().ok()?.saturating_mul(1000));
        Some(Self { sent, resource: url_decoded(sent)?, signature, ends, ends_at, policy })
    }

    /// The resource that the token is for: `{host}`, `{host}/devices/{device}` or `{scope}/registrations/{device}`.
    pub fn resource(&self) -> &str {
        &self.resource
    }

    /// The name of the access policy whose key signed the token; `None` if a device's key signed it.
    pub fn policy(&self) -> Option<&str> {
        self.policy.as_deref()
    }

    /// Whether this key signed the token. Compares in constant time.
    pub fn is_signed_by(&self, key: &[u8]) -> bool {
        let signed = format!("{}\n{}", self.sent, self.ends);
        hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, key), signed.as_bytes(), &self.signature).is_ok()
    }

    /// The token's expiry time.
    pub(crate) fn ends_at(&self) -> WallTime {
        self.ends_at
    }

    /// Whether the token has expired.
    pub fn has_ended(&self, now: WallTime) -> bool {
        self.ends_at <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The Python SDK (`azure-iot-hub` 2.7.0) generated this token with the key
    /// `BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=`.
    #[test]
    fn policy_token_verifies_even_with_its_fields_reversed() {
        let token = "SharedAccessSignature sr=twins.example&sig=68BX9X847dwUEJWl0w2GYFPp%2B%2B5LTFdnToMxGGac1CQ%3D&se=2000000000&skn=back-office";
        let parsed = SasToken::parse(token).unwrap();
        assert_eq!((parsed.resource(), parsed.policy()), ("twins.example", Some("back-office")));
        assert!(parsed.is_signed_by(&[7; 32]) && !parsed.is_signed_by(&[8; 32]));
        assert!(
            parsed.has_ended(WallTime::new(2_000_000_000_000)) && !parsed.has_ended(WallTime::new(1_999_999_999_999))
        );
        let (_, fields) = token.split_once(' ').unwrap();
        let turned: Vec<&str> = fields.split('&').rev().collect();
        assert!(SasToken::parse(&format!("{SCHEME}{}", turned.join("&"))).unwrap().is_signed_by(&[7; 32]));
        for bad in ["", fields, &token.replace("sig=", "s="), &token.replace("se=2", "se=x"), "SharedAccessSignature "]
        {
            assert!(SasToken::parse(bad).is_none(), "{bad}");
        }
    }
}
