//! A gateway's row: its credentials, and the boot of its last hello.
//!
//! Replaced outboxes and removed gateways are remembered, because an old disk would otherwise present old message numbers as new. A release without
//! titles drops the title of a gateway or site when it rewrites the row, as at a gateway's restart.

use twin_core::numbers::{Boot, OutboxId, WallTime};
use twin_core::record;
use twin_core::used_keys::UsedIdempotencyKeys;
use twin_transports::auth::GatewayKey;
use twin_transports::server::GatewayCredential;

record! {
    /// A gateway, in its site's cell: what its store's box needs to let it in when the WAN is gone.
    #[derive(Clone, Debug, PartialEq)]
    pub struct GatewayRow {
        /// Time at which the gateway's credentials were made.
        pub created_at: WallTime,
        /// Product key of the credentials.
        pub product_key: String,
        /// Ed25519 public key, or the SHA-256 of a certificate's. What is secret of either is stored nowhere.
        pub public_key: [u8; 32],
        /// Outbox of the last hello.
        pub outbox: Option<OutboxId>,
        /// Boot of the last hello.
        pub boot: Boot,
        /// Nonce of that boot: a reconnect has the same.
        pub boot_nonce: [u8; 16],
        /// Outboxes used before, newest last: a disk from the drawer is not taken for a new one.
        pub retired: Vec<OutboxId> = Vec::new(),
        /// The previous key, while it still works.
        pub ending: Option<ReplacedGatewayKey> = None,
        /// The gateway's credentials were removed. The row stays while there is room, for a gateway that gets the same name: its outboxes
        /// may be the same as well.
        pub removed: bool = false,
        /// The key is that of a certificate.
        pub by_certificate: bool = false,
        /// Idempotency keys that made credentials for the gateway.
        pub keys: UsedIdempotencyKeys = UsedIdempotencyKeys::default(),
        /// The gateway was removed, and the twins that it served last are being deleted.
        pub loses_twins: bool = false,
        /// Title for people; empty: they call it by its name.
        pub title: String = String::new(),
    }
}

record! {
    /// A key of a gateway that was replaced, and works a while longer.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ReplacedGatewayKey {
        /// The public key, as in [`GatewayRow`].
        pub public_key: [u8; 32],
        /// Time from which the key is refused. (As with admin tokens: the wall clock decides about credentials, and about
        /// nothing else.)
        pub until: WallTime,
        /// The key is that of a certificate.
        pub by_certificate: bool = false,
    }
}

/// **Invariant:** a key of one kind is never compared with one of the other.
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
    /// The key that works until then.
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
    pub(crate) fn ending_now(&self, now: WallTime) -> Option<ReplacedGatewayKey> {
        self.ending.filter(|ending| now < ending.until)
    }

    /// Credential that a hello must prove.
    pub(crate) fn credential(self, now: WallTime) -> GatewayCredential {
        let key = self.key();
        let ending_key = self.ending_now(now).map(|ending| ending.key());
        GatewayCredential { product_key: self.product_key, key, ending_key, now }
    }

    /// May a session be open that was opened with this key?
    pub(crate) fn takes(&self, key: &GatewayKey, now: WallTime) -> bool {
        self.key() == *key || self.ending_now(now).is_some_and(|ending| ending.key() == *key)
    }
}
