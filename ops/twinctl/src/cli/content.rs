//! `twinctl content`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use twin_core::content::{ContentId, names_in};

/// `twinctl content`
#[derive(Debug, Subcommand)]
pub(crate) enum ContentCommand {
    /// Upload a file, and print the reference to use in a twin's desired properties. Safe to repeat.
    Put(ContentPutArgs),
    /// Show a content file's settings, its signature and the nodes that have it; with FILE, download it.
    Get {
        /// The reference that `put` printed (content/SHA256), or the SHA-256.
        #[arg(value_parser = content_id)]
        content: ContentId,
        /// Download the content to this new file, and verify its checksum.
        file: Option<PathBuf>,
    },
    /// List the uploaded content files.
    List {
        /// Include content files that are about to be garbage-collected.
        #[arg(long)]
        hidden: bool,
    },
    /// Delete a content file. Refused while a twin, a rule or a change (rollout) references it.
    Delete {
        /// The reference that `put` printed (content/SHA256), or the SHA-256.
        #[arg(value_parser = content_id)]
        content: ContentId,
    },
}

/// `twinctl content put`
#[derive(Args, Debug)]
pub(crate) struct ContentPutArgs {
    /// The file, of up to 4 GiB.
    pub(crate) file: PathBuf,
    /// The content's name. Defaults to the file's name, with `_` in place of any character other than ASCII letters,
    /// digits and `.-+`.
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// A minisign signature file to store with the content. Signed content is never garbage-collected.
    #[arg(long, value_name = "FILE")]
    pub(crate) signature: Option<PathBuf>,
    /// Never garbage-collect the content, even if nothing references it; `--keep=false` undoes that.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) keep: Option<bool>,
    /// Let nodes serve the content without a token; `--public=false` undoes that. Requires scope operate.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    pub(crate) public: Option<bool>,
}

fn content_id(text: &str) -> Result<ContentId, &'static str> {
    text.parse().ok().or_else(|| names_in(text).next()).ok_or("expected content/SHA256, or a SHA-256 of 64 hex digits")
}
