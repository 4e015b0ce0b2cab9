//! `twinctl token ...`

use std::path::PathBuf;

use clap::{Subcommand, ValueEnum};
use twin_api::access::Scope;

use super::time::seconds;
use crate::limits::TOKEN_LIFE_S_MAX;

/// `twinctl token ...`
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and write it to a file for use with --token-file. It cannot be retrieved later.
    Add {
        /// The token's name, shown in listings and the audit log.
        name: String,
        /// The token's permissions. With --site or --sites, defaults to `steer` (read and update twins).
        #[arg(long, required_unless_present_any = ["site", "sites"])]
        scope: Option<TokenScope>,
        /// Restrict the token to this site's twins. Deleting the site revokes the token.
        #[arg(long)]
        site: Option<String>,
        /// Restrict the token to the sites for which a condition holds, such as "site.tags.region = 'north'".
        #[arg(long, value_name = "CONDITION", conflicts_with = "site")]
        sites: Option<String>,
        /// The token's lifetime, such as 30m, 12h or 90d. By default it never expires.
        #[arg(long, value_name = "TIME", value_parser = life, allow_hyphen_values = true)]
        expires_in: Option<u64>,
        /// Write the token to this new file (mode 0600); an existing file is never overwritten.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// List the tokens with their scope, creation time and expiry.
    List,
    /// Show a token's scope and expiry as JSON, without its secret.
    Get {
        /// The token's name.
        name: String,
    },
    /// Delete (revoke) a token. Further requests with it are refused.
    #[command(alias = "revoke")]
    Delete {
        /// The token's name.
        name: String,
    },
}

/// The permissions of a token. `steer` includes `read`, and `operate` includes `steer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum TokenScope {
    /// Read twins and sites.
    Read,
    /// Read and update twins, and call device methods.
    Steer,
    /// Full access: also manage sites, gateways and tokens, and view nodes and the audit log.
    Operate,
    /// For handheld terminals: edit twins locally on the gateways of --site, even offline. Not valid for the cluster's
    /// API.
    Edit,
    /// For a LoRaWAN server or a vendor's cloud: only post devices' messages to templates.
    Report,
}

impl From<TokenScope> for Scope {
    fn from(scope: TokenScope) -> Self {
        match scope {
            TokenScope::Read => Self::Read,
            TokenScope::Steer => Self::Steer,
            TokenScope::Operate => Self::Operate,
            TokenScope::Edit => Self::Edit,
            TokenScope::Report => Self::Report,
        }
    }
}

/// Parses a token's lifetime into seconds, and checks its bounds.
pub(super) fn life(text: &str) -> Result<u64, String> {
    match seconds(text)? {
        life @ 1..=TOKEN_LIFE_S_MAX => Ok(life),
        _ => Err(format!(
            "{text:?} is outside the range 1s to {}d; omit --expires-in for a token that never expires",
            TOKEN_LIFE_S_MAX / 86_400
        )),
    }
}
