//! Reconciles a node's files with the registry's rows: fetches missing and damaged files, and deletes files without a
//! row.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::timeout;
use twin_core::content::ContentId;
use twin_storage::consensus::ReplicaId;

use crate::error::{ContentError, unavailable};
use crate::feature::Contents;
use crate::limits::{
    FETCH_WAIT, FETCH_WINDOW_CHUNKS, ORPHAN_LIFE, REPAIR_CHECK_INTERVAL, REPAIR_DUTY_PART, REPAIR_INTERVAL,
    REPAIR_RETRY_INTERVAL,
};
use crate::requests::ContentResponse;
use crate::rows::ContentInfo;
use crate::writer::{FileWriter, sync_folder};

/// A shared future that resolves to the outcome of a running fetch.
pub(crate) type SharedFetch = Shared<BoxFuture<'static, Result<(), ContentError>>>;

impl Contents {
    /// Runs a repair at startup, after the rows change or a read finds damage, and periodically.
    pub(crate) async fn keep_repairing(&self) {
        let mut seen = None;
        let mut due = Duration::ZERO;
        loop {
            let revision = self.totals().ok().map(|totals| totals.revision);
            let mut pause = REPAIR_CHECK_INTERVAL;
            let is_damaged = self.state.needs_repair.swap(false, Ordering::Relaxed);
            if is_damaged || revision != seen || self.now() >= due {
                let repaired = self.repair(&mut pause).await;
                if let Err(error) = &repaired {
                    tracing::warn!(%error, "failed to copy missing content files from other nodes; retrying");
                }
                (seen, due) =
                    (revision, self.now() + if repaired.is_ok() { REPAIR_INTERVAL } else { REPAIR_RETRY_INTERVAL });
            }
            if !self.cell.pause(pause).await {
                return;
            }
        }
    }

    /// Runs one repair pass, and lengthens `pause` if comparing the files with the rows was slow. A failed fetch does
    /// not stop the other fetches.
    async fn repair(&self, pause: &mut Duration) -> Result<(), ContentError> {
        let started = self.now();
        let (missing, orphans) = self.blocking(|contents| contents.compare()).await?;
        *pause = (self.now().saturating_sub(started) * REPAIR_DUTY_PART).clamp(REPAIR_CHECK_INTERVAL, REPAIR_INTERVAL);
        let counters = self.counters();
        counters.missing_files.store(missing.len() as u64, Ordering::Relaxed);
        let mut outcome = self.delete_orphans(orphans).await;
        for id in missing {
            if let Some(info) = self.info(id)? {
                if let Err(error) = self.fetch(info, 0).await {
                    outcome = outcome.and(Err(error));
                    continue;
                }
                counters.repairs.fetch_add(1, Ordering::Relaxed);
            }
            counters.missing_files.fetch_sub(1, Ordering::Relaxed);
        }
        outcome
    }

    /// Returns the contents without an intact file, and the files without a row. Does blocking I/O.
    fn compare(&self) -> Result<(Vec<ContentId>, BTreeSet<ContentId>), ContentError> {
        let mut files = self.files.list()?;
        let mut missing = Vec::new();
        let mut after = None;
        loop {
            let page = self.page(after)?;
            let ids = page.contents.iter().map(|info| info.id);
            missing.extend(ids.filter(|id| !files.remove(id) || self.state.damaged.lock().contains(id)));
            after = page.next;
            if after.is_none() {
                return Ok((missing, files));
            }
        }
    }

    /// Deletes files that have had no row for too long.
    ///
    /// **Invariant:** a file that was reported to the leader as stored is kept for at least [`ORPHAN_LIFE`], since
    /// [`Self::store`] restarts its orphan timer.
    async fn delete_orphans(&self, found: BTreeSet<ContentId>) -> Result<(), ContentError> {
        let now = self.now();
        let is_expired = move |since: &Duration| now.saturating_sub(*since) >= ORPHAN_LIFE;
        let expired: Vec<ContentId> = {
            let mut orphans = self.state.orphans.lock();
            orphans.retain(|id, _| found.contains(id));
            found.into_iter().filter(|id| is_expired(orphans.entry(*id).or_insert(now))).collect()
        };
        if expired.is_empty() {
            return Ok(());
        }
        self.catch_up().await?;
        self.blocking(move |contents| {
            for id in expired {
                let mut orphans = contents.state.orphans.lock();
                if orphans.remove(&id).as_ref().is_some_and(is_expired) && contents.info(id)?.is_none() {
                    contents.files.remove(id)?;
                    contents.state.damaged.lock().remove(&id);
                }
            }
            Ok(())
        })
        .await
    }

    /// Answers the leader's request to store a file that is being uploaded.
    pub(crate) async fn store(&self, info: ContentInfo, source: ReplicaId) -> Result<ContentResponse, ContentError> {
        let id = info.id;
        let size_bytes = info.size_bytes;
        let is_stored = self.blocking(move |contents| {
            contents.claim_file(id, size_bytes);
            contents.state.orphans.lock().remove(&id);
            if !contents.has_intact(id) {
                return Ok(false);
            }
            // The file's writer may not have synced its directory entry yet.
            sync_folder(&contents.files)?;
            Ok(true)
        });
        if is_stored.await? {
            return Ok(ContentResponse::Done);
        }
        match timeout(FETCH_WAIT, self.fetch(info, source)).await {
            Ok(fetched) => fetched.map(|()| ContentResponse::Done),
            Err(_) => Ok(ContentResponse::Pending),
        }
    }

    /// Whether this node has the file, with no known damage. Does blocking I/O.
    pub(crate) fn has_intact(&self, id: ContentId) -> bool {
        self.files.has(id) && !self.state.damaged.lock().contains(&id)
    }

    /// Starts fetching a file, or joins the fetch that is already running. The fetch continues if the future is
    /// dropped.
    fn fetch(&self, info: ContentInfo, source: ReplicaId) -> SharedFetch {
        let id = info.id;
        let contents = self.clone();
        let start = || {
            let task = self.cell.spawn(async move {
                let copied = contents.copy(info, source).await;
                contents.state.fetches.lock().remove(&id);
                copied
            });
            let outcome = async move {
                task.await.ok().flatten().unwrap_or_else(|| Err(unavailable("the node is stopping").into()))
            };
            outcome.boxed().shared()
        };
        self.state.fetches.lock().entry(id).or_insert_with(start).clone()
    }

    async fn copy(&self, info: ContentInfo, source: ReplicaId) -> Result<(), ContentError> {
        let _permit = self.state.fetch_permits.acquire().await;
        let id = info.id;
        let mut writer = self.create_file(id, info.size_bytes).await?;
        let mut chunks = self.open_row(info, source).await?.chunks(FETCH_WINDOW_CHUNKS);
        while let Some(chunk) = chunks.next().await {
            writer = self.append_chunk(writer, chunk?).await?;
        }
        self.finish_file(id, writer).await.map(drop)
    }

    pub(crate) async fn create_file(&self, id: ContentId, size_bytes: u64) -> Result<FileWriter, ContentError> {
        self.blocking(move |contents| Ok(FileWriter::create(contents.files.as_ref().clone(), id, size_bytes)?)).await
    }

    pub(crate) async fn append_chunk(&self, mut writer: FileWriter, chunk: Bytes) -> Result<FileWriter, ContentError> {
        self.blocking(move |_| {
            writer.write_chunk(&chunk)?;
            Ok(writer)
        })
        .await
    }

    /// Installs a fully written file as this node's copy of the content, and returns the hash of its index.
    pub(crate) async fn finish_file(&self, id: ContentId, writer: FileWriter) -> Result<[u8; 32], ContentError> {
        self.blocking(move |contents| {
            contents.state.orphans.lock().remove(&id);
            let index_sha256 = writer.finish()?.map_err(ContentError::HashMismatch)?;
            contents.state.damaged.lock().remove(&id);
            Ok(index_sha256)
        })
        .await
    }

    pub(crate) fn now(&self) -> Duration {
        self.cell.clock().monotonic()
    }
}
