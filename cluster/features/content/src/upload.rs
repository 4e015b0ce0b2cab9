//! Handles an upload on the node that receives it.
//!
//! The upload is not forwarded to the leader, since that would send it over the same links twice.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;
use twin_cluster::FIRST_CELL;
use twin_cluster::feature::Nodes;
use twin_core::content::{CHUNK_BYTES, CONTENT_BYTES_MAX, ContentId};
use twin_core::refusal::Refusal;

use crate::error::{ContentError, invalid, unavailable};
use crate::feature::Contents;
use crate::format::sha256;
use crate::limits::{NAME_BYTES_MAX, REPLICATION_RATE_MIN, REPLICATION_WAIT, RETRY_AFTER_MS, UPLOADS_MAX};
use crate::quota::Reservation;
use crate::requests::content_request;
use crate::rows::ContentInfo;
use crate::writer::FileWriter;

/// The settings of an upload. A field that is `None` leaves that setting of an existing content unchanged.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UploadOptions {
    /// The file name.
    pub name: Option<String>,
    /// Whether the content is exempt from garbage collection.
    pub is_kept: Option<bool>,
    /// Serve the content without a token.
    pub is_public: Option<bool>,
}

/// An upload in progress, which holds one chunk in memory. Dropping it stores nothing.
pub struct ContentUpload {
    contents: Contents,
    id: ContentId,
    size_bytes: u64,
    options: UploadOptions,
    /// The writer of the partial file; `None` after a failed write.
    writer: Option<FileWriter>,
    chunk: Vec<u8>,
    received_bytes: u64,
    reservation: Reservation,
    _permit: OwnedSemaphorePermit,
}

impl Contents {
    /// Starts the upload of a content whose hash and size are known.
    pub async fn begin_upload(
        &self,
        id: ContentId,
        size_bytes: u64,
        options: UploadOptions,
    ) -> Result<ContentUpload, ContentError> {
        if size_bytes > CONTENT_BYTES_MAX {
            let what = "the content".to_owned();
            let pointer = String::new();
            return Err(Refusal::TooLarge { what, pointer, size_bytes, limit_bytes: CONTENT_BYTES_MAX }.into());
        }
        options.name.as_deref().map(check_name).transpose()?;

        let permit = self.state.uploads.clone().try_acquire_owned().map_err(|_| Refusal::Busy {
            what: format!("the limit of {UPLOADS_MAX} concurrent uploads is reached"),
            retry_after_ms: RETRY_AFTER_MS,
        })?;
        self.catch_up().await?;
        let reservation = self.reserve(id, size_bytes)?;
        let writer = Some(self.create_file(id, size_bytes).await?);

        let contents = self.clone();
        Ok(ContentUpload {
            contents,
            id,
            size_bytes,
            options,
            writer,
            chunk: Vec::new(),
            received_bytes: 0,
            reservation,
            _permit: permit,
        })
    }

    /// Uploads a content that is in memory.
    pub async fn put(&self, name: &str, bytes: Bytes) -> Result<ContentInfo, ContentError> {
        let options = UploadOptions { name: Some(name.to_owned()), ..UploadOptions::default() };
        let mut upload = self.begin_upload(ContentId::new(sha256(&bytes)), bytes.len() as u64, options).await?;
        upload.write(&bytes).await?;
        Ok(upload.finish().await?.0)
    }
}

impl ContentUpload {
    /// Appends bytes.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), ContentError> {
        self.received_bytes += bytes.len() as u64;
        if self.received_bytes > self.size_bytes {
            return Err(self.wrong_size());
        }
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(CHUNK_BYTES - self.chunk.len()));
            self.chunk.extend_from_slice(now);
            bytes = later;
            if self.chunk.len() == CHUNK_BYTES {
                self.write_chunk().await?;
            }
        }
        Ok(())
    }

    /// Resolves once the content is durable on a majority and its row is committed. Returns the row, and whether it is
    /// new.
    pub async fn finish(mut self) -> Result<(ContentInfo, bool), ContentError> {
        if self.received_bytes != self.size_bytes {
            return Err(self.wrong_size());
        }
        if !self.chunk.is_empty() {
            self.write_chunk().await?;
        }

        let writer = self.take_writer()?;
        self.reservation.expect_file();
        let info = ContentInfo {
            id: self.id,
            size_bytes: self.size_bytes,
            index_sha256: self.contents.finish_file(self.id, writer).await?,
            name: None,
            signature: None,
            is_public: false,
            is_kept: false,
            uploaded_at: self.contents.cell.clock().wall(),
            unnamed_scans: 0,
        };

        let here = Nodes(&self.contents.cell).this_node().replica;
        let started = self.contents.now();

        loop {
            let request =
                content_request::Commit { info: Box::new(info.clone()), options: self.options.clone(), source: here };
            let response = self.contents.ask_leader(FIRST_CELL, request).await;
            if let Err(error @ ContentError::Full(_)) = response {
                // The leader found no room: uploads to other nodes have used up the quota, or the leader's quota is
                // smaller than this node's.
                let reservation = self.reservation;
                let discard = move |_| {
                    reservation.discard_file();
                    Err(error)
                };
                return self.contents.blocking(discard).await;
            }
            if let Some(committed) = response? {
                return Ok(committed);
            }
            // Each request restarts failed fetches, so without this time limit the upload could stay pending forever.
            check_replication_time(self.size_bytes, self.contents.now().saturating_sub(started))?;
        }
    }

    async fn write_chunk(&mut self) -> Result<(), ContentError> {
        let writer = self.take_writer()?;
        let chunk = Bytes::from(std::mem::take(&mut self.chunk));
        self.writer = Some(self.contents.append_chunk(writer, chunk).await?);
        Ok(())
    }

    fn take_writer(&mut self) -> Result<FileWriter, ContentError> {
        self.writer
            .take()
            .ok_or_else(|| invalid("an earlier write of this content upload failed: upload the file again"))
    }

    fn wrong_size(&self) -> ContentError {
        invalid(format!(
            "the upload's size is wrong: received {} bytes, expected {}",
            self.received_bytes, self.size_bytes
        ))
    }
}

/// Refuses an upload that has waited too long for a majority. Running fetches continue, so a retry benefits from them.
fn check_replication_time(size_bytes: u64, waited: Duration) -> Result<(), Refusal> {
    let limit = REPLICATION_WAIT + Duration::from_secs(size_bytes / REPLICATION_RATE_MIN);
    if waited < limit {
        return Ok(());
    }
    Err(unavailable(format!(
        "timed out after {} s waiting for a majority of the voting nodes to store the content; check their disks and network",
        limit.as_secs()
    )))
}

/// Validates a content's name, which is the last segment of a URL, and may become a file name on a device.
fn check_name(name: &str) -> Result<(), ContentError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-+".contains(&byte));
    let is_reserved = matches!(name, "" | "." | ".." | "signature" | "status" | "stored");
    if is_plain && !is_reserved && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(invalid(format!(
        "a content file's name must have 1 to {NAME_BYTES_MAX} ASCII letters, digits and characters of `._-+`, \
         and must not be `.`, `..`, `signature`, `status` or `stored`"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_replication_ends_and_grows_with_the_size() {
        assert!(check_replication_time(0, Duration::ZERO).is_ok());
        assert!(check_replication_time(0, REPLICATION_WAIT).unwrap_err().retry_after().is_some());
        assert!(check_replication_time(CONTENT_BYTES_MAX, REPLICATION_WAIT * 10).is_ok());
        assert!(check_replication_time(CONTENT_BYTES_MAX, crate::limits::ORPHAN_LIFE).is_err());
    }
}
