//! `twinctl audit`.

use clap::{Args, ValueEnum};

/// `twinctl audit ...`
#[derive(Args, Debug)]
pub(crate) struct AuditArgs {
    /// At most this many entries.
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub(crate) limit: u64,
    /// Only entries of this kind.
    #[arg(long)]
    pub(crate) kind: Option<AuditKind>,
    /// Only the log of this node.
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Only entries before this number, of one node: the active one unless --node names it.
    #[arg(long, value_name = "N")]
    pub(crate) before: Option<u64>,
}

/// Part of the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AuditKind {
    /// Of sites, gateways, tokens.
    Changes,
    /// Of twins.
    Steering,
    /// Who was turned away.
    Security,
}
