//! The operations on admin tokens that the REST API uses.

use twin_core::history::Author;
use twin_core::ids::{SiteId, TokenName};
use twin_core::refusal::Refusal;
use twin_core::used_keys::KeyedChange;

use super::handle::RegistryHandle;
use crate::FIRST_CELL;
use crate::node::retry_while_disk_is_full;
use crate::registry::directory::tokens::{
    AuthenticatedAdmin, NewToken, TokenError, TokenRejection, TokenRequest, TokenView,
};
use crate::run_blocking;

impl RegistryHandle {
    /// Authenticates a token against the local registry.
    pub fn admit(&self, text: &str) -> Result<AuthenticatedAdmin, TokenRejection> {
        self.node.registry.token_store().admit(text, self.node.clock.wall())
    }

    /// Authenticates a token on the leader, so that a rejection is authoritative: a token is reported as unknown only
    /// after leadership is confirmed. Concurrent callers share one quorum round.
    pub async fn admit_proven(&self, text: &str) -> Result<AuthenticatedAdmin, TokenRejection> {
        self.node.registry.token_store().confirm_if_unknown(|| self.admit(text)).await
    }

    /// Authenticates an Azure policy, and returns the caller with the site in which it registers devices. `is_signed`
    /// checks whether the given key signed the request. Like [`Self::admit_proven`], reports a policy as unknown only
    /// after confirming that the local registry is current.
    pub async fn admit_policy(
        &self,
        name: &TokenName,
        is_signed: impl Fn(&[u8; 32]) -> bool,
    ) -> Result<(AuthenticatedAdmin, SiteId), TokenRejection> {
        let directory = &self.node.registry;
        let find = || directory.token_store().admit_policy(name.clone(), &is_signed, self.node.clock.wall());
        // A further cell's leader uses its local registry, which may lack a policy that was just created. So it catches
        // up before it refuses.
        if self.has_further_cells() && !self.node.role_in(FIRST_CELL).is_active() {
            return match find() {
                Err(TokenRejection::Unknown) => {
                    self.wait_until_current().await.map_err(TokenRejection::Unavailable)?;
                    find()
                }
                found => found,
            };
        }
        directory.token_store().confirm_if_unknown(find).await
    }

    /// Whether the admin's token is still valid. Long-running responses check this, so that they end when the token
    /// becomes invalid.
    pub fn still_admits(&self, admin: &AuthenticatedAdmin) -> bool {
        self.node.registry.token_store().still_admits(admin, self.node.clock.wall())
    }

    /// Creates a token. A bearer token's text is returned once, and is not stored. Fails with [`Refusal::KeySpent`] if
    /// the idempotency key has already created a token.
    pub async fn add_token(&self, wanted: TokenRequest, once: Option<KeyedChange>) -> Result<NewToken, TokenError> {
        if let Some(site) = &wanted.policy_site {
            // For a site of a further cell, the registry's row is sufficient proof that the site exists.
            match self.node.registry.placed(site)? {
                Some(row) if row.cell != FIRST_CELL && !row.deleting => {}
                _ => drop(self.node.first_cell().sites().open_site(site).await?),
            }
        }
        let now = self.node.clock.wall();
        let random = &*self.node.options.random;
        self.node.registry.token_store().make_token(wanted, now, random, once).await
    }

    /// Whether the admin's token is a console token.
    pub fn is_of_console(&self, admin: &AuthenticatedAdmin) -> Result<bool, Refusal> {
        Ok(self.node.registry.token_store().token(&admin.name)?.is_some_and(|row| row.parent.is_some()))
    }

    /// Creates a console token, which has the permissions of the admin's token, and becomes invalid when that token
    /// does. The console token's text is returned once, and is not stored.
    pub async fn add_console_token(&self, admin: &AuthenticatedAdmin) -> Result<NewToken, TokenError> {
        let now = self.node.clock.wall();
        let random = &*self.node.options.random;
        self.node.registry.token_store().make_console_token(admin, now, random).await
    }

    /// All tokens, ordered by name.
    pub async fn tokens(&self) -> Result<Vec<TokenView>, Refusal> {
        self.node.registry.confirm_committed().await?;
        let registry = self.node.registry.clone();
        let now = self.node.clock.wall();
        run_blocking(move || registry.token_store().token_views(now)).await
    }

    /// Looks up a token by name.
    pub async fn token(&self, name: &TokenName) -> Result<Option<TokenView>, Refusal> {
        self.node.registry.confirm_committed().await?;
        self.node.registry.token_store().token_view(name, self.node.clock.wall())
    }

    /// Revokes a token: the next request that presents it is refused.
    pub async fn revoke_token(&self, name: &TokenName) -> Result<(), TokenError> {
        self.node.registry.token_store().revoke_token(name).await
    }

    /// Imports the token from a data directory's file as [`FIRST_TOKEN`](crate::tokens::FIRST_TOKEN), unless it is the
    /// token that was imported last. Waits while the disk is full.
    pub async fn import_token(&self, text: &str) -> Result<(), Refusal> {
        retry_while_disk_is_full(&self.node.budgets, || {
            self.node.registry.token_store().hand_over(text, self.node.clock.wall())
        })
        .await
    }

    /// Whether the cluster has or ever had a token. If not, a first token must be created.
    pub fn has_tokens(&self) -> Result<bool, Refusal> {
        self.node.registry.token_store().has_had_tokens()
    }

    /// Builds the `Author` that history entries record for the admin token, policy or person with this name. A name
    /// that is not a valid token name is taken to be a person's.
    pub fn author(&self, name: &str) -> Author {
        if !name.is_empty() && TokenName::new(name).is_err() {
            return Author { person: Some(name.into()), ..Author::default() };
        }
        let row =
            TokenName::new(name).ok().and_then(|name| self.node.registry.token_store().token(&name).ok().flatten());
        if row.as_ref().is_some_and(|row| row.policy.is_some()) {
            return Author { policy: Some(name.into()), ..Author::default() };
        }
        let may_operate = row.as_ref().is_some_and(|row| row.scope >= crate::tokens::TokenScope::Operate);
        let parent = row.and_then(|row| row.parent).map(|parent| parent.name.as_str().into());
        Author { token: Some(name.into()), parent, may_operate, ..Author::default() }
    }
}
