//! Console tokens. Each is derived from the admin token that requested it, has the same permissions, and becomes
//! invalid when that parent token does.
//!
//! A browser holds a console token instead of the admin token, which might never expire.

use ring::rand::SecureRandom;
use twin_core::ids::TokenName;
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, token as token_family};

use super::site_tokens::text_hash;
use super::tokens::{AuthenticatedAdmin, NewToken, TokenError, TokenRow, removal, secret, token_text, view};
use super::views::TokenStore;
use crate::limits::{CONSOLE_TOKEN_LIFE, CONSOLE_TOKENS_MAX};
use crate::refusals::newest;
use crate::rows::encode;

/// Prefix of the names of console tokens.
const PREFIX: &str = "console-";

record! {
    /// The admin token from which a console token was derived.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ParentToken {
        /// Name of the admin token.
        pub name: TokenName,
        /// The hash in the admin token's row, which distinguishes it from a later token with the same name.
        pub hash: [u8; 32],
    }
}

impl TokenStore<'_> {
    /// Whether a console token's parent still exists, and has not expired.
    pub(super) fn holds(self, parent: &ParentToken, now: WallTime) -> Result<bool, Refusal> {
        Ok(self.token(&parent.name)?.is_some_and(|row| row.hash == parent.hash && !row.has_ended(now)))
    }

    /// Creates a console token from an admin token. The same commit deletes expired console tokens. If the admin token
    /// already has `CONSOLE_TOKENS_MAX` console tokens, the commit also deletes the oldest of them.
    ///
    /// # Errors
    /// [`TokenError::NotFound`]: the admin token was revoked, or has expired.
    pub(crate) async fn make_console_token(
        self,
        admin: &AuthenticatedAdmin,
        now: WallTime,
        random: &dyn SecureRandom,
    ) -> Result<NewToken, TokenError> {
        let key = secret(random)?;
        let name = key[..4].iter().fold(PREFIX.to_owned(), |name, byte| format!("{name}{byte:02x}"));
        let name = TokenName::new(&name).map_err(|error| Refusal::Invalid { message: error.to_string() })?;
        // Generate a separate secret, because the token's public name reveals part of `key`.
        let text = token_text(&name, &secret(random)?);

        let writing = self.directory.writing().await?;
        let (ended, parent) = newest(&writing, self.prepare_console_token(&name, admin, now)).await?;

        let ends = WallTime::new(now.get().saturating_add(CONSOLE_TOKEN_LIFE.as_millis() as i64));
        let row = TokenRow {
            created_at: now,
            scope: admin.scope,
            hash: text_hash(&text, parent.site.as_ref()),
            expires_at: Some(parent.expires_at.map_or(ends, |end| end.min(ends))),
            policy: None,
            parent: Some(ParentToken { name: admin.name.clone(), hash: parent.hash }),
            site: parent.site,
            group: parent.group,
        };

        let mut changes: Vec<RowChange> = ended.iter().map(removal).collect();
        changes.push(RowChange::put(Family::Token, token_family::key(&name), encode(&row)));
        writing.commit(changes).await?;
        Ok(NewToken { view: view(name, &row, now), text })
    }

    /// The row changes that delete the console tokens derived from `parent`.
    pub(super) fn console_tokens_removal(self, parent: &TokenName) -> Result<Vec<RowChange>, Refusal> {
        let is_derived = |row: &TokenRow| row.parent.as_ref().is_some_and(|of| of.name == *parent);
        Ok(self.tokens(PREFIX)?.iter().filter(|(_, row)| is_derived(row)).map(|(name, _)| removal(name)).collect())
    }

    /// Checks that a console token may be created. Returns the console tokens to delete, and the admin token's row.
    fn prepare_console_token(
        self,
        name: &TokenName,
        admin: &AuthenticatedAdmin,
        now: WallTime,
    ) -> Result<(Vec<TokenName>, TokenRow), TokenError> {
        if self.token(name)?.is_some() {
            return Err(TokenError::Exists { name: name.clone() });
        }
        let not_found = || TokenError::NotFound { name: admin.name.clone() };
        let parent = self.token(&admin.name)?.filter(|_| self.still_admits(admin, now)).ok_or_else(not_found)?;

        let mut ended = Vec::new();
        let mut same = Vec::new();
        for (name, row) in self.tokens(PREFIX)? {
            let Some(of) = &row.parent else { continue };
            // Do not look up the parents of other admins' console tokens: there may be thousands, and revoking a parent
            // already deletes its console tokens.
            if row.has_ended(now) || of.name == admin.name && of.hash != parent.hash {
                ended.push(name);
            } else if of.name == admin.name {
                same.push((row.created_at, name));
            }
        }

        same.sort();
        let too_many = (same.len() + 1).saturating_sub(CONSOLE_TOKENS_MAX);
        ended.extend(same.into_iter().take(too_many).map(|(_, name)| name));
        Ok((ended, parent))
    }
}
