//! Shared access policies for back offices that use Azure's SDKs. Such a client signs requests with its key instead of
//! sending the key, so the node must store the key itself rather than a hash. In all other respects a policy is a
//! token.

use std::fmt;

use twin_core::ids::{SiteId, TokenName};
use twin_core::numbers::WallTime;
use twin_core::record;

use super::tokens::{AuthenticatedAdmin, TokenRejection};
use super::views::TokenStore;

record! {
    /// The fields that an Azure back office's policy has in addition to a token's.
    #[derive(Clone, PartialEq)]
    pub struct PolicyRow {
        /// The key that the back office signs its requests with.
        pub key: [u8; 32],
        /// The site of the devices that the back office registers.
        pub site: SiteId,
    }
}

impl fmt::Debug for PolicyRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PolicyRow").field("site", &self.site).finish_non_exhaustive()
    }
}

impl TokenStore<'_> {
    /// Authenticates a request with the named policy. `is_signed` checks whether the given key signed the request.
    /// Returns the caller, and the site in which the caller registers devices.
    pub(crate) fn admit_policy(
        self,
        name: TokenName,
        is_signed: impl FnOnce(&[u8; 32]) -> bool,
        now: WallTime,
    ) -> Result<(AuthenticatedAdmin, SiteId), TokenRejection> {
        let row = self.token(&name).map_err(TokenRejection::Unavailable)?.ok_or(TokenRejection::Unknown)?;
        let policy = row.policy.as_ref().filter(|policy| is_signed(&policy.key)).ok_or(TokenRejection::Unknown)?;
        if row.has_ended(now) {
            return Err(TokenRejection::Expired { name });
        }
        Ok((
            AuthenticatedAdmin { name, scope: row.scope, site: None, group: None, hash: row.hash },
            policy.site.clone(),
        ))
    }
}
