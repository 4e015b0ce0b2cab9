//! A twin's recent changes and their authors.

use serde::Deserialize;
use serde_json::Value;
use twin_api::twins::Author;

use super::twins;
use crate::{Client, Error, Request};

/// A change of a twin's `tags` or `desired`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct HistoryEntry {
    /// The twin's version after the change.
    pub version: u64,
    /// The time of the change on the active node's clock, in RFC 3339.
    pub at: String,
    /// The author.
    pub by: Author,
    /// The change of `tags`, if they changed.
    pub tags: Option<SectionDiff>,
    /// The change of `desired`, if it changed.
    pub desired: Option<SectionDiff>,
}

/// The change of one section.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[non_exhaustive]
pub struct SectionDiff {
    /// The section's version after the change.
    pub version: u64,
    /// A merge patch of what changed.
    pub patch: Value,
    /// The merge patch that undoes the change.
    pub before: Value,
    /// Whether the entry was truncated because the change was too large.
    #[serde(default)]
    pub shortened: bool,
    /// The top-level properties omitted from a truncated entry.
    #[serde(default)]
    pub omitted: Vec<String>,
}

impl Client {
    /// Reads a twin's most recent changes, at most 32, oldest first.
    pub fn history(&self, id: &str) -> Result<Vec<HistoryEntry>, Error> {
        #[derive(Deserialize)]
        struct TwinHistoryBody {
            history: Vec<HistoryEntry>,
        }
        Ok(self.send(&Request::get(twins::path(id)?.segment("history")?))?.json::<TwinHistoryBody>()?.history)
    }
}
