//! The rows of a cell's gateways. Each row holds a gateway's credentials, and the outbox and boot number of its last
//! hello.

use std::sync::Arc;
use std::time::Duration;

use ring::rand::SecureRandom;
use ring::signature::{Ed25519KeyPair, KeyPair};
use twin_consensus::boxed_future;
use twin_consensus::limits::RETRY_UNAVAILABLE_MS;
use twin_consensus::{LeaderHandle, WriteGuard};
use twin_core::ids::{GatewayId, GatewayName, SiteId};
use twin_core::numbers::{Boot, WallTime};
use twin_core::refusal::Refusal;
use twin_core::used_keys::{KeyedChange, UsedIdempotencyKeys};
use twin_storage::RowChange;
use twin_storage::families::{Family, gateway as gateway_family};
use twin_transports::auth::GatewayKey;
use twin_transports::server::VerifiedHello;

use super::count::GatewayCount;
use super::rows::{GatewayRow, ReplacedGatewayKey};
use crate::cell::store::CellStore;
use crate::limits::{GATEWAY_KEYS_MAX, SITE_GATEWAYS_MAX};
use crate::refusals::newest;
use crate::registry::directory::ConflictPolicy;
use crate::rows::{decode, encode};

/// Maximum number of replaced outboxes that are remembered per gateway.
const RETIRED_OUTBOXES_MAX: usize = 16;
/// Number of striped locks for read-modify-write of gateway rows. A reconnecting gateway holds its row's lock for one
/// round trip between nodes.
const LOCKS: usize = 512;

/// The gateways of a cell.
pub(crate) struct CellGateways {
    pub(super) cell: Arc<CellStore>,
    pub(crate) count: GatewayCount,
    /// Serializes the creation of gateways, since a new gateway may evict a removed gateway's row. Acquire this lock
    /// before any lock in `writing`.
    adding: tokio::sync::Mutex<()>,
    writing: Vec<tokio::sync::Mutex<()>>,
}

impl CellGateways {
    /// Creates the accessor for the gateway rows of `cell`.
    pub(crate) fn new(cell: Arc<CellStore>) -> Self {
        Self {
            cell,
            count: GatewayCount::default(),
            adding: tokio::sync::Mutex::default(),
            writing: (0..LOCKS).map(|_| tokio::sync::Mutex::new(())).collect(),
        }
    }

    /// Locks a gateway's row for writing. While the guard is held, the gateway can neither be created nor open a
    /// session.
    pub(super) async fn lock(&self, gateway: &GatewayId) -> Result<WriteGuard<'_>, Refusal> {
        let lock = self.lock_of(gateway).lock().await;
        self.cell.serves(&gateway.site)?;
        WriteGuard::new(self.cell.lead()?, lock)
    }

    /// Locks a gateway's row for a write that depends on rows read during the leadership period of `lead`. The guard
    /// commits nothing once that period has ended.
    pub(crate) async fn lock_under(&self, lead: &LeaderHandle, gateway: &GatewayId) -> Result<WriteGuard<'_>, Refusal> {
        let lock = self.lock_of(gateway).lock().await;
        self.cell.serves(&gateway.site)?;
        WriteGuard::new(lead.clone(), lock)
    }

    /// Resolves once all writes of gateway rows that began before the call have finished.
    pub(crate) async fn settled(&self) {
        for lock in &self.writing {
            drop(lock.lock().await);
        }
    }

    fn lock_of(&self, gateway: &GatewayId) -> &tokio::sync::Mutex<()> {
        use std::hash::{Hash, Hasher};
        let mut hasher = std::hash::DefaultHasher::new();
        gateway.hash(&mut hasher);
        &self.writing[hasher.finish() as usize % LOCKS]
    }

    /// Reads a gateway's row from the local replica's applied state. `None` if the gateway does not exist or was
    /// removed.
    pub(crate) fn get(&self, gateway: &GatewayId) -> Result<Option<GatewayRow>, Refusal> {
        Ok(self.row(gateway)?.filter(|row| !row.removed))
    }

    /// Reads a gateway's row from the local replica's applied state, even if the gateway was removed.
    pub(crate) fn row(&self, gateway: &GatewayId) -> Result<Option<GatewayRow>, Refusal> {
        let key = gateway_family::key(gateway);
        let row = self.cell.reader().get(Family::Gateway, &key).map_err(unreadable)?;
        row.map(|row| decode("gateway", &row)).transpose().map_err(unreadable)
    }

    /// Reads a gateway's row in order to change it. Returns a refusal if the gateway does not exist.
    pub(super) async fn known(&self, writing: &WriteGuard<'_>, gateway: &GatewayId) -> Result<GatewayRow, Refusal> {
        let row = self.get(gateway).and_then(|row| row.ok_or_else(|| not_found(gateway)));
        newest(writing, row).await
    }

    /// Lists a site's gateways with their rows, excluding removed gateways.
    pub(crate) fn of_site(&self, site: &SiteId) -> Result<Vec<(GatewayName, GatewayRow)>, Refusal> {
        let mut rows = self.rows_of_site(site)?;
        rows.retain(|(_, row)| !row.removed);
        Ok(rows)
    }

    /// The gateway rows of a site, including those of removed gateways.
    pub(crate) fn rows_of_site(&self, site: &SiteId) -> Result<Vec<(GatewayName, GatewayRow)>, Refusal> {
        let prefix = gateway_family::prefix(site);
        let scan = self.cell.reader().scan(Family::Gateway, &prefix, None, SITE_GATEWAYS_MAX).map_err(unreadable)?;
        scan.rows
            .iter()
            .map(|(key, value)| {
                let gateway = gateway_family::decode(key).map_err(unreadable)?;
                Ok((gateway.name, decode("gateway", value).map_err(unreadable)?))
            })
            .collect()
    }

    /// Creates a gateway and its credentials. For a secret, generates the seed of an Ed25519 key pair, stores only the
    /// public key, and returns the seed. For a certificate, stores the hash of the public key.
    ///
    /// The outbox history of a removed gateway with the same name is kept. If an operator puts the new credentials on
    /// an old disk, that disk's old message numbers must not be mistaken for new ones.
    #[boxed_future]
    pub(crate) async fn add(
        &self,
        gateway: &GatewayId,
        product_key: String,
        (key, title): (CredentialKind, String),
        now: WallTime,
        random: &(dyn SecureRandom + Sync),
        once: Option<KeyedChange>,
    ) -> Result<Option<[u8; 32]>, Refusal> {
        let _adding = self.adding.lock().await;
        let writing = self.lock(gateway).await?;
        let (before, keys, evicted) = newest(&writing, self.prepare_add(gateway, once)).await?;

        let mut changes: Vec<RowChange> = evicted.into_iter().collect();

        let (secret, key) = new_key(key, random)?;
        let mut row = match before {
            // Clearing `loses_twins` stops any deletion of the removed gateway's twins, which now belong to the new
            // gateway.
            Some(before) => GatewayRow {
                created_at: now,
                product_key,
                removed: false,
                ending: None,
                keys,
                loses_twins: false,
                title,
                ..before
            },
            None => GatewayRow {
                created_at: now,
                product_key,
                public_key: [0; 32],
                outbox: None,
                boot: Boot::default(),
                boot_nonce: [0; 16],
                retired: Vec::new(),
                ending: None,
                removed: false,
                by_certificate: false,
                keys,
                loses_twins: false,
                title,
            },
        };
        row.set_key(key);

        changes.push(RowChange::put(Family::Gateway, gateway_family::key(gateway), encode(&row)));
        writing.commit(changes).await?;
        Ok(secret)
    }

    /// Prepares the creation of a gateway. Returns the row of any removed gateway with the same name, and the updated
    /// idempotency keys. If the site is at its gateway limit, also returns a row change that deletes another removed
    /// gateway's row.
    fn prepare_add(&self, gateway: &GatewayId, once: Option<KeyedChange>) -> Result<PreparedGateway, Refusal> {
        let before = self.row(gateway)?;
        let rows = self.rows_of_site(&gateway.site)?;

        // The idempotency key's scope is the site, so reusing it for another gateway name is an error, as it is for
        // tokens.
        if let Some(once) = &once
            && let Some((other, _)) = rows.iter().find(|(name, row)| *name != gateway.name && row.keys.holds(&once.key))
        {
            let used_for = format!("a credential request for gateway {other} of site {}", gateway.site);
            return Err(Refusal::KeyReused { key: once.key.to_string(), used_for });
        }

        let mut keys = before.as_ref().map_or_default(|row| row.keys.clone());
        self.use_idempotency_key(gateway, &mut keys, once)?;

        if before.as_ref().is_some_and(|row| !row.removed) {
            return Err(Refusal::GatewayExists { site: gateway.site.clone(), name: gateway.name.clone() });
        }

        if before.is_some() || rows.len() < SITE_GATEWAYS_MAX {
            return Ok((before, keys, None));
        }

        let mut removed = rows.into_iter().filter(|(_, row)| row.removed).peekable();
        if removed.peek().is_none() {
            return Err(Refusal::Invalid { message: format!("a site can have at most {SITE_GATEWAYS_MAX} gateways") });
        }
        // Do not evict the row of a gateway whose twins are being deleted, since the row records that pending deletion.
        let Some((name, _)) = removed.find(|(_, row)| !row.loses_twins) else {
            let what =
                "the site is at its gateway limit until the twins of removed gateways have been deleted".to_owned();
            return Err(Refusal::Busy { what, retry_after_ms: RETRY_UNAVAILABLE_MS });
        };

        let evicted = gateway_family::key(&GatewayId { site: gateway.site.clone(), name });
        Ok((before, keys, Some(RowChange::delete(Family::Gateway, evicted))))
    }

    /// Rotates a gateway's key. The current key stays valid for `overlap`, and any older key is revoked immediately.
    /// Returns the new secret, if one was generated, and the row.
    pub(crate) async fn rotate(
        &self,
        gateway: &GatewayId,
        key: CredentialKind,
        overlap: Duration,
        now: WallTime,
        random: &(dyn SecureRandom + Sync),
        once: Option<KeyedChange>,
    ) -> Result<(Option<[u8; 32]>, GatewayRow), Refusal> {
        let writing = self.lock(gateway).await?;
        let mut row = self.known(&writing, gateway).await?;
        newest(&writing, self.use_idempotency_key(gateway, &mut row.keys, once)).await?;
        let (secret, key) = new_key(key, random)?;
        let before = row.key();
        row.set_key(key);
        let until = now.plus(overlap);
        // If the certificate was renewed with the same public key, there is no old key to expire.
        row.ending = (!overlap.is_zero() && before != key).then(|| ReplacedGatewayKey::new(before, until));
        put(&writing, gateway, &row).await?;
        Ok((secret, row))
    }

    /// Records the idempotency key of a request for credentials in `keys`, which the caller commits with the
    /// credentials.
    ///
    /// **Invariant:** an idempotency key creates a gateway's credentials only once, even if the gateway has since been
    /// removed. A repeated request cannot return the original secret, which is not stored. Nor may it generate a new
    /// secret, since that would invalidate the original, which may be in use.
    fn use_idempotency_key(
        &self,
        gateway: &GatewayId,
        keys: &mut UsedIdempotencyKeys,
        once: Option<KeyedChange>,
    ) -> Result<(), Refusal> {
        let Some(once) = once else { return Ok(()) };
        let time = self.cell.time()?;
        let GatewayId { site, name } = gateway;
        let of = format!("credential requests for gateway {name} of site {site}");
        if keys.find(&once, time, GATEWAY_KEYS_MAX, &of)?.is_some() {
            return Err(Refusal::KeySpent {
                key: once.key.to_string(),
                what: format!("credentials of gateway {name} of site {site}"),
                instead: format!(
                    "request new credentials with a new idempotency key: POST \
                     /api/v1/sites/{site}/gateways/{name}/keys, or POST /api/v1/sites/{site}/gateways if the gateway \
                     has been removed"
                ),
            });
        }
        keys.remember(once, true, time, GATEWAY_KEYS_MAX);
        Ok(())
    }

    /// Revokes the gateway's previous key, if it has one. Returns the row.
    pub(crate) async fn end_old_key(&self, gateway: &GatewayId) -> Result<GatewayRow, Refusal> {
        let writing = self.lock(gateway).await?;
        let mut row = self.known(&writing, gateway).await?;
        if row.ending.take().is_some() {
            put(&writing, gateway, &row).await?;
        } else {
            writing.confirm().await?;
        }
        Ok(row)
    }

    /// Sets a gateway's title. Returns the row.
    pub(crate) async fn set_title(&self, gateway: &GatewayId, title: String) -> Result<GatewayRow, Refusal> {
        let writing = self.lock(gateway).await?;
        let row = GatewayRow { title, ..self.known(&writing, gateway).await? };
        put(&writing, gateway, &row).await?;
        Ok(row)
    }

    /// Checks a hello, and commits its outbox id and boot number.
    ///
    /// A committed boot number belongs to one run of the gateway, identified by its nonce. If a different run presents
    /// the same or a lower boot number, its disk was rolled back. That run would reuse message numbers, and the twins
    /// would drop its new reports as duplicates. So it must start a new outbox.
    ///
    /// `in_use` returns the origin of the gateway's open session, if that session has a different outbox. It is called
    /// before anything is committed: if `policy` refuses a second gateway with the same credentials, that gateway's
    /// hello must not retire the connected gateway's outbox. Keep the returned `CommittedHello` until the session is in
    /// the session table, so that the second of two competing gateways sees the first.
    pub(crate) async fn hello(
        &self,
        hello: &VerifiedHello,
        policy: ConflictPolicy,
        in_use: impl FnOnce() -> Option<String>,
    ) -> Result<CommittedHello<'_>, (Refusal, Option<String>)> {
        let plain = |refusal| (refusal, None);
        let writing = self.lock(&hello.gateway).await.map_err(plain)?;
        let row = self.known(&writing, &hello.gateway).await.map_err(plain)?;

        let verdict = judge(&row, hello);
        let standing = match verdict {
            // The same outbox with the same or a later boot number means that the same gateway is reconnecting. Its
            // previous link may be dead.
            HelloKind::Reconnect | HelloKind::NewBoot => None,
            HelloKind::NewOutbox | HelloKind::Stale { .. } => in_use(),
        };
        if policy == ConflictPolicy::DenyNew && standing.is_some() {
            writing.confirm().await.map_err(plain)?;
            return Err((Refusal::CredentialInUse { gateway: hello.gateway.to_string() }, standing));
        }

        let follows_outage = verdict != HelloKind::NewOutbox || hello.follows_outage;
        match commit_hello(&writing, hello, row, verdict).await {
            Ok(()) => Ok(CommittedHello { standing, follows_outage, _writing: writing }),
            Err(refusal) => Err((refusal, standing)),
        }
    }
}

async fn commit_hello(
    writing: &WriteGuard<'_>,
    hello: &VerifiedHello,
    mut row: GatewayRow,
    verdict: HelloKind,
) -> Result<(), Refusal> {
    match verdict {
        HelloKind::Reconnect => writing.confirm().await,
        HelloKind::Stale { committed } => {
            writing.confirm().await?;
            Err(Refusal::StaleBoot { boot: hello.boot, committed })
        }
        HelloKind::NewBoot => {
            row.boot = hello.boot;
            row.boot_nonce = hello.boot_nonce;
            put(writing, &hello.gateway, &row).await
        }
        HelloKind::NewOutbox => {
            row.retired.extend(row.outbox.replace(hello.outbox));
            let excess = row.retired.len().saturating_sub(RETIRED_OUTBOXES_MAX);
            row.retired.drain(..excess);
            row.boot = hello.boot;
            row.boot_nonce = hello.boot_nonce;
            put(writing, &hello.gateway, &row).await
        }
    }
}

pub(super) async fn put(writing: &WriteGuard<'_>, gateway: &GatewayId, row: &GatewayRow) -> Result<(), Refusal> {
    writing.commit(vec![RowChange::put(Family::Gateway, gateway_family::key(gateway), encode(row))]).await
}

/// A committed hello. Holds the gateway's lock, so keep it until the session is in the session table.
pub(crate) struct CommittedHello<'a> {
    /// The origin of the gateway's open session with a different outbox, if any. That session is about to be closed.
    pub standing: Option<String>,
    /// Whether the session may follow an outage: the gateway's outbox has had a session before, or the gateway has been
    /// trying to connect for a while.
    pub follows_outage: bool,
    _writing: WriteGuard<'a>,
}

/// The result of `prepare_add`: the row of any removed gateway with the same name, the updated idempotency keys, and
/// the deletion of an evicted gateway row, if any.
type PreparedGateway = (Option<GatewayRow>, UsedIdempotencyKeys, Option<RowChange>);

pub(super) fn not_found(gateway: &GatewayId) -> Refusal {
    Refusal::GatewayNotFound { site: gateway.site.clone(), name: gateway.name.clone() }
}

/// The kind of credentials that a gateway is to authenticate with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialKind {
    /// A secret that the node generates.
    Secret,
    /// The operator's own certificate, identified by the SHA-256 of its public key.
    Certificate([u8; 32]),
}

/// Returns the seed of a new key pair, if one is generated, and the key to store.
fn new_key(new: CredentialKind, random: &dyn SecureRandom) -> Result<(Option<[u8; 32]>, GatewayKey), Refusal> {
    if let CredentialKind::Certificate(sha256) = new {
        return Ok((None, GatewayKey::Certificate(sha256)));
    }
    let mut secret = [0; 32];
    random.fill(&mut secret).map_err(|_| no_entropy())?;
    let pair = Ed25519KeyPair::from_seed_unchecked(&secret).map_err(|_| no_entropy())?;
    let public_key = pair.public_key().as_ref().try_into().map_err(|_| no_entropy())?;
    Ok((Some(secret), GatewayKey::Secret(public_key)))
}

#[derive(Debug, PartialEq, Eq)]
enum HelloKind {
    Reconnect,
    NewBoot,
    NewOutbox,
    Stale { committed: Boot },
}

fn judge(row: &GatewayRow, hello: &VerifiedHello) -> HelloKind {
    if row.outbox != Some(hello.outbox) {
        return if row.retired.contains(&hello.outbox) {
            HelloKind::Stale { committed: row.boot }
        } else {
            HelloKind::NewOutbox
        };
    }
    match hello.boot.cmp(&row.boot) {
        std::cmp::Ordering::Greater => HelloKind::NewBoot,
        std::cmp::Ordering::Equal if hello.boot_nonce == row.boot_nonce => HelloKind::Reconnect,
        _ => HelloKind::Stale { committed: row.boot },
    }
}

pub(super) fn unreadable(error: impl std::fmt::Display) -> Refusal {
    tracing::error!(%error, "failed to read gateway record");
    Refusal::Unavailable { message: format!("failed to read the gateway's record: {error}"), retry_after_ms: 10_000 }
}

fn no_entropy() -> Refusal {
    Refusal::Unavailable { message: "the system random number generator failed".into(), retry_after_ms: 1000 }
}

#[cfg(test)]
mod tests {
    use twin_core::numbers::OutboxId;
    use twin_transports::link::LinkRoute;

    use super::*;

    fn row() -> GatewayRow {
        GatewayRow {
            created_at: WallTime::default(),
            product_key: "p".into(),
            public_key: [0; 32],
            outbox: Some(OutboxId([1; 16])),
            boot: Boot::new(5),
            boot_nonce: [5; 16],
            retired: vec![OutboxId([9; 16])],
            ending: None,
            removed: false,
            by_certificate: false,
            keys: UsedIdempotencyKeys::default(),
            loses_twins: false,
            title: String::new(),
        }
    }

    fn hello(outbox: u8, boot: u64, nonce: u8) -> VerifiedHello {
        VerifiedHello {
            gateway: GatewayId { site: SiteId::default_site(), name: GatewayName::new("g").unwrap() },
            outbox: OutboxId([outbox; 16]),
            boot: Boot::new(boot),
            boot_nonce: [nonce; 16],
            agent: String::new(),
            peer: String::new(),
            way: LinkRoute::Direct,
            lan: None,
            follows_outage: false,
            key: GatewayKey::Secret([0; 32]),
            ends_at: None,
        }
    }

    #[test]
    fn hello_from_a_rolled_back_disk_or_a_retired_outbox_is_stale() {
        let stale = HelloKind::Stale { committed: Boot::new(5) };
        assert_eq!(judge(&row(), &hello(1, 4, 4)), stale, "rolled back by two boots");
        assert_eq!(judge(&row(), &hello(1, 5, 6)), stale, "rolled back by one boot: same number, other run");
        assert_eq!(judge(&row(), &hello(9, 77, 1)), stale, "an outbox from the drawer");
    }

    #[test]
    fn reconnects_new_boots_and_new_outboxes_are_accepted() {
        assert_eq!(judge(&row(), &hello(1, 5, 5)), HelloKind::Reconnect);
        assert_eq!(judge(&row(), &hello(1, 6, 6)), HelloKind::NewBoot);
        assert_eq!(judge(&row(), &hello(2, 1, 1)), HelloKind::NewOutbox);
    }
}
