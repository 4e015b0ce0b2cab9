//! Tokens, read from the local registry replica.

use twin_core::history::Author;
use twin_core::ids::TokenName;
use twin_core::refusal::Refusal;

use crate::feature::FeatureContext;
use crate::registry::directory::tokens::EditTokenRow;

/// The cluster's tokens.
#[derive(Clone, Copy)]
pub struct Tokens<'a>(pub &'a FeatureContext);

impl Tokens<'_> {
    /// The author that a twin's history records for writes made with this admin token or Azure access policy.
    pub fn author(self, name: &str) -> Author {
        self.0.cell.registry().author(name)
    }

    /// The `edit`-scoped tokens of all sites, from the local registry replica. Scans all tokens, with blocking I/O.
    pub fn edit_tokens(self) -> Result<Vec<EditTokenRow>, Refusal> {
        self.0.cell.node.registry.token_store().edit_tokens()
    }

    /// The token with scope `edit` that has this name, from the local registry replica.
    pub fn edit_token(self, name: &TokenName) -> Result<Option<EditTokenRow>, Refusal> {
        self.0.cell.node.registry.token_store().edit_token(name)
    }
}
