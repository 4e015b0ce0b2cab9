//! A cache of token rows, since every REST request reads a token row.
//!
//! **Invariant:** a cached row equals the result of a fresh read. Each row is tagged with the last log entry that the
//! directory applied *before* the read, and is returned only until another entry is applied. So no explicit
//! invalidation is needed. A revoked token is refused for every request that begins after the revocation is applied,
//! which is before the revocation is acknowledged.

use std::collections::HashMap;

use parking_lot::RwLock;
use twin_core::ids::TokenName;
use twin_core::refusal::Refusal;
use twin_storage::consensus::LogId;

use super::tokens::TokenRow;

/// The cached rows, at most one per token. Misses are not cached, since any client can invent names.
#[derive(Default)]
pub(crate) struct TokenCache(RwLock<CachedTokenRows>);

#[derive(Default)]
struct CachedTokenRows {
    /// The last entry that was applied before all of `rows` were read.
    applied: Option<LogId>,
    rows: HashMap<TokenName, TokenRow>,
}

impl TokenCache {
    /// Returns the named token's row from the cache, or else from `read`. `applied` returns the last applied entry.
    pub(crate) fn row(
        &self,
        name: &TokenName,
        applied: impl Fn() -> Option<LogId>,
        read: impl FnOnce() -> Result<Option<TokenRow>, Refusal>,
    ) -> Result<Option<TokenRow>, Refusal> {
        let before = applied();
        {
            let kept = self.0.read();
            if kept.applied == before
                && let Some(row) = kept.rows.get(name)
            {
                return Ok(Some(row.clone()));
            }
        }

        let row = read()?;
        if let Some(row) = &row {
            let mut kept = self.0.write();
            if kept.applied < before {
                kept.applied = before;
                kept.rows.clear();
            }
            // Cache the row only if no other reader has advanced the cache to a later log entry, since that entry may
            // have changed the row.
            if kept.applied == before {
                kept.rows.insert(name.clone(), row.clone());
            }
        }
        Ok(row)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::registry::directory::tokens::TokenScope;
    use twin_core::numbers::WallTime;

    fn at(index: u64) -> LogId {
        LogId { leader_id: 1.into(), index }
    }

    #[test]
    fn newly_applied_entry_invalidates_a_cached_row() {
        let (kept, applied) = (TokenCache::default(), Cell::new(Some(at(1))));
        let name = TokenName::new("ci").unwrap();
        let scope = |now: Option<TokenRow>| kept.row(&name, || applied.get(), || Ok(now)).unwrap().map(|row| row.scope);
        assert_eq!(scope(None), None);
        assert_eq!(scope(Some(row(TokenScope::Read))), Some(TokenScope::Read), "that there is none is not kept");
        assert_eq!(scope(Some(row(TokenScope::Steer))), Some(TokenScope::Read), "nothing was applied: as it was read");
        applied.set(Some(at(2)));
        assert_eq!(scope(Some(row(TokenScope::Steer))), Some(TokenScope::Steer));
        applied.set(Some(at(3)));
        assert_eq!(scope(None), None, "revoked");
        assert_eq!(scope(None), None);
    }

    fn row(scope: TokenScope) -> TokenRow {
        TokenRow {
            created_at: WallTime::new(1),
            scope,
            hash: [7; 32],
            expires_at: None,
            policy: None,
            parent: None,
            site: None,
            group: None,
        }
    }

    /// A cached row is tagged with the last entry applied before its read, not after it.
    #[test]
    fn entry_applied_during_a_read_invalidates_the_row() {
        let (kept, applied) = (TokenCache::default(), Cell::new(Some(at(1))));
        let name = TokenName::new("ci").unwrap();
        let overtaken = || {
            applied.set(Some(at(2)));
            Ok(Some(row(TokenScope::Operate)))
        };
        assert!(kept.row(&name, || applied.get(), overtaken).unwrap().is_some());
        assert_eq!(kept.row(&name, || applied.get(), || Ok(None)), Ok(None), "revoked by the second entry");
    }

    #[test]
    fn caching_a_newer_row_does_not_revalidate_older_rows() {
        let (kept, applied) = (TokenCache::default(), Cell::new(Some(at(1))));
        let (one, two) = (TokenName::new("one").unwrap(), TokenName::new("two").unwrap());
        let scope = |name: &TokenName, now: Option<TokenRow>| {
            kept.row(name, || applied.get(), || Ok(now)).unwrap().map(|row| row.scope)
        };
        assert_eq!(scope(&one, Some(row(TokenScope::Read))), Some(TokenScope::Read));
        applied.set(Some(at(2)));
        assert_eq!(scope(&two, Some(row(TokenScope::Read))), Some(TokenScope::Read));
        assert_eq!(scope(&one, None), None, "revoked by the second entry");
    }

    /// Simulates two concurrent readers, where the reader that starts first finishes last.
    #[test]
    fn slow_read_is_not_cached_after_another_reader_cached_a_newer_row() {
        let (kept, applied) = (TokenCache::default(), Cell::new(Some(at(1))));
        let (one, two) = (TokenName::new("one").unwrap(), TokenName::new("two").unwrap());
        let overtaken = || {
            applied.set(Some(at(2)));
            assert!(kept.row(&two, || applied.get(), || Ok(Some(row(TokenScope::Read)))).unwrap().is_some());
            Ok(Some(row(TokenScope::Operate)))
        };
        assert!(kept.row(&one, || applied.get(), overtaken).unwrap().is_some());
        assert_eq!(kept.row(&one, || applied.get(), || Ok(None)), Ok(None), "revoked by the second entry");
        assert!(kept.row(&two, || applied.get(), || Ok(None)).unwrap().is_some(), "the newer one is kept");
    }
}
