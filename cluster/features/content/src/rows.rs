//! The registry's rows of contents, as they are applied on this node.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use twin_cluster::feature::Nodes;
use twin_cluster::rows::{decode, encode, unreadable};
use twin_core::content::ContentId;
use twin_core::numbers::WallTime;
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, RowType, content};

use crate::feature::Contents;
use crate::limits::{HIDDEN_AFTER_SCANS, PAGE_ROWS};

/// A content as the registry describes it. This is the stored row, so new fields go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ContentInfo {
    /// The content's SHA-256.
    pub id: ContentId,
    /// The content's size.
    pub size_bytes: u64,
    /// The SHA-256 of the concatenated hashes of the chunks.
    pub index_sha256: [u8; 32],
    /// The file name given at upload.
    pub name: Option<String>,
    /// The signature file. Nodes store it without verifying it.
    pub signature: Option<Bytes>,
    /// Nodes serve the content without a token.
    pub is_public: bool,
    /// The content was uploaded with `keep`, so it is exempt from garbage collection.
    pub is_kept: bool,
    /// The time of the first upload.
    pub uploaded_at: WallTime,
    /// The number of consecutive complete scans that found no reference to the content and no recent use of it.
    pub unnamed_scans: u32,
}

impl ContentInfo {
    /// Whether the content is about to be garbage-collected. It can still be read, and after a read the next scan
    /// unhides it.
    pub fn is_hidden(&self) -> bool {
        self.unnamed_scans >= HIDDEN_AFTER_SCANS
    }

    pub(crate) fn row(&self) -> RowChange {
        RowChange::put(Family::Content, content::key(self.id), encode(self))
    }
}

record! {
    /// The number and size of all contents.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct ContentTotals {
        /// The number of contents.
        pub count: u64,
        /// The sum of their sizes.
        pub size_bytes: u64,
        /// Incremented by each upload and deletion, so that nodes notice the change.
        pub(crate) revision: u64,
        /// The time for which the first cell has had a leader since the last scan began, in milliseconds.
        pub since_scan_ms: u64 = 0,
    }
}

impl ContentTotals {
    /// Subtracts a content from the totals, and returns the change that deletes its row.
    pub(crate) fn remove(&mut self, info: &ContentInfo) -> RowChange {
        self.count = self.count.saturating_sub(1);
        self.size_bytes = self.size_bytes.saturating_sub(info.size_bytes);
        RowChange::delete(Family::Content, content::key(info.id))
    }

    pub(crate) fn next_row(self) -> RowChange {
        Self { revision: self.revision + 1, ..self }.row()
    }

    pub(crate) fn row(self) -> RowChange {
        RowChange::put(Family::Content, content::totals(), encode(&self))
    }
}

/// Contents in the order of their ids.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ContentPage {
    /// The contents, including hidden ones.
    pub contents: Vec<ContentInfo>,
    /// The id after which the next page starts; `None` on the last page.
    pub next: Option<ContentId>,
}

impl Contents {
    /// Looks up a content in this node's copy of the registry. That copy may lag, so `None` does not prove that the
    /// content is absent.
    pub fn info(&self, id: ContentId) -> Result<Option<ContentInfo>, Refusal> {
        self.read_row(&content::key(id))
    }

    /// Looks up a content after catching up with the registry, so that any upload acknowledged before the call is
    /// found.
    pub async fn confirmed_info(&self, id: ContentId) -> Result<Option<ContentInfo>, Refusal> {
        self.catch_up().await?;
        self.info(id)
    }

    /// Resolves once this node's copy of the registry has everything that was committed before the call.
    pub async fn catch_up(&self) -> Result<(), Refusal> {
        Box::pin(Nodes(&self.cell).catch_up_registry()).await
    }

    /// The totals, according to this node's copy of the registry.
    pub fn totals(&self) -> Result<ContentTotals, Refusal> {
        Ok(self.read_row(&content::totals())?.unwrap_or_default())
    }

    /// A page of contents, according to this node's copy of the registry.
    pub fn page(&self, after: Option<ContentId>) -> Result<ContentPage, Refusal> {
        let after = after.map(content::key);
        let page = self.cell.reader().scan(Family::Content, RowType::CONTENT.prefix, after.as_deref(), PAGE_ROWS);
        let page = page.map_err(|error| unreadable("contents", error))?;
        let contents: Result<Vec<ContentInfo>, _> = page.rows.iter().map(|(_, row)| decode("content", row)).collect();
        let contents = contents.map_err(|error| unreadable("contents", error))?;
        Ok(ContentPage { next: contents.last().filter(|_| page.more).map(|info| info.id), contents })
    }

    fn read_row<T: DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, Refusal> {
        let row = self.cell.reader().get(Family::Content, key).map_err(|error| unreadable("contents", error))?;
        row.map(|row| decode("content", &row)).transpose().map_err(|error| unreadable("contents", error))
    }
}
