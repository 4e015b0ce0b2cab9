//! `twind compact`: reclaims the unused space in a stopped node's data directory.

use std::io::Write as _;
use std::sync::Arc;

use anyhow::Context as _;
use twin_node::{DirectoryDisk, compact};

use crate::cli::CompactArgs;

/// Compacts the data directory, and prints its size before and after as one line of JSON.
pub(crate) fn run(args: &CompactArgs) -> anyhow::Result<()> {
    let outcome = compact(Arc::new(DirectoryDisk::new(&args.data_dir)))?;
    let line = serde_json::json!({
        "event": "compacted",
        "dataDir": args.data_dir.display().to_string(),
        "bytesBefore": outcome.before_bytes,
        "bytesAfter": outcome.after_bytes,
    });
    writeln!(std::io::stdout(), "{line}").context("failed to print the result")
}
