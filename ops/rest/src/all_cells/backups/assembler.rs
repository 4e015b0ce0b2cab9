//! Merges the responses of the cells into one backup, and sends it to the client. The functions here block.

use std::io;

use actix_web::web::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc::{Receiver, Sender};
use twin_backup::{BackupFrame, BackupReader, BackupWriter, SEAL_PURPOSE, parse_salt};
use twin_cluster::FIRST_CELL;
use twin_cluster::one_cell::CellMerger;
use twin_core::numbers::CellId;
use twin_storage::limits::BACKUP_END_BYTES_MAX;
use twin_storage::{BackupChunk, BackupRow, StateKey, read_rows, write_rows};

use crate::handlers::cluster::backup::{BackupRowFilter, frame};
use crate::limits::BACKUP_REREAD_KEYS_MAX;

/// The reason why a backup ended early.
pub(super) enum BackupAbort {
    ClientLeft,
    Failed(String),
}

pub(super) fn failed(error: impl std::fmt::Display) -> BackupAbort {
    BackupAbort::Failed(error.to_string())
}

/// Writes the merged backup file.
pub(super) struct BackupAssembler {
    pub(super) merger: CellMerger,
    writer: BackupWriter,
    filter: BackupRowFilter,
    to_client: Sender<Bytes>,
    /// Encoded frames that wait to be sent.
    unsent: Vec<u8>,
    /// Flush threshold: `unsent` is sent once it reaches this size, in bytes.
    unsent_bytes_max: usize,
    /// The `GroupEnd` frame from the first cell's part. Written last, to end the merged cell.
    end: Option<BackupFrame>,
}

impl BackupAssembler {
    /// Creates an assembler for a backup file that starts with the bytes `head`. Does not block.
    pub(super) fn new(
        (mut writer, mut head): (BackupWriter, Vec<u8>),
        merger: CellMerger,
        filter: BackupRowFilter,
        to_client: Sender<Bytes>,
    ) -> Self {
        head.extend(writer.frame(&BackupFrame::Group(FIRST_CELL.get())));
        Self { merger, writer, filter, to_client, unsent: head, unsent_bytes_max: 0, end: None }
    }

    /// Records that every cell has fixed the point in time that the backup captures. From now on, up to
    /// `BACKUP_END_BYTES_MAX` of output is buffered, so that a slow client does not force the cells to retain their
    /// point-in-time views.
    pub(super) fn points_fixed(&mut self) {
        self.merger.points_fixed();
        self.unsent_bytes_max = BACKUP_END_BYTES_MAX as usize;
    }

    /// Merges the rows in a cell's response. Locks the assembler once per frame.
    pub(super) fn merge(
        this: &Mutex<Self>,
        cell: CellId,
        chunks: Receiver<Bytes>,
        key: Option<&StateKey>,
    ) -> Result<(), BackupAbort> {
        let (mut reader, manifest) = BackupReader::begin(ChunkReader { chunks, rest: Bytes::new() }).map_err(failed)?;
        if let Some(salt) = &manifest.sealed {
            let (key, salt) = key.zip(parse_salt(salt)).ok_or_else(|| {
                failed("the data is encrypted, and this node has no state key: give all nodes the same key (--state-key-file)")
            })?;
            reader.unseal(&key.derived(&salt, SEAL_PURPOSE));
        }
        while let Some(frame) = reader.next_frame().map_err(failed)? {
            match frame {
                BackupFrame::Rows { bytes, .. } => this.lock().merge_rows(cell, bytes.into())?,
                BackupFrame::GroupEnd { .. } if cell == FIRST_CELL => this.lock().end = Some(frame),
                _ => {}
            }
        }
        Ok(())
    }

    /// Writes the last rows, once all parts are merged.
    pub(super) fn complete(&mut self) -> Result<(), BackupAbort> {
        for rows in self.merger.last_rows().map_err(failed)?.chunks(BACKUP_REREAD_KEYS_MAX) {
            self.put(rows)?;
        }
        let end = self.end.take().ok_or_else(|| failed("the first cell's part has no end"))?;
        self.write(&end)
    }

    /// Sends the backup's end-of-file marker, or the error that ended the backup early. Returns whether a complete
    /// backup was sent.
    pub(super) fn close(mut self, result: Result<(), BackupAbort>) -> bool {
        let is_complete = result.is_ok();
        match result {
            Ok(()) => {
                self.unsent.extend(self.writer.end());
                tracing::info!("backup of all cells (Raft groups) completed");
            }
            Err(BackupAbort::ClientLeft) => {
                tracing::warn!("backup aborted: the client disconnected");
                return false;
            }
            Err(BackupAbort::Failed(why)) => {
                self.unsent.extend(self.writer.failed(&why));
                tracing::error!(%why, "backup failed");
            }
        }
        // The send fails only if the client has disconnected.
        self.to_client.blocking_send(self.unsent.into()).is_ok() && is_complete
    }

    fn merge_rows(&mut self, cell: CellId, rows: Bytes) -> Result<(), BackupAbort> {
        let mut kept = Vec::new();
        for row in read_rows(rows).map_err(failed)? {
            kept.extend(self.merger.row(cell, row).map_err(failed)?);
        }
        if kept.is_empty() { Ok(()) } else { self.put(&kept) }
    }

    fn put(&mut self, rows: &[BackupRow]) -> Result<(), BackupAbort> {
        let chunk = BackupChunk::Rows { count: rows.len() as u32, bytes: write_rows(rows) };
        let chunk = self.filter.pass(chunk).map_err(BackupAbort::Failed)?;
        self.write(&frame(chunk))
    }

    fn write(&mut self, frame: &BackupFrame) -> Result<(), BackupAbort> {
        self.unsent.extend(self.writer.frame(frame));
        if self.unsent.len() < self.unsent_bytes_max {
            return Ok(());
        }
        self.to_client.blocking_send(std::mem::take(&mut self.unsent).into()).map_err(|_| BackupAbort::ClientLeft)
    }
}

/// Reads the chunks of a response as they arrive.
struct ChunkReader {
    chunks: Receiver<Bytes>,
    rest: Bytes,
}

impl io::Read for ChunkReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.chunks.blocking_recv() {
                Some(chunk) => self.rest = chunk,
                None => return Ok(0),
            }
        }
        let length = into.len().min(self.rest.len());
        into[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}
