//! A gateway's row, which holds its credentials and the boot number from its last hello.
//!
//! Replaced outboxes and removed gateways are remembered, because a gateway with an old disk would otherwise present
//! old message numbers as new.

use twin_core::numbers::{Boot, OutboxId, WallTime};
use twin_core::record;
use twin_core::used_keys::UsedIdempotencyKeys;
use twin_transports::auth::GatewayKey;
use twin_transports::server::GatewayCredential;

record! {
    /// A gateway's row, stored in its site's cell: everything needed to authenticate the gateway and check its hello.
    #[derive(Clone, Debug, PartialEq)]
    pub struct GatewayRow {
        /// When the gateway was created.
        pub created_at: WallTime,
        /// Product key of the credentials.
        pub product_key: String,
        /// The Ed25519 public key, or the SHA-256 of a certificate's public key. No private key is stored.
        pub public_key: [u8; 32],
        /// The outbox id in the gateway's last committed hello; `None` before its first hello.
        pub outbox: Option<OutboxId>,
        /// The boot number in the gateway's last hello.
        pub boot: Boot,
        /// The nonce that identifies the gateway's last boot. It stays the same across reconnects.
        pub boot_nonce: [u8; 16],
        /// Replaced outboxes, newest last, so that an old disk is not mistaken for a new one.
        pub retired: Vec<OutboxId> = Vec::new(),
        /// The key that the last rotation replaced, which may have expired. `None` if there is no such key, or it was
        /// revoked.
        pub ending: Option<ReplacedGatewayKey> = None,
        /// Whether the gateway was removed. The row is kept until the site reaches its limit of gateway rows, because a
        /// new gateway with the same name may present the removed gateway's outboxes.
        pub removed: bool = false,
        /// Whether `public_key` identifies a certificate instead of a secret's Ed25519 key.
        pub by_certificate: bool = false,
        /// The idempotency keys of requests that created credentials for the gateway.
        pub keys: UsedIdempotencyKeys = UsedIdempotencyKeys::default(),
        /// Whether the gateway was removed and its twins (those that it was the last to serve) are being deleted.
        pub loses_twins: bool = false,
        /// The display title; if empty, the name is shown.
        pub title: String = String::new(),
    }
}

record! {
    /// A gateway's previous key, which stays valid for a while after a rotation.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ReplacedGatewayKey {
        /// The public key, as in [`GatewayRow`].
        pub public_key: [u8; 32],
        /// The wall-clock time at which the key expires. The expiry of admin tokens uses the same clock.
        pub until: WallTime,
        /// Whether `public_key` identifies a certificate instead of a secret's Ed25519 key.
        pub by_certificate: bool = false,
    }
}

/// Converts stored bytes into a key of the right kind. **Invariant:** a secret's key is never compared with a
/// certificate's key.
fn key(bytes: [u8; 32], by_certificate: bool) -> GatewayKey {
    if by_certificate { GatewayKey::Certificate(bytes) } else { GatewayKey::Secret(bytes) }
}

fn parts(key: GatewayKey) -> ([u8; 32], bool) {
    match key {
        GatewayKey::Secret(bytes) => (bytes, false),
        GatewayKey::Certificate(bytes) => (bytes, true),
    }
}

impl ReplacedGatewayKey {
    /// Creates a replaced key that stays valid until `until`.
    pub(crate) fn new(key: GatewayKey, until: WallTime) -> Self {
        let (public_key, by_certificate) = parts(key);
        Self { public_key, until, by_certificate }
    }

    /// The key.
    pub(crate) fn key(&self) -> GatewayKey {
        key(self.public_key, self.by_certificate)
    }
}

impl GatewayRow {
    /// The gateway's current key.
    pub(crate) fn key(&self) -> GatewayKey {
        key(self.public_key, self.by_certificate)
    }

    /// Replaces the gateway's key.
    pub(crate) fn set_key(&mut self, key: GatewayKey) {
        (self.public_key, self.by_certificate) = parts(key);
    }

    /// The previous key, if it is still valid.
    pub(crate) fn previous_key_at(&self, now: WallTime) -> Option<ReplacedGatewayKey> {
        self.ending.filter(|ending| now < ending.until)
    }

    /// The credential against which a hello is verified.
    pub(crate) fn credential(self, now: WallTime) -> GatewayCredential {
        let key = self.key();
        let previous_key = self.previous_key_at(now).map(|ending| ending.key());
        GatewayCredential { product_key: self.product_key, key, previous_key, now }
    }

    /// Whether `key` is valid at `now`, as the current key or the unexpired previous one.
    pub(crate) fn takes(&self, key: &GatewayKey, now: WallTime) -> bool {
        self.key() == *key || self.previous_key_at(now).is_some_and(|ending| ending.key() == *key)
    }
}
