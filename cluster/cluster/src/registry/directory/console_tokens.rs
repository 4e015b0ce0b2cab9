//! Tokens of the console: each is derived from the admin token with which somebody asked for it, may do the same, and ends with it.
//!
//! A browser holds one in the place of the admin token itself, which may never end.
//!
//! Under a release that does not know the parent, a console token lasts its 12 hours even if the parent ends.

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
    /// The admin token from which another one was derived.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ParentToken {
        /// Name of the admin token.
        pub name: TokenName,
        /// Hash in the admin token's row: a later token of that name is another one.
        pub hash: [u8; 32],
    }
}

impl TokenStore<'_> {
    /// Is a token still there, and not over, from which another one was derived?
    pub(super) fn holds(self, parent: &ParentToken, now: WallTime) -> Result<bool, Refusal> {
        Ok(self.token(&parent.name)?.is_some_and(|row| row.hash == parent.hash && !row.has_ended(now)))
    }

    /// Makes a token for the console from an admin token. Those that are over go with the same commit, and the oldest of the same admin token
    /// where it has as many as it may have.
    ///
    /// # Errors
    /// [`TokenError::NotFound`]: the admin token was revoked, or has ended.
    pub(crate) async fn make_console_token(
        self,
        admin: &AuthenticatedAdmin,
        now: WallTime,
        random: &dyn SecureRandom,
    ) -> Result<NewToken, TokenError> {
        let key = secret(random)?;
        let name = key[..4].iter().fold(PREFIX.to_owned(), |name, byte| format!("{name}{byte:02x}"));
        let name = TokenName::new(&name).map_err(|error| Refusal::Invalid { message: error.to_string() })?;
        // The name is no secret, and so not a part of what is.
        let text = token_text(&name, &secret(random)?);
        let writing = self.directory.writing().await?;
        let (ended, parent) = newest(&writing, self.before_console_token(&name, admin, now)).await?;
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

    /// Deletes the console's tokens that were derived from this one.
    pub(super) fn console_tokens_removal(self, parent: &TokenName) -> Result<Vec<RowChange>, Refusal> {
        let is_derived = |row: &TokenRow| row.parent.as_ref().is_some_and(|of| of.name == *parent);
        Ok(self.tokens(PREFIX)?.iter().filter(|(_, row)| is_derived(row)).map(|(name, _)| removal(name)).collect())
    }

    /// The tokens that are to go, and the row of the admin token.
    fn before_console_token(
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
            // Other parents are not looked up: there may be thousands, and revoking one deletes its consoles' tokens.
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
