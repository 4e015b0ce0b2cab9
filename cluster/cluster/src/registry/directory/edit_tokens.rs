//! Tokens of scope `edit`, which handhelds present to a site's boxes.
//!
//! **Invariant:** no node accepts an `edit` token. A node recognises such a token only to explain the refusal. A prefix
//! is added to the token's text before hashing, so that no admin token's text matches the stored hash.

use twin_core::ids::{SiteId, TokenName};
use twin_core::limits::EDIT_TOKEN_HASH_PREFIX;
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;

use super::tokens::{TokenRow, TokenScope, hash};
use super::views::TokenStore;

/// A token of scope `edit`, in the form that is sent to a site's boxes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EditTokenRow {
    /// The token's name.
    pub name: TokenName,
    /// The token's site.
    pub site: SiteId,
    /// The hash of the token's text.
    pub hash: [u8; 32],
    /// When the token expires.
    pub expires_at: Option<WallTime>,
}

pub(super) fn edit_hash(text: &str) -> [u8; 32] {
    hash([&[EDIT_TOKEN_HASH_PREFIX], text.as_bytes()].concat())
}

fn of_row(name: TokenName, row: TokenRow) -> Option<EditTokenRow> {
    let site = row.site.filter(|_| row.scope == TokenScope::Edit)?;
    Some(EditTokenRow { name, site, hash: row.hash, expires_at: row.expires_at })
}

impl TokenStore<'_> {
    /// The tokens of scope `edit` of all sites, ordered by name. Scans all tokens.
    pub(crate) fn edit_tokens(self) -> Result<Vec<EditTokenRow>, Refusal> {
        Ok(self.tokens("")?.into_iter().filter_map(|(name, row)| of_row(name, row)).collect())
    }

    pub(crate) fn edit_token(self, name: &TokenName) -> Result<Option<EditTokenRow>, Refusal> {
        Ok(self.token(name)?.and_then(|row| of_row(name.clone(), row)))
    }
}
