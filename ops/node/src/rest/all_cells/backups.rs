//! `POST /api/v1/backup` of several cells: the rows of all as those of one, so that it restores into the first cell of a new cluster.
//!
//! The leader of the first cell asks the other leaders one after the other, and reads its own rows last: what the registry says then is newer than what
//! the cells have said.

use std::io;

use actix_web::http::StatusCode;
use actix_web::web::{Bytes, Data};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::StreamExt as _;
use tokio::sync::mpsc::{self, Receiver, Sender};
use twin_backup::{BackupFrame, BackupReader, BackupWriter};
use twin_cluster::FIRST_CELL;
use twin_cluster::one_cell::CellMerger;
use twin_core::numbers::CellId;
use twin_storage::{Backup, BackupChunk, BackupRow, read_rows, write_rows};

use crate::limits::{BACKUP_CHUNKS_MAX, BACKUP_RETRY_AFTER};
use crate::rest::RestState;
use crate::rest::request::problem::HttpProblem;
use crate::rest::resources::backup::{BackupRowFilter, begin, frame, refused, streamed};
use crate::rest::routing::forward::{CellAnswer, CellRequest, PART_HEADER, ask_cell};
use crate::rest::routing::routes::API;
use crate::restore::{SEAL_PURPOSE, unhex};

/// A cell's part, in the order in which they are written.
enum CellBackupPart {
    /// Another cell's part, as its leader sends it.
    Sent(CellId, Receiver<Bytes>),
    /// The first cell's part.
    Own(Box<Backup>),
    /// A cell's part is missing, so there is no backup.
    Missing(String),
}

/// Blocking reader of a backup's chunks as they arrive.
struct BackupChunkReader {
    chunks: Receiver<Bytes>,
    rest: Bytes,
}

impl io::Read for BackupChunkReader {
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

/// The backup. `keys`: with secrets.
pub(crate) async fn back_up_all_cells(
    request: &HttpRequest,
    rest: &Data<RestState>,
    keys: bool,
) -> Result<HttpResponse, HttpProblem> {
    let asked = CellRequest {
        target: format!("{API}/backup?keys={keys}"),
        body: Some(Bytes::new()),
        headers: vec![(PART_HEADER, "backup".to_owned())],
        is_stale: false,
        is_download: true,
    };
    let moving = || {
        let detail =
            "a site is moving to another cell (Raft group) and could be missing from the backup; retry after the move"
                .to_owned();
        HttpProblem::new(StatusCode::TOO_MANY_REQUESTS, "busy", detail).retry_after(BACKUP_RETRY_AFTER)
    };
    let sites_held = rest.cluster.registry()?.hold_sites();
    let placement = rest.cluster.registry()?.proven_placement().await?.ok_or_else(moving)?;
    let estimated = rest.backups.source.begin_group(FIRST_CELL).await.map_err(refused)?;
    let (data, checking) = (rest.clone(), BackupRowFilter::new(rest.cluster.registry()?.lineage(), keys)?);
    let head = rest.runtime.spawn_blocking(move || begin(&data, &estimated, (keys, keys)));
    let (writer, head) = head.await.map_err(|error| HttpProblem::internal(error.to_string()))??;
    let mut further = rest.cluster.cell_ids()?.into_iter().filter(|cell| *cell != FIRST_CELL);
    let first = match further.next() {
        // Before the answer begins: a cell that does not answer shows in its status.
        Some(cell) => Some((cell, ask_cell(rest, request, cell, &asked).await?)),
        None => None,
    };
    let (to_client, chunks) = mpsc::channel(BACKUP_CHUNKS_MAX);
    let (parts, coming) = mpsc::channel(1);
    let making = BackupAssembler {
        placement,
        _sites_held: sites_held,
        writer,
        checking,
        into_one: CellMerger::new(rest.cluster.registry()?.clone()),
        rest: rest.clone(),
        to_client,
    };
    rest.runtime.spawn_blocking(move || making.run(head, coming));
    let first_cell = rest.cluster.cell()?.clone();
    let (data, request_of_parts, further) = (rest.clone(), request.clone(), further.collect::<Vec<_>>());
    actix_web::rt::spawn(async move {
        if let Some((cell, answer)) = first {
            pass_on(cell, answer, &parts).await;
        }
        for cell in further {
            match ask_cell(&data, &request_of_parts, cell, &asked).await {
                Ok(answer) => pass_on(cell, answer, &parts).await,
                Err(problem) => return drop(parts.send(CellBackupPart::Missing(problem.detail().to_owned())).await),
            }
        }
        let own = async {
            first_cell.committed_before().await.map_err(|refusal| refusal.to_string())?;
            data.backups.source.begin_group(FIRST_CELL).await.map_err(|error| error.to_string())
        };
        let own = own.await.map_or_else(CellBackupPart::Missing, |backup| CellBackupPart::Own(Box::new(backup)));
        // Where the client has gone nobody needs it.
        let _ = parts.send(own).await;
    });
    Ok(streamed(request, chunks))
}

/// Gives a cell's part to the one who writes, as fast as it is taken.
async fn pass_on(cell: CellId, mut answer: CellAnswer, parts: &Sender<CellBackupPart>) {
    let (chunks, coming) = mpsc::channel(BACKUP_CHUNKS_MAX);
    if parts.send(CellBackupPart::Sent(cell, coming)).await.is_err() {
        return;
    }
    // One that breaks off lacks its end mark.
    while let Some(Ok(chunk)) = answer.body.next().await {
        if chunks.send(chunk).await.is_err() {
            return;
        }
    }
}

/// A backup that is written. Blocks.
struct BackupAssembler {
    /// Number of moves of sites before any cell was asked.
    placement: u64,
    _sites_held: twin_cluster::AutoMovePauseGuard,
    writer: BackupWriter,
    checking: BackupRowFilter,
    into_one: CellMerger,
    rest: Data<RestState>,
    to_client: Sender<Bytes>,
}

/// The reason why a backup ended early.
enum BackupAbortReason {
    ClientLeft,
    Failed(String),
}

fn failed(error: impl std::fmt::Display) -> BackupAbortReason {
    BackupAbortReason::Failed(error.to_string())
}

impl BackupAssembler {
    fn run(mut self, head: Vec<u8>, mut parts: Receiver<CellBackupPart>) {
        let why = match self.write(head, &mut parts) {
            Ok(()) => {
                let _ = self.to_client.blocking_send(self.writer.end().into());
                return tracing::info!("backup of all cells (Raft groups) completed");
            }
            Err(BackupAbortReason::ClientLeft) => return tracing::warn!("backup aborted: the client disconnected"),
            Err(BackupAbortReason::Failed(why)) => why,
        };
        tracing::error!(%why, "backup failed");
        // If nobody reads it, nobody needs it.
        let _ = self.to_client.blocking_send(self.writer.failed(&why).into());
    }

    fn write(&mut self, head: Vec<u8>, parts: &mut Receiver<CellBackupPart>) -> Result<(), BackupAbortReason> {
        self.send(head)?;
        self.send_frame(&BackupFrame::Group(FIRST_CELL.get()))?;
        loop {
            match parts.blocking_recv() {
                Some(CellBackupPart::Sent(cell, chunks)) => {
                    let name = self.rest.cluster.name_of_cell(cell).unwrap_or_else(|_| cell.to_string());
                    self.take_sent(cell, chunks).map_err(|stopped| match stopped {
                        BackupAbortReason::Failed(why) => {
                            BackupAbortReason::Failed(format!("failed to back up cell {name} (Raft group): {why}"))
                        }
                        BackupAbortReason::ClientLeft => BackupAbortReason::ClientLeft,
                    })?;
                }
                Some(CellBackupPart::Own(backup)) => return self.take_own(*backup),
                Some(CellBackupPart::Missing(why)) => return Err(BackupAbortReason::Failed(why)),
                None => return Err(BackupAbortReason::Failed("the node is stopping".to_owned())),
            }
        }
    }

    fn take_sent(&mut self, cell: CellId, chunks: Receiver<Bytes>) -> Result<(), BackupAbortReason> {
        let (mut reader, manifest) =
            BackupReader::begin(BackupChunkReader { chunks, rest: Bytes::new() }).map_err(failed)?;
        if let Some(salt) = &manifest.sealed {
            let (key, salt) = (self.rest.backups.key.as_ref(), unhex(salt));
            let (Some(key), Some(salt)) = (key, salt) else {
                return Err(BackupAbortReason::Failed(
                    "the data is encrypted, and this node has no state key: give all nodes the same key (--state-key-file)".to_owned(),
                ));
            };
            reader.unseal(&key.derived(&salt, SEAL_PURPOSE));
        }
        while let Some(frame) = reader.next_frame().map_err(failed)? {
            if let BackupFrame::Rows { bytes, .. } = frame {
                self.take_rows(cell, bytes.into())?;
            }
        }
        Ok(())
    }

    fn take_own(&mut self, mut backup: Backup) -> Result<(), BackupAbortReason> {
        while let Some(chunk) = backup.next_chunk().map_err(failed)? {
            match chunk {
                BackupChunk::Group(_) => {}
                BackupChunk::Rows { bytes, .. } => self.take_rows(FIRST_CELL, bytes)?,
                end @ BackupChunk::End { .. } => {
                    // Rows that change are read again until here, and what came to a further cell meanwhile is in no part.
                    if self.rest.cluster.placement().map_err(failed)? != Some(self.placement) {
                        return Err(failed(
                            "a site moved to another cell (Raft group) during the backup and could be missing: take the backup again",
                        ));
                    }
                    let floors = self.into_one.floors();
                    self.put(&floors)?;
                    self.send_frame(&frame(end))?;
                }
            }
        }
        Ok(())
    }

    fn take_rows(&mut self, cell: CellId, rows: Bytes) -> Result<(), BackupAbortReason> {
        if self.rest.closing.is_cancelled() {
            return Err(BackupAbortReason::Failed("the node is stopping".to_owned()));
        }
        let mut kept = Vec::new();
        for row in read_rows(rows).map_err(failed)? {
            kept.extend(self.into_one.row(cell, row).map_err(failed)?);
        }
        self.put(&kept)
    }

    fn put(&mut self, rows: &[BackupRow]) -> Result<(), BackupAbortReason> {
        if rows.is_empty() {
            return Ok(());
        }
        let chunk = BackupChunk::Rows { count: rows.len() as u32, bytes: write_rows(rows) };
        let chunk = self.checking.pass(chunk).map_err(BackupAbortReason::Failed)?;
        self.send_frame(&frame(chunk))
    }

    fn send_frame(&mut self, frame: &BackupFrame) -> Result<(), BackupAbortReason> {
        let bytes = self.writer.frame(frame);
        self.send(bytes)
    }

    fn send(&self, bytes: Vec<u8>) -> Result<(), BackupAbortReason> {
        self.to_client.blocking_send(bytes.into()).map_err(|_| BackupAbortReason::ClientLeft)
    }
}
