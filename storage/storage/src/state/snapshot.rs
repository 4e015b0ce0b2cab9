//! A group's rows as a stream of chunks, for replicas that are too far behind to catch up from the log.
//!
//! The stream is a header record (length-prefixed [`CheckpointMetadata`]), then each row as family (1 byte), key length
//! (2), value length (4), key, value, sorted by family and key; then a zero byte and the number of rows (8). All
//! numbers are big-endian. The end is explicit so that a truncated stream is never installed.
//!
//! A snapshot is the last checkpoint, however old. Writing a fresh checkpoint would stop the leader from applying
//! entries meanwhile, and the log after the last checkpoint is kept anyway.

use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use twin_core::numbers::CellId;

use super::base::{CheckpointRange, CheckpointView};
use super::tables::{CheckpointMetadata, row_key};
use crate::codec;
use crate::consensus::SnapshotMeta;
use crate::families::Family;
use crate::limits::{SNAPSHOT_CHUNK_BYTES, SNAPSHOT_SYNC_CHUNKS};

/// Name of the file for an incoming snapshot, which is unlinked right after its creation.
const RECEIVED_FILE: &str = "snapshot.received";

/// The reason why a snapshot stream is invalid.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The stream is truncated or inconsistent.
    #[error("malformed snapshot: {0}; request it again")]
    Malformed(&'static str),
    /// The snapshot's header cannot be read.
    #[error("the snapshot's header cannot be read: {0}; upgrade this node first")]
    Header(String),
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// The rows of a snapshot: either our last checkpoint, read lazily as it is sent, or a received file.
pub struct SnapshotData(SnapshotSource);

enum SnapshotSource {
    /// A local checkpoint. `prefix` is the group's key prefix in the file.
    Base {
        cell: CellId,
        prefix: u32,
        base: Option<Arc<CheckpointView>>,
        covered: CheckpointMetadata,
    },
    Received(File),
}

impl fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            SnapshotSource::Base { cell, covered, .. } => {
                write!(f, "SnapshotData of group {cell} at {:?}", covered.applied)
            }
            SnapshotSource::Received(_) => f.write_str("SnapshotData that was received"),
        }
    }
}

pub(super) fn meta_of(covered: &CheckpointMetadata) -> SnapshotMeta {
    SnapshotMeta { last_log_id: covered.applied, last_membership: covered.membership.clone() }
}

impl SnapshotData {
    pub(super) fn of_base(cell: CellId, prefix: u32, base: Arc<CheckpointView>, covered: CheckpointMetadata) -> Self {
        Self(SnapshotSource::Base { cell, prefix, base: Some(base), covered })
    }

    pub(super) fn empty(cell: CellId) -> Self {
        Self(SnapshotSource::Base { cell, prefix: 0, base: None, covered: CheckpointMetadata::default() })
    }

    /// The stream, in chunks of about 256 KiB. Reads the file as it goes: call it off the runtime's threads.
    pub fn into_chunks(self) -> SnapshotChunks {
        match self.0 {
            SnapshotSource::Base { prefix, base, covered, .. } => {
                let families = if base.is_some() { Family::ALL.to_vec() } else { Vec::new() };
                SnapshotChunks(SnapshotChunkSource::Base(Box::new(CheckpointChunks {
                    prefix,
                    base,
                    header: Some(covered),
                    families: families.into_iter(),
                    rows: None,
                    count: 0,
                    done: false,
                })))
            }
            SnapshotSource::Received(file) => SnapshotChunks(SnapshotChunkSource::Received(file)),
        }
    }
}

/// Chunks of a snapshot's stream.
pub struct SnapshotChunks(SnapshotChunkSource);

impl fmt::Debug for SnapshotChunks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotChunks").finish_non_exhaustive()
    }
}

enum SnapshotChunkSource {
    Base(Box<CheckpointChunks>),
    Received(File),
}

struct CheckpointChunks {
    prefix: u32,
    base: Option<Arc<CheckpointView>>,
    header: Option<CheckpointMetadata>,
    families: std::vec::IntoIter<Family>,
    rows: Option<(Family, CheckpointRange)>,
    count: u64,
    done: bool,
}

impl Iterator for SnapshotChunks {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            SnapshotChunkSource::Received(file) => {
                let mut chunk = Vec::with_capacity(SNAPSHOT_CHUNK_BYTES.get() as usize);
                match file.take(SNAPSHOT_CHUNK_BYTES.get()).read_to_end(&mut chunk) {
                    Ok(0) => None,
                    Ok(_) => Some(Ok(chunk.into())),
                    Err(error) => Some(Err(error)),
                }
            }
            SnapshotChunkSource::Base(base) if base.done => None,
            SnapshotChunkSource::Base(base) => {
                let chunk = base.chunk();
                base.done |= chunk.is_err();
                Some(chunk)
            }
        }
    }
}

impl CheckpointChunks {
    fn chunk(&mut self) -> io::Result<Bytes> {
        let mut chunk = BytesMut::with_capacity(SNAPSHOT_CHUNK_BYTES.get() as usize + 4096);
        if let Some(covered) = self.header.take() {
            let header = codec::encode(&covered, 256)?;
            chunk.put_u32(header.len() as u32);
            chunk.put_slice(&header);
        }
        while chunk.len() < SNAPSHOT_CHUNK_BYTES.get() as usize {
            if !self.row(&mut chunk)? {
                chunk.put_u8(0);
                chunk.put_u64(self.count);
                self.done = true;
                break;
            }
        }
        Ok(chunk.freeze())
    }

    /// Appends the next row to the chunk. Returns `false` at the end.
    fn row(&mut self, chunk: &mut BytesMut) -> io::Result<bool> {
        loop {
            if let Some((family, rows)) = &mut self.rows {
                if let Some(row) = rows.next() {
                    let (key, value) = row.map_err(io::Error::other)?;
                    if let (Some(base), Some(row)) =
                        (&self.base, key.value().strip_prefix(self.prefix.to_be_bytes().as_slice()))
                    {
                        let value = base.value(*family, key.value(), value.value()).map_err(io::Error::other)?;
                        let key = row;
                        chunk.put_u8(family.number());
                        chunk.put_u16(key.len() as u16);
                        chunk.put_u32(value.len() as u32);
                        chunk.put_slice(key);
                        chunk.put_slice(&value);
                        self.count += 1;
                        return Ok(true);
                    }
                }
                self.rows = None;
            }

            let (Some(base), Some(family)) = (&self.base, self.families.next()) else { return Ok(false) };
            let rows = base.range(family, &row_key(self.prefix, &[])).map_err(io::Error::other)?;
            self.rows = Some((family, rows));
        }
    }
}

/// Buffers a snapshot from another replica in a file, since it may be larger than memory. The file is unlinked, so that
/// a crash leaves nothing behind.
#[derive(Debug)]
pub struct SnapshotReceiver {
    file: File,
    unsynced_bytes: u64,
}

impl SnapshotReceiver {
    /// Creates an empty receiver, with its file in `folder`.
    pub fn create_in(folder: &Path) -> io::Result<Self> {
        // Snapshots of several groups may arrive at once. The lock ensures that the name is unlinked before the next
        // file is created.
        static NAMING: Mutex<()> = Mutex::new(());
        let _naming = NAMING.lock();
        let path = folder.join(RECEIVED_FILE);
        // Remove a file left by a crash between creating and unlinking it.
        let _ = fs::remove_file(&path);
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
        fs::remove_file(&path)?;
        Ok(Self { file, unsynced_bytes: 0 })
    }

    /// Appends the next chunk from the sender's [`SnapshotData::into_chunks`]. Does blocking I/O.
    pub fn push(&mut self, chunk: &[u8]) -> io::Result<()> {
        self.file.write_all(chunk)?;
        self.unsynced_bytes += chunk.len() as u64;
        if self.unsynced_bytes >= SNAPSHOT_SYNC_CHUNKS * SNAPSHOT_CHUNK_BYTES.get() {
            self.unsynced_bytes = 0;
            self.file.sync_data()?;
        }
        Ok(())
    }

    /// Finishes receiving, once all chunks have arrived. The stream is validated during installation, before the group
    /// changes.
    pub fn finish(mut self) -> io::Result<SnapshotData> {
        self.file.seek(SeekFrom::Start(0))?;
        Ok(SnapshotData(SnapshotSource::Received(self.file)))
    }
}

/// Parses a snapshot stream. Call `header` once, then `row` until the end.
pub(super) struct SnapshotParser {
    chunks: SnapshotChunks,
    buffer: BytesMut,
    count: u64,
}

impl SnapshotParser {
    pub(super) fn new(snapshot: SnapshotData) -> Self {
        Self { chunks: snapshot.into_chunks(), buffer: BytesMut::new(), count: 0 }
    }

    /// Buffers chunks until `need` bytes are available.
    fn fill(&mut self, need: usize) -> io::Result<()> {
        while self.buffer.len() < need {
            match self.chunks.next() {
                Some(chunk) => self.buffer.extend_from_slice(&chunk?),
                None => return Err(SnapshotError::Malformed("the data is truncated").into()),
            }
        }
        Ok(())
    }

    pub(super) fn header(&mut self) -> io::Result<CheckpointMetadata> {
        self.fill(4)?;
        let length = self.buffer.get_u32() as usize;
        if length > SNAPSHOT_CHUNK_BYTES.get() as usize {
            return Err(SnapshotError::Malformed("the header is too long").into());
        }
        self.fill(length)?;
        let header = self.buffer.split_to(length);
        codec::decode(&header).map_err(|error| SnapshotError::Header(error.to_string()).into())
    }

    pub(super) fn row(&mut self) -> io::Result<Option<(Family, Bytes, Bytes)>> {
        self.fill(1)?;
        let number = self.buffer.get_u8();
        if number == 0 {
            self.fill(8)?;
            if self.buffer.get_u64() != self.count {
                return Err(SnapshotError::Malformed("rows are missing").into());
            }
            return Ok(None);
        }
        let family = Family::from_number(number).ok_or(SnapshotError::Malformed("unknown record type"))?;
        self.fill(6)?;
        let key = usize::from(self.buffer.get_u16());
        let value = self.buffer.get_u32() as usize;
        self.fill(key.saturating_add(value))?;
        self.count += 1;
        let key = self.buffer.split_to(key).freeze();
        let value = self.buffer.split_to(value).freeze();
        Ok(Some((family, key, value)))
    }
}
