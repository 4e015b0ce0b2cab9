//! A person's row: who they are, and their sessions and codes.

use std::collections::BTreeMap;

use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq as _;
use twin_core::numbers::WallTime;
use twin_core::record;

use crate::limits::NAME_BYTES_MAX;

/// The values of each claim. A nested claim has a dotted name, such as `realm_access.roles`.
pub(crate) type Claims = BTreeMap<String, Vec<String>>;

record! {
    /// A person's identity as of their last sign-in.
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct Identity {
        /// The identity provider's issuer; empty for a sign-in by e-mail.
        pub(crate) issuer: String,
        pub(crate) subject: String,
        /// The e-mail address, set only if it is verified or trusted.
        pub(crate) address: Option<String>,
        /// The name that the provider shows. The person may have chosen it.
        pub(crate) display_name: String,
        pub(crate) claims: Claims,
        /// Whether the address is accepted only because of `trustAddresses`. `None` if the row does not record this.
        pub(crate) needs_trust: Option<bool> = None,
    }
}

record! {
    #[derive(Clone, Debug, Default, PartialEq)]
    pub(crate) struct Person {
        pub(crate) identity: Identity,
        /// The time of the last sign-in or, before any sign-in, the time at which the first one-time code was issued.
        pub(crate) signed_in_at: WallTime,
        pub(crate) sessions: Vec<Secret>,
        pub(crate) codes: Vec<Secret>,
    }
}

record! {
    /// The hash and expiry time of a session or a one-time code. Only its holder has the plaintext.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Secret {
        hash: [u8; 32],
        pub(crate) until: WallTime,
    }
}

impl Secret {
    /// Returns whether `text` matches the secret, and the secret has not expired.
    pub fn accepts(&self, text: &str, now: WallTime) -> bool {
        bool::from(self.hash.ct_eq(&sha256(text))) && now < self.until
    }

    /// Creates a secret from the hash of `text`, valid until `until`.
    pub fn new(text: &str, until: WallTime) -> Self {
        Self { hash: sha256(text), until }
    }

    /// Returns the index of the secret in `all` that matches `text`.
    pub(crate) fn find(all: &[Self], text: &str) -> Option<usize> {
        let hash = sha256(text);
        all.iter().position(|secret| secret.hash.ct_eq(&hash).into())
    }
}

impl Identity {
    pub(crate) fn of_address(address: &str) -> Self {
        Self { subject: address.to_owned(), address: Some(address.to_owned()), ..Self::default() }
    }

    /// The key of the person's row.
    pub(crate) fn id(&self) -> String {
        hex::encode(&sha256(&format!("{}\0{}", self.issuer, self.subject))[..16])
    }

    /// The name shown in histories and alarms: the e-mail address. If the address is missing or too long, the name is
    /// the truncated display name or address, followed by the person's unique id.
    ///
    /// **Invariant:** the name contains an `@` or a parenthesis, and so cannot equal a token's name.
    pub(crate) fn name(&self) -> String {
        match &self.address {
            Some(address) if address.len() <= NAME_BYTES_MAX => address.clone(),
            address => {
                let shown = twin_sinks::one_line(address.as_ref().unwrap_or(&self.display_name), NAME_BYTES_MAX);
                let fitting = shown.char_indices().take_while(|(at, _)| *at < NAME_BYTES_MAX - 40);
                format!("{} ({})", fitting.map(|(_, character)| character).collect::<String>(), self.id())
            }
        }
    }
}

fn sha256(text: &str) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, text.as_bytes()).as_ref());
    hash
}
