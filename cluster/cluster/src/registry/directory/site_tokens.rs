//! Tokens that are limited to one site, such as a store manager's.
//!
//! The stored hash is that of the token's text with a prefix.
//!
//! **Invariant:** a token does not outlive its site. The token is refused once the registry knows that the site is
//! being deleted. Its row is deleted in the same log entry as the site's row, so a later site with that id does not
//! inherit it.

use parking_lot::Mutex;
use twin_consensus::{LeaderEpoch, LeaderHandle};
use twin_core::ids::SiteId;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;

use super::tokens::{TokenError, TokenRow, hash, removal};
use super::views::TokenStore;
use crate::limits::{SITE_TOKENS_MAX, TOKENS_MAX};

/// Prepended to a site token's text before hashing. This byte never occurs in UTF-8.
const HASH_PREFIX: u8 = 0xff;

/// The hash that a token's row stores for `text`, depending on whether the token is limited to a site.
pub(super) fn text_hash(text: &str, site: Option<&SiteId>) -> [u8; 32] {
    match site {
        None => hash(text),
        Some(_) => hash([&[HASH_PREFIX], text.as_bytes()].concat()),
    }
}

/// The numbers of tokens by kind, excluding console tokens.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TokenCounts {
    unlimited: usize,
    of_sites: usize,
}

impl TokenCounts {
    fn add(&mut self, is_of_site: bool) {
        *if is_of_site { &mut self.of_sites } else { &mut self.unlimited } += 1;
    }

    /// Returns the counts with one more token.
    ///
    /// # Errors
    /// The limit for that kind of token is reached.
    pub(super) fn with_one_more(mut self, is_of_site: bool) -> Result<Self, TokenError> {
        match is_of_site {
            true if self.of_sites >= SITE_TOKENS_MAX => return Err(TokenError::TooManyOfSites),
            false if self.unlimited >= TOKENS_MAX => return Err(TokenError::TooMany),
            _ => self.add(is_of_site),
        }
        Ok(self)
    }
}

/// Caches the token counts after the latest token creation, so that creating thousands of tokens does not scan all
/// tokens each time.
///
/// **Invariant:** the counts are valid only for the leadership that computed them. Every change to the counted tokens
/// clears the cache before it commits.
#[derive(Default)]
pub(super) struct CachedTokenCounts(Mutex<Option<(LeaderEpoch, TokenCounts)>>);

impl CachedTokenCounts {
    pub(super) fn clear(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn keep(&self, lead: &LeaderHandle, counts: TokenCounts) {
        *self.0.lock() = Some((lead.epoch, counts));
    }
}

impl TokenStore<'_> {
    /// Takes the token counts out of the cache, or computes them. The caller must hold the write lock.
    pub(super) fn take_token_counts(self, lead: &LeaderHandle) -> Result<TokenCounts, Refusal> {
        if let Some((_, counts)) = self.directory.token_counts.0.lock().take().filter(|(epoch, _)| *epoch == lead.epoch)
        {
            return Ok(counts);
        }
        let mut counts = TokenCounts::default();
        for (_, row) in self.tokens("")?.iter().filter(|(_, row)| row.parent.is_none()) {
            counts.add(row.site.is_some());
        }
        Ok(counts)
    }

    /// Fails if the site does not exist, or is being deleted.
    pub(super) fn check_token_site(self, site: &SiteId) -> Result<(), Refusal> {
        match self.directory.placed(site)? {
            None => Err(Refusal::SiteNotFound { site: site.clone() }),
            Some(row) if row.deleting => Err(Refusal::SiteDeleting { site: site.clone() }),
            Some(_) => Ok(()),
        }
    }

    /// Whether the token is limited to a site that no longer exists, or is being deleted.
    pub(super) fn has_lost_site(self, token: &TokenRow) -> Result<bool, Refusal> {
        let Some(site) = &token.site else { return Ok(false) };
        Ok(self.directory.placed(site)?.is_none_or(|row| row.deleting))
    }

    /// The row changes that delete a site's tokens, for the entry that deletes the site's row. The caller must hold the
    /// write lock.
    pub(super) fn site_tokens_removal(self, site: &SiteId) -> Result<Vec<RowChange>, Refusal> {
        self.directory.token_counts.clear();
        let tokens = self.tokens("")?;
        Ok(tokens.iter().filter(|(_, row)| row.site.as_ref() == Some(site)).map(|(name, _)| removal(name)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn site_tokens_and_other_tokens_have_separate_limits() {
        let full = TokenCounts { unlimited: TOKENS_MAX, of_sites: SITE_TOKENS_MAX - 1 };
        assert_eq!(full.with_one_more(false).unwrap_err(), TokenError::TooMany);
        let full = TokenCounts { unlimited: 1, ..full.with_one_more(true).unwrap() };
        assert_eq!(full.with_one_more(true).unwrap_err(), TokenError::TooManyOfSites);
        assert!(full.with_one_more(false).is_ok());
    }
}
