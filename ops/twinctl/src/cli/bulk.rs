//! `twinctl twin export` and `import`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

// The commands that export and import files of twins. Not a doc comment, because clap would use it as the description
// of the command that includes them.
#[derive(Debug, Subcommand)]
pub(crate) enum BulkCommand {
    /// Export twins to a file or standard output, one JSON object per line.
    ///
    /// Resumes automatically after a lost connection.
    Export(ExportArgs),
    /// Create or replace twins from a file.
    ///
    /// The file is in the format that `export` writes, or a JSON array of the same objects. Imports tags and desired
    /// properties, never reported ones. Resumes automatically after a lost connection, and is safe to repeat. Exits
    /// with 1 if any item is refused.
    Import {
        /// The input file, or - for standard input.
        file: PathBuf,
        /// Send all items to this cell (Raft group). By default each item goes to the cell that stores its twin.
        #[arg(long, value_name = "CELL")]
        cell: Option<String>,
    },
}

/// `twinctl twin export ...`
#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    /// Export only twins of this site.
    #[arg(long)]
    pub(crate) site: Option<String>,
    /// Export only twins whose id starts with this prefix.
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Export only twins that match this condition, such as `tags.kind = 'label'`.
    #[arg(long = "where", value_name = "CONDITION")]
    pub(crate) condition: Option<String>,
    /// Include each twin's history. `twinctl twin import` ignores it.
    #[arg(long)]
    pub(crate) history: bool,
    /// Write to this new file instead of standard output; an existing file is never overwritten.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Resume an interrupted export into the --out file. Give the same --site, --prefix and --where.
    #[arg(long, requires = "out")]
    pub(crate) resume: bool,
}
