//! Changes to the registry's content rows: uploads, signatures and deletions. The first cell's leader commits them.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use twin_cluster::FIRST_CELL;
use twin_cluster::feature::Nodes;
use twin_consensus::WriteGuard;
use twin_core::content::{ContentId, SIGNATURE_BYTES_MAX};
use twin_core::refusal::Refusal;
use twin_storage::consensus::ReplicaId;

use crate::error::{ContentError, unavailable};
use crate::feature::Contents;
use crate::requests::{ContentResponse, content_request};
use crate::rows::ContentInfo;
use crate::upload::UploadOptions;

impl Contents {
    /// Stores a signature file with a content, in place of any earlier one.
    pub async fn set_signature(&self, id: ContentId, signature: Bytes) -> Result<(), ContentError> {
        if signature.len() > SIGNATURE_BYTES_MAX {
            let what = "the signature".to_owned();
            let size_bytes = signature.len() as u64;
            let limit_bytes = SIGNATURE_BYTES_MAX as u64;
            return Err(Refusal::TooLarge { what, pointer: String::new(), size_bytes, limit_bytes }.into());
        }
        self.confirmed_info(id).await?.ok_or(ContentError::NotFound(id))?;
        self.ask_leader(FIRST_CELL, content_request::Sign { id, signature }).await
    }

    /// Deletes a content, unless a scan of all cells finds a reference to it. Nodes delete its files some hours later.
    pub async fn delete(&self, id: ContentId) -> Result<(), ContentError> {
        self.confirmed_info(id).await?.ok_or(ContentError::NotFound(id))?;
        if self.named().await?.contains(&id) {
            return Err(ContentError::InUse(id));
        }
        self.ask_leader(FIRST_CELL, content_request::Delete(id)).await
    }

    pub(crate) async fn writing(&self) -> Result<WriteGuard<'_>, Refusal> {
        let lock = self.state.writing.lock().await;
        WriteGuard::new(self.cell.lead()?, lock)
    }

    pub(crate) async fn commit_upload(
        &self,
        received: ContentInfo,
        options: UploadOptions,
        source: ReplicaId,
    ) -> Result<ContentResponse, ContentError> {
        self.cell.confirm_committed().await?;
        let _reservation = self.reserve(received.id, received.size_bytes)?;
        if !self.replicate(&received, source).await? {
            return Ok(ContentResponse::Pending);
        }

        let writing = self.writing().await?;
        if let Err(error) = self.check_quota(received.id, received.size_bytes, &[]) {
            writing.confirm().await?;
            return Err(error);
        }

        let known = self.info(received.id)?;
        let mut totals = self.totals()?;
        let is_new = known.is_none();
        if is_new {
            totals.count += 1;
            totals.size_bytes += received.size_bytes;
        }
        let before = known.unwrap_or(received);
        let info = ContentInfo {
            name: options.name.or(before.name),
            is_kept: options.is_kept.unwrap_or(before.is_kept),
            is_public: options.is_public.unwrap_or(before.is_public),
            unnamed_scans: 0,
            ..before
        };

        writing.commit(vec![info.row(), totals.next_row()]).await?;
        Ok(ContentResponse::Committed { info: Box::new(info), is_new })
    }

    /// Asks all nodes to fetch a file. Returns `true` once a majority of the voters has synced it, and `false` if the
    /// caller must retry because the fetches that are needed for a majority are still running.
    async fn replicate(&self, info: &ContentInfo, source: ReplicaId) -> Result<bool, ContentError> {
        let mut responses = FuturesUnordered::new();
        let mut possible = BTreeSet::new();
        for node in self.all_nodes() {
            let replica = node.replica;
            let response = self.ask_node(replica, content_request::Store { info: Box::new(info.clone()), source });
            responses.push(response.map(move |response| (replica, response)).boxed());
            possible.insert(replica);
        }

        let mut stored = BTreeSet::new();
        while let Some((node, response)) = responses.next().await {
            match response {
                Ok(true) => {
                    stored.insert(node);
                    if Nodes(&self.cell).is_majority(&stored)? {
                        return Ok(true);
                    }
                }
                // Return early, so that this request does not wait for an offline node to time out. The caller retries
                // immediately.
                Ok(false) if Nodes(&self.cell).is_majority(&(&stored | &BTreeSet::from([node])))? => return Ok(false),
                Ok(false) => {}
                Err(error) => {
                    possible.remove(&node);
                    if !Nodes(&self.cell).is_majority(&possible)? {
                        return Err(error);
                    }
                }
            }
        }

        if Nodes(&self.cell).is_majority(&possible)? {
            Ok(false)
        } else {
            Err(unavailable("the cluster's voting nodes changed during the upload; retry").into())
        }
    }

    pub(crate) async fn commit_signature(
        &self,
        id: ContentId,
        signature: Bytes,
    ) -> Result<ContentResponse, ContentError> {
        let (writing, info) = self.row_for_writing(id).await?;
        writing.commit(vec![ContentInfo { signature: Some(signature), unnamed_scans: 0, ..info }.row()]).await?;
        Ok(ContentResponse::Done)
    }

    pub(crate) async fn commit_deletion(&self, id: ContentId) -> Result<ContentResponse, ContentError> {
        let (writing, info) = self.row_for_writing(id).await?;
        let mut totals = self.totals()?;
        let deletion = totals.remove(&info);
        writing.commit(vec![deletion, totals.next_row()]).await?;
        Ok(ContentResponse::Done)
    }

    async fn row_for_writing(&self, id: ContentId) -> Result<(WriteGuard<'_>, ContentInfo), ContentError> {
        let writing = self.writing().await?;
        let Some(info) = self.info(id)? else {
            writing.confirm().await?;
            return Err(ContentError::NotFound(id));
        };
        Ok((writing, info))
    }
}
