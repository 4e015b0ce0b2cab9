//! The scopes of tokens.

use serde::{Deserialize, Serialize};

/// The permissions of a token at a node. Each scope includes the scopes declared before it, except that `Read` and
/// `Steer` do not include `Report`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenScope {
    /// Grants no permissions at a node. The boxes of the token's site accept edits that are made with this token.
    Edit,
    /// Allows only posting devices' messages to templates.
    Report,
    /// Allows reading twins and sites.
    Read,
    /// Also allows changing twins and calling their devices' methods.
    Steer,
    /// Also allows changing sites, gateways and tokens, and reading nodes and the audit log.
    Operate,
}

impl TokenScope {
    /// All scopes, from the least to the most privileged.
    pub const ALL: [Self; 5] = [Self::Edit, Self::Report, Self::Read, Self::Steer, Self::Operate];

    /// The scope's name in request and response bodies.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Edit => "edit",
            Self::Report => "report",
            Self::Read => "read",
            Self::Steer => "steer",
            Self::Operate => "operate",
        }
    }

    /// Parses a scope's name.
    pub fn from_text(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|scope| scope.as_str() == text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operate_ranks_above_steer_and_read_and_scope_names_are_case_sensitive() {
        assert!(TokenScope::Operate > TokenScope::Steer && TokenScope::Steer > TokenScope::Read);
        assert_eq!(TokenScope::from_text("steer"), Some(TokenScope::Steer));
        assert_eq!(TokenScope::from_text("Steer"), None);
    }
}
