//! Verified reads of a content, from this node's file or from another node's.
//!
//! The row holds the hash of the index, and the index holds the hashes of the chunks. The node that reads a part from
//! its disk checks the hash.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, future};
use twin_cluster::feature::Nodes;
use twin_core::content::{CHUNK_BYTES, ContentId, ContentIndex, chunk_count, chunk_offset};
use twin_storage::consensus::ReplicaId;

use crate::error::{ContentError, invalid, unavailable};
use crate::feature::Contents;
use crate::format::{FileCodec, corrupt, sha256};
use crate::requests::content_request;
use crate::rows::ContentInfo;

/// A stream of verified bytes, at most one chunk per item. The consumer must stop at the first error.
pub type ContentStream = BoxStream<'static, Result<Bytes, ContentError>>;

/// An open content. Cheap to clone.
#[derive(Clone)]
pub struct ContentReader {
    contents: Contents,
    info: ContentInfo,
    index: ContentIndex,
    /// The node that supplied the latest part, and is asked first for the next.
    source: Arc<AtomicU64>,
}

impl ContentReader {
    /// The content's row, as of the time it was opened.
    pub fn info(&self) -> &ContentInfo {
        &self.info
    }

    /// The content's verified index.
    pub fn index(&self) -> &ContentIndex {
        &self.index
    }

    /// Reads and verifies a chunk. Reads from another node if this node's copy is missing or damaged.
    pub async fn chunk(&self, chunk: u32) -> Result<Bytes, ContentError> {
        let hash = self.index.chunk_hash(chunk).and_then(|hash| <[u8; 32]>::try_from(hash).ok());
        let hash = hash.ok_or_else(|| invalid(format!("content file {} has no chunk {chunk}", self.info.id)))?;
        self.contents.read_part(self.info.id, chunk, hash, &self.source).await
    }

    /// Streams the bytes in `range`, clamped to the content's size.
    pub fn range(self, range: Range<u64>) -> ContentStream {
        stream::try_unfold((self, range), |(reader, range): (Self, Range<u64>)| async move {
            if range.start >= range.end.min(reader.info.size_bytes) {
                return Ok::<_, ContentError>(None);
            }
            let number = (range.start / CHUNK_BYTES as u64) as u32;
            let chunk = reader.chunk(number).await?;
            let offset = chunk_offset(number);
            let end = range.end.min(offset + chunk.len() as u64);
            let bytes = chunk.slice((range.start - offset) as usize..(end - offset) as usize);
            reader.contents.counters().downloaded_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            Ok(Some((bytes, (reader, end..range.end))))
        })
        .boxed()
    }

    /// Streams all chunks, and reads up to `window` of them at a time.
    pub(crate) fn chunks(self, window: usize) -> ContentStream {
        let numbers = 0..self.index.chunks();
        let read = move |number: u32| -> BoxFuture<'static, Result<Bytes, ContentError>> {
            let reader = self.clone();
            Box::pin(async move { reader.chunk(number).await })
        };
        stream::iter(numbers).map(read).buffered(window).boxed()
    }
}

impl Contents {
    /// Opens a content for reading, and [marks it as wanted](Self::mark_wanted).
    pub async fn open(&self, id: ContentId) -> Result<ContentReader, ContentError> {
        let info = self.existing(id).await?;
        self.mark_wanted(id);
        self.open_row(info, 0).await
    }

    /// Streams a content for a backup, in the format of this node's files, and sealed if those files are sealed. Also
    /// returns the stream's length.
    pub async fn export(&self, id: ContentId) -> Result<(u64, ContentStream), ContentError> {
        let reader = self.open_row(self.existing(id).await?, 0).await?;
        let codec = FileCodec::create(id, reader.info.size_bytes, self.files.key.as_ref())?;
        let file_bytes = codec.file_bytes();
        let header = Bytes::from(codec.header());
        let index = reader.index.hashes().clone();
        let parts = reader.chunks(1).chain(stream::once(future::ready(Ok(index))));
        let encode = move |(part, bytes): (usize, Result<Bytes, ContentError>)| -> Result<Bytes, ContentError> {
            Ok(codec.encode(part as u32, &bytes?)?.into())
        };
        Ok((file_bytes, stream::once(future::ready(Ok(header))).chain(parts.enumerate().map(encode)).boxed()))
    }

    async fn existing(&self, id: ContentId) -> Result<ContentInfo, ContentError> {
        match self.info(id)? {
            Some(info) => Ok(info),
            None => self.confirmed_info(id).await?.ok_or(ContentError::NotFound(id)),
        }
    }

    /// Opens a content whose row may not be committed yet. `source` is the node to ask first, if it is a member.
    pub(crate) async fn open_row(&self, info: ContentInfo, source: ReplicaId) -> Result<ContentReader, ContentError> {
        let source = Arc::new(AtomicU64::new(source));
        let hashes = self.read_part(info.id, chunk_count(info.size_bytes), info.index_sha256, &source).await?;
        let index = ContentIndex::new(info.size_bytes, hashes).map_err(|error| invalid(error.to_string()))?;
        Ok(ContentReader { contents: self.clone(), info, index, source })
    }

    async fn read_part(
        &self,
        id: ContentId,
        part: u32,
        hash: [u8; 32],
        source: &AtomicU64,
    ) -> Result<Bytes, ContentError> {
        if let Some(bytes) = self.read_local(id, part, hash).await? {
            return Ok(bytes);
        }
        let mut nodes = Nodes(&self.cell).other_nodes();
        let preferred = source.load(Ordering::Relaxed);
        nodes.sort_by_key(|node| node.replica != preferred);
        for node in nodes {
            let response = self.ask_node(node.replica, content_request::Read { id, part, hash }).await;
            if let Ok(Some(bytes)) = response {
                source.store(node.replica, Ordering::Relaxed);
                return Ok(bytes);
            }
        }
        let message =
            format!("no reachable node has an intact copy of content {id}; if all are online, upload it again");
        Err(unavailable(message).into())
    }

    /// Reads a part of this node's file. Returns `None` if the part is missing or damaged.
    ///
    /// A damaged file is kept until it is replaced, since it may hold the only intact copies of its other chunks.
    pub(crate) async fn read_local(
        &self,
        id: ContentId,
        part: u32,
        hash: [u8; 32],
    ) -> Result<Option<Bytes>, ContentError> {
        self.blocking(move |contents| {
            let error = match contents.files.read(id, part) {
                Ok(bytes) if sha256(&bytes) == hash => return Ok(Some(bytes)),
                Ok(_) => corrupt("a chunk does not match its hash"),
                Err(error) => error,
            };
            if error.kind() != io::ErrorKind::NotFound && contents.state.damaged.lock().insert(id) {
                tracing::error!(content = %id, part, %error, "failed to read content file; replacing it from other nodes");
                contents.state.needs_repair.store(true, Ordering::Relaxed);
            }
            Ok(None)
        })
        .await
    }
}
