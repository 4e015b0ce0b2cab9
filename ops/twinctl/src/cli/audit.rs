//! `twinctl audit`.

use clap::{Args, ValueEnum};

/// `twinctl audit ...`
#[derive(Args, Debug)]
pub(crate) struct AuditArgs {
    /// Maximum number of entries to show.
    #[arg(long, value_name = "N", default_value_t = 50)]
    pub(crate) limit: u64,
    /// Show only entries of this kind.
    #[arg(long)]
    pub(crate) kind: Option<AuditKind>,
    /// Show only the log of the node with this name.
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Show only entries before this entry number. Reads a single node's log: the active node's, or that of the node
    /// given by --node.
    #[arg(long, value_name = "N")]
    pub(crate) before: Option<u64>,
}

/// A kind of audit log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AuditKind {
    /// Administrative changes, such as to sites, gateways, tokens and definitions.
    Changes,
    /// Changes to twins.
    Steering,
    /// Refused connections and requests.
    Security,
}
