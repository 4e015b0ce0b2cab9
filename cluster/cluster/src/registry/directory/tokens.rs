//! Admin tokens. Each has a name, a scope and an optional expiry.
//!
//! **Invariant:** a bearer token's text is known only to its holder. The row stores the text's SHA-256, and a generated
//! token has 256 random bits, so the hash reveals nothing: a stolen data directory yields no usable bearer token.
//!
//! **Expiry uses the wall clock.** The order of twins' changes never depends on wall time, but there is no other way to
//! express "until March". A wrong clock only makes a token expire early or late. Tokens without an expiry do not depend
//! on the clock.
//!
//! A token's text is `twm.<name>.<secret>`. The name is not secret: it locates the row, and tells whoever finds a
//! leaked token which token to revoke. Text in any other format is checked against the token [`FIRST_TOKEN`], which is
//! imported from the node's data directory.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};
use ring::rand::SecureRandom;
use subtle::ConstantTimeEq as _;
use twin_consensus::LeaderHandle;
use twin_core::ids::{SiteId, TokenName};
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family, token as token_family};

use super::console_tokens::ParentToken;
use super::directory::unreadable;
use super::edit_tokens::edit_hash;
use super::policies::PolicyRow;
use super::rows::ClusterRow;
use super::site_tokens::{TokenCounts, text_hash};
use super::views::TokenStore;
use crate::limits::{SITE_TOKENS_MAX, TOKEN_KEYS_MAX, TOKENS_MAX};
use crate::refusals::{newest, no_entropy};
use crate::rows::{decode, encode};

pub use super::edit_tokens::EditTokenRow;
pub use super::scopes::TokenScope;

/// The name of the token that a node imports from its data directory at its first start.
pub const FIRST_TOKEN: &str = "admin";
/// The prefix of generated tokens, which makes leaked tokens searchable.
const PREFIX: &str = "twm.";
/// The number of random bytes in a new token's secret.
const SECRET_BYTES: usize = 32;

record! {
    /// A token's row in the directory.
    #[derive(Clone, Debug, PartialEq)]
    pub struct TokenRow {
        /// When the token was created.
        pub created_at: WallTime,
        /// The token's permissions.
        pub scope: TokenScope,
        /// The SHA-256 of the token's text. If the token has a site, a prefix is added to the text before hashing. For
        /// a policy, the SHA-256 of its key.
        pub hash: [u8; 32],
        /// When the token expires; `None` if it never does.
        pub expires_at: Option<WallTime>,
        /// The policy fields, if the token is an Azure back office's policy.
        pub policy: Option<PolicyRow> = None,
        /// For a console token, the admin token that it was derived from and expires with; otherwise `None`.
        pub parent: Option<ParentToken> = None,
        /// The only site that the token may access; `None` if the token is not limited to a single site.
        pub site: Option<SiteId> = None,
        /// A condition on sites. If set, the token may access only the matching sites.
        pub group: Option<String> = None,
    }
}

impl TokenRow {
    pub(super) fn has_ended(&self, now: WallTime) -> bool {
        self.expires_at.is_some_and(|end| now >= end)
    }
}

/// A token's public description, without its secret or hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenView {
    /// The token's name.
    pub name: TokenName,
    /// The token's permissions.
    pub scope: TokenScope,
    /// When the token was created.
    pub created_at: WallTime,
    /// When the token expires; `None` if it never does.
    pub expires_at: Option<WallTime>,
    /// Whether the token has expired.
    pub expired: bool,
    /// The site in which an Azure back office's policy registers devices; `None` if the token is not a policy.
    pub policy_site: Option<SiteId>,
    /// For a console token, the admin token that it was derived from and expires with; otherwise `None`.
    pub console_of: Option<TokenName>,
    /// The only site that the token may access; `None` if the token is not limited to a single site.
    pub site: Option<SiteId>,
    /// A condition on sites. If set, the token may access only the matching sites.
    pub group: Option<String>,
}

/// A request to create a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRequest {
    /// The new token's name.
    pub name: TokenName,
    /// The new token's permissions.
    pub scope: TokenScope,
    /// The token's lifetime; `None` if it never expires.
    pub lives_for: Option<Duration>,
    /// Makes the token the policy of an Azure back office, whose new devices belong to this site.
    pub policy_site: Option<SiteId>,
    /// The only site that the token may access; `None` if the token is not limited to a single site. Not allowed for a
    /// policy, or with [`TokenScope::Operate`].
    pub site: Option<SiteId>,
    /// A condition on sites, as an alternative to `site`. If set, the token may access only the matching sites.
    pub group: Option<String>,
}

/// A new token, with the only copy of its text.
#[derive(Clone, PartialEq, Eq)]
pub struct NewToken {
    /// The token's description.
    pub view: TokenView,
    /// The token's text, or a policy's key in base64.
    pub text: String,
}

/// The caller behind an authenticated token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthenticatedAdmin {
    /// The token's name.
    pub name: TokenName,
    /// The permissions of the caller's token.
    pub scope: TokenScope,
    /// The only site that the token may access; `None` if the token is not limited to a single site.
    pub site: Option<SiteId>,
    /// A condition on sites. If set, the token may access only the matching sites.
    pub group: Option<String>,
    pub(super) hash: [u8; 32],
}

/// Why a token failed authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenRejection {
    /// The token does not exist or was revoked, the secret is wrong, or the token's site or parent token is gone. The
    /// caller cannot tell these cases apart.
    Unknown,
    /// The token has expired; only a caller with its secret learns this.
    Expired {
        /// The expired token's name.
        name: TokenName,
    },
    /// The token has the scope `edit`, which only boxes accept; only a caller with its secret learns this.
    ForBoxes {
        /// The token's name.
        name: TokenName,
    },
    /// Tokens can't be read at the moment.
    Unavailable(Refusal),
}

/// Why a token could not be created or revoked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The name is taken.
    #[error("token {name} already exists, and its secret is shown only once: revoke it first, or choose another name")]
    Exists {
        /// The token's name.
        name: TokenName,
    },
    /// There is no token of that name.
    #[error("there is no token {name}")]
    NotFound {
        /// The requested token name.
        name: TokenName,
    },
    /// The token is the last non-expiring `operate` token. Revoking it would leave nobody able to create tokens.
    #[error(
        "{name} is the last non-expiring token with scope operate: create another first, or nobody could create tokens any more"
    )]
    Last {
        /// The token's name.
        name: TokenName,
    },
    /// The maximum number of tokens is reached.
    #[error("a cluster can have at most {TOKENS_MAX} tokens: revoke unused tokens")]
    TooMany,
    /// The maximum number of site tokens is reached.
    #[error("a cluster can have at most {SITE_TOKENS_MAX} site tokens: revoke unused tokens")]
    TooManyOfSites,
    /// The registry refused the operation.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

pub(super) fn hash(secret: impl AsRef<[u8]>) -> [u8; 32] {
    let digest = digest(&SHA256, secret.as_ref());
    let mut hash = [0; 32];
    hash.copy_from_slice(digest.as_ref());
    hash
}

pub(super) fn view(name: TokenName, row: &TokenRow, now: WallTime) -> TokenView {
    let TokenRow { created_at, scope, expires_at, .. } = *row;
    let policy_site = row.policy.as_ref().map(|policy| policy.site.clone());
    let console_of = row.parent.as_ref().map(|parent| parent.name.clone());
    let site = row.site.clone();
    TokenView {
        name,
        scope,
        created_at,
        expires_at,
        expired: row.has_ended(now),
        policy_site,
        console_of,
        site,
        group: row.group.clone(),
    }
}

/// The row change that deletes a token's row.
pub(super) fn removal(name: &TokenName) -> RowChange {
    RowChange::delete(Family::Token, token_family::key(name))
}

/// Formats a token's text. The encoded secret contains no dot, so the last dot ends the name.
pub(super) fn token_text(name: &TokenName, key: &[u8; SECRET_BYTES]) -> String {
    format!("{PREFIX}{name}.{}", URL_SAFE_NO_PAD.encode(key))
}

/// Extracts the token name from a token's text, without authenticating it.
fn claimed(text: &str) -> Option<TokenName> {
    match text.strip_prefix(PREFIX).and_then(|rest| rest.rsplit_once('.')) {
        Some((name, _)) => TokenName::new(name).ok(),
        None => TokenName::new(FIRST_TOKEN).ok(),
    }
}

impl TokenStore<'_> {
    pub(crate) fn token(self, name: &TokenName) -> Result<Option<TokenRow>, Refusal> {
        let read = || self.directory.get(Family::Token, &token_family::key(name), "token");
        self.directory.token_cache.row(name, || self.directory.reader().applied(), read)
    }

    /// The tokens whose names begin with `prefix`, ordered by name.
    pub(super) fn tokens(self, prefix: &str) -> Result<Vec<(TokenName, TokenRow)>, Refusal> {
        let mut tokens = Vec::new();
        for row in self.directory.reader().rows(Family::Token, prefix.as_bytes()) {
            let (key, value) = row.map_err(unreadable)?;
            tokens
                .push((token_family::decode(&key).map_err(unreadable)?, decode("token", &value).map_err(unreadable)?));
        }
        Ok(tokens)
    }

    /// Authenticates a token's text against the local rows.
    ///
    /// **Invariant:** every wrong token costs the same work: one hash, one row lookup, and one constant-time
    /// comparison. Timing reveals only whether a name exists, and names are not secret.
    pub(crate) fn admit(self, text: &str, now: WallTime) -> Result<AuthenticatedAdmin, TokenRejection> {
        let name = claimed(text);
        let row =
            name.as_ref().map(|name| self.token(name)).transpose().map_err(TokenRejection::Unavailable)?.flatten();
        let is_for_boxes = row.as_ref().is_some_and(|row| row.scope == TokenScope::Edit);
        let site = row.as_ref().and_then(|row| row.site.as_ref());
        let given = if is_for_boxes { edit_hash(text) } else { text_hash(text, site) };
        let holds = bool::from(row.as_ref().map_or([0; 32], |row| row.hash).ct_eq(&given));
        match (name, row) {
            (Some(name), Some(row)) if holds => {
                if row.has_ended(now) {
                    return Err(TokenRejection::Expired { name });
                }
                if self.is_orphan(&row, now).map_err(TokenRejection::Unavailable)? {
                    return Err(TokenRejection::Unknown);
                }
                if is_for_boxes {
                    return Err(TokenRejection::ForBoxes { name });
                }
                Ok(AuthenticatedAdmin { name, scope: row.scope, site: row.site, group: row.group, hash: given })
            }
            _ => Err(TokenRejection::Unknown),
        }
    }

    /// Whether the token is invalid because its site was deleted, or its parent token was revoked or has expired.
    fn is_orphan(self, row: &TokenRow, now: WallTime) -> Result<bool, Refusal> {
        let has_parent = row.parent.as_ref().map_or(Ok(true), |parent| self.holds(parent, now))?;
        Ok(!has_parent || self.has_lost_site(row)?)
    }

    /// Runs `find`, which looks up a credential, and confirms leadership if the credential is unknown.
    ///
    /// **Invariant:** a credential is reported as unknown only after leadership is confirmed. A partitioned leader
    /// lacks the credentials that were created since the partition began.
    pub(crate) async fn confirm_if_unknown<T>(
        self,
        find: impl Fn() -> Result<T, TokenRejection>,
    ) -> Result<T, TokenRejection> {
        let lead = self.directory.lead().map_err(TokenRejection::Unavailable)?;
        let found = find();
        if matches!(found, Err(TokenRejection::Unknown)) {
            lead.proven().await.map_err(TokenRejection::Unavailable)?;
        }
        found
    }

    /// Whether the admin's token is still valid.
    pub(crate) fn still_admits(self, admin: &AuthenticatedAdmin, now: WallTime) -> bool {
        match self.token(&admin.name) {
            Ok(Some(row)) => row.hash == admin.hash && !row.has_ended(now) && self.is_orphan(&row, now) != Ok(true),
            Ok(None) => false,
            // The token was valid when it was authenticated, so a read error does not invalidate it.
            Err(_) => true,
        }
    }

    /// All tokens, ordered by name.
    pub(crate) fn token_views(self, now: WallTime) -> Result<Vec<TokenView>, Refusal> {
        Ok(self.tokens("")?.into_iter().map(|(name, row)| view(name, &row, now)).collect())
    }

    /// Looks up a token by name.
    pub(crate) fn token_view(self, name: &TokenName, now: WallTime) -> Result<Option<TokenView>, Refusal> {
        Ok(self.token(name)?.map(|row| view(name.clone(), &row, now)))
    }

    /// Creates a token, with a secret from `random`.
    pub(crate) async fn make_token(
        self,
        wanted: TokenRequest,
        now: WallTime,
        random: &dyn SecureRandom,
        once: Option<KeyedChange>,
    ) -> Result<NewToken, TokenError> {
        let TokenRequest { name, scope, lives_for, policy_site, site, group } = wanted;

        if (site.is_some() || group.is_some()) && (scope == TokenScope::Operate || policy_site.is_some()) {
            let message = "a site token must have scope read or steer (update twins), and cannot be an Azure shared access policy".to_owned();
            return Err(Refusal::Invalid { message }.into());
        }
        if site.is_none() && scope == TokenScope::Edit {
            return Err(Refusal::Invalid {
                message: "a token of scope edit must be limited to a site: specify the site".to_owned(),
            }
            .into());
        }

        let writing = self.directory.writing().await?;
        let (spent, counts) = newest(&writing, self.prepare_token(writing.lead(), &name, site.as_ref(), once)).await?;

        let key = secret(random)?;
        let (text, hash, policy) = if let Some(site) = policy_site {
            (STANDARD.encode(key), hash(key), Some(PolicyRow { key, site }))
        } else {
            let text = token_text(&name, &key);
            let hash = if scope == TokenScope::Edit { edit_hash(&text) } else { text_hash(&text, site.as_ref()) };
            (text, hash, None)
        };
        let expires_at = lives_for.map(|lives_for| now.plus(lives_for));
        let row = TokenRow { created_at: now, scope, hash, expires_at, policy, parent: None, site, group };

        let mut changes: Vec<RowChange> = spent.into_iter().collect();
        changes.push(RowChange::put(Family::Token, token_family::key(&name), encode(&row)));
        writing.commit(changes).await?;
        self.directory.token_counts.keep(writing.lead(), counts);
        Ok(NewToken { view: view(name, &row, now), text })
    }

    /// Checks that a token can be created. Returns the row change that records its idempotency key, if any, and the
    /// token counts including the new token.
    fn prepare_token(
        self,
        lead: &LeaderHandle,
        name: &TokenName,
        site: Option<&SiteId>,
        once: Option<KeyedChange>,
    ) -> Result<(Option<RowChange>, TokenCounts), TokenError> {
        let spent = once.map(|once| self.record_idempotency_key(name, once)).transpose()?;
        if self.token(name)?.is_some() {
            return Err(TokenError::Exists { name: name.clone() });
        }
        if let Some(site) = site {
            self.check_token_site(site)?;
        }
        Ok((spent, self.take_token_counts(lead)?.with_one_more(site.is_some())?))
    }

    /// Returns the row change that records a new token's idempotency key. Fails if the key has already created a token,
    /// even one that was since revoked.
    fn record_idempotency_key(self, name: &TokenName, once: KeyedChange) -> Result<RowChange, Refusal> {
        let mut cluster = self.directory.cluster()?;
        let time = self.directory.time()?;
        if cluster.token_keys.find(&once, time, TOKEN_KEYS_MAX, &"token creation requests")?.is_some() {
            return Err(Refusal::KeySpent {
                key: once.key.to_string(),
                what: format!("token {name}"),
                instead: format!(
                    "revoke the token (DELETE /api/v1/tokens/{name}) and create another with a new idempotency key"
                ),
            });
        }
        cluster.token_keys.remember(once, true, time, TOKEN_KEYS_MAX);
        Ok(RowChange::put(Family::Cluster, cluster_family::key(), encode(&cluster)))
    }

    pub(crate) async fn revoke_token(self, name: &TokenName) -> Result<(), TokenError> {
        let writing = self.directory.writing().await?;
        newest(&writing, self.may_revoke(name)).await?;
        let mut changes = self.console_tokens_removal(name)?;
        changes.push(removal(name));
        self.directory.token_counts.clear();
        Ok(writing.commit(changes).await?)
    }

    fn may_revoke(self, name: &TokenName) -> Result<(), TokenError> {
        let row = self.token(name)?.ok_or_else(|| TokenError::NotFound { name: name.clone() })?;
        // A policy does not count as a non-expiring `operate` token, since it cannot create tokens.
        let lasting =
            |row: &TokenRow| row.scope == TokenScope::Operate && row.expires_at.is_none() && row.policy.is_none();
        if lasting(&row) && !self.tokens("")?.iter().any(|(other, row)| other != name && lasting(row)) {
            return Err(TokenError::Last { name: name.clone() });
        }
        Ok(())
    }

    /// Imports a data directory's token as [`FIRST_TOKEN`], replacing any existing token of that name. Does nothing if
    /// `text` is the token that was imported last, so that a leftover token file does not restore a revoked token.
    pub(crate) async fn hand_over(self, text: &str, now: WallTime) -> Result<(), Refusal> {
        let writing = self.directory.writing().await?;
        let cluster = self.directory.cluster()?;
        let hash = hash(text);
        if cluster.handed_over == Some(hash) {
            return writing.confirm().await;
        }

        let name = TokenName::new(FIRST_TOKEN).map_err(|error| Refusal::Invalid { message: error.to_string() })?;
        let row = TokenRow {
            created_at: now,
            scope: TokenScope::Operate,
            hash,
            expires_at: None,
            policy: None,
            parent: None,
            site: None,
            group: None,
        };

        self.directory.token_counts.clear();
        writing
            .commit(vec![
                RowChange::put(Family::Token, token_family::key(&name), encode(&row)),
                RowChange::put(
                    Family::Cluster,
                    cluster_family::key(),
                    encode(&ClusterRow { handed_over: Some(hash), ..cluster }),
                ),
            ])
            .await
    }

    pub(crate) fn has_had_tokens(self) -> Result<bool, Refusal> {
        Ok(self.directory.cluster()?.handed_over.is_some() || !self.tokens("")?.is_empty())
    }
}

pub(super) fn secret(random: &dyn SecureRandom) -> Result<[u8; SECRET_BYTES], Refusal> {
    let mut bytes = [0; SECRET_BYTES];
    random.fill(&mut bytes).map_err(no_entropy)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_name_is_parsed_from_the_text_and_defaults_to_the_first_token() {
        let name = |text: &str| claimed(text).map(|name| name.as_str().to_owned());
        assert_eq!(name("twm.ci.secret"), Some("ci".into()));
        assert_eq!(name("twm.ci.of.store-1.secret"), Some("ci.of.store-1".into()));
        assert_eq!(name("anything"), Some("admin".into()));
        assert_eq!(name("twm.a b.secret"), None);
        assert_eq!(name("twm..secret"), None);
    }

    #[test]
    fn secrets_are_distinct_and_encode_without_dots() {
        let one = secret(&ring::rand::SystemRandom::new()).unwrap();
        let text = URL_SAFE_NO_PAD.encode(one);
        assert_eq!(text.len(), 43);
        assert!(text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_'));
        assert_ne!(one, secret(&ring::rand::SystemRandom::new()).unwrap());
    }

    /// Decodes a row written by a release without policies.
    #[test]
    fn row_without_the_policy_field_decodes_as_a_plain_token() {
        let earlier = encode(&(WallTime::new(1), TokenScope::Steer, [7_u8; 32], None::<WallTime>));
        let row: TokenRow = decode("token", &earlier).unwrap();
        assert_eq!((row.scope, row.hash, row.policy), (TokenScope::Steer, [7; 32], None));
    }
}
