//! The requests between nodes. All are safe to retry.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use twin_cluster::feature::{Nodes, response_to};
use twin_consensus::boxed_future;
use twin_core::content::ContentId;
use twin_core::numbers::CellId;
use twin_core::request::TypedRequest;
use twin_storage::Family;
use twin_storage::consensus::ReplicaId;

use crate::error::ContentError;
use crate::feature::Contents;
use crate::rows::ContentInfo;
use crate::upload::UploadOptions;

twin_core::requests! {
    /// A request to a node, or to a cell's leader.
    #[derive(Serialize, Deserialize)]
    pub enum ContentRequest -> ContentResponse, mod content_request {
        /// Reads a part of the node's file. The part must match `hash`.
        Read { id: ContentId, part: u32, hash: [u8; 32] } -> Option<Bytes> { Part(bytes) => bytes },
        /// Asks the node to fetch a file, preferably from `source`. The response is `false` while the fetch is still
        /// running.
        Store { info: Box<ContentInfo>, source: ReplicaId } -> bool { Done => true, Pending => false },
        /// Asks which of these files the node has.
        Has(Vec<ContentId>) -> Vec<ContentId> { Ids(ids) => ids },
        /// Lists one page of the contents that were recently used on the node, starting after this id.
        Wanted(Option<ContentId>) -> Vec<ContentId> { Ids(ids) => ids },
        /// Searches the rows with this prefix for content names, starting after this key. Sent to a cell's leader.
        Names { family: Family, prefix: Bytes, after: Option<Bytes> }
            -> (Vec<ContentId>, Option<Bytes>) { Names { names, next } => (names, next) },
        /// Replicates a file that the node `source` has received, and commits its row. This request and the variants
        /// below go to the first cell's leader.
        Commit { info: Box<ContentInfo>, options: UploadOptions, source: ReplicaId }
            -> Option<(ContentInfo, bool)> { Committed { info, is_new } => Some((*info, is_new)), Pending => None },
        /// Sets a signature.
        Sign { id: ContentId, signature: Bytes } -> () { Done => () },
        /// Deletes a row.
        Delete(ContentId) -> () { Done => () },
    }
}

/// The response to a [`ContentRequest`].
#[derive(Serialize, Deserialize)]
pub enum ContentResponse {
    /// The request was carried out.
    Done,
    /// A fetch is still running: repeat the request.
    Pending,
    /// A verified part; `None` if the node has no intact copy.
    Part(Option<Bytes>),
    /// Content ids, in order.
    Ids(Vec<ContentId>),
    /// The contents that a page of rows refers to, and the key after which the next page starts.
    Names { names: Vec<ContentId>, next: Option<Bytes> },
    /// The committed row, and whether it is new.
    Committed { info: Box<ContentInfo>, is_new: bool },
}

/// Boxed, since handling one request can send another, which makes the future recursive.
type ResponseFuture<T> = BoxFuture<'static, Result<T, ContentError>>;

impl Contents {
    pub(crate) fn ask_node<R>(&self, node: ReplicaId, request: R) -> ResponseFuture<R::Response>
    where
        R: TypedRequest<Wire = ContentRequest, WireResponse = ContentResponse>,
    {
        let cell = self.cell.clone();
        Box::pin(async move { Ok(response_to::<R>(Nodes(&cell).ask_node::<Self>(node, request.into_wire()).await??)?) })
    }

    pub(crate) fn ask_leader<R>(&self, of: CellId, request: R) -> ResponseFuture<R::Response>
    where
        R: TypedRequest<Wire = ContentRequest, WireResponse = ContentResponse>,
    {
        let cell = self.cell.clone();
        Box::pin(async move { Ok(response_to::<R>(cell.exchange::<Self>(of, request.into_wire()).await??)?) })
    }

    #[boxed_future]
    pub(crate) async fn respond(&self, request: ContentRequest) -> Result<ContentResponse, ContentError> {
        match request {
            ContentRequest::Read { id, part, hash } => self.read_local(id, part, hash).await.map(ContentResponse::Part),
            ContentRequest::Store { info, source } => self.store(*info, source).await,
            ContentRequest::Has(mut ids) => {
                self.blocking(move |contents| {
                    ids.retain(|id| contents.has_intact(*id));
                    Ok(ContentResponse::Ids(ids))
                })
                .await
            }
            ContentRequest::Wanted(after) => Ok(ContentResponse::Ids(self.wanted_after(after))),
            ContentRequest::Names { family, prefix, after } => self.names_in_page(family, prefix, after).await,
            ContentRequest::Commit { info, options, source } => self.commit_upload(*info, options, source).await,
            ContentRequest::Sign { id, signature } => self.commit_signature(id, signature).await,
            ContentRequest::Delete(id) => self.commit_deletion(id).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 0.4.0 sends the fields by position.
    #[test]
    fn named_fields_are_encoded_like_tuples() {
        let content = ContentId::new([1; 32]);
        let row = Box::new(ContentInfo {
            id: content,
            size_bytes: 1,
            index_sha256: [2; 32],
            name: None,
            signature: None,
            is_public: false,
            is_kept: false,
            uploaded_at: twin_core::numbers::WallTime::new(1),
            unnamed_scans: 0,
        });
        twin_core::assert_encoded_as_tuples! {
            ContentRequest::Read { id: content, part: 1, hash: [2; 32] },
            ContentRequest::Store { info: row.clone(), source: 1 },
            ContentRequest::Names { family: Family::TwinHead, prefix: Bytes::new(), after: None },
            ContentRequest::Commit { info: row.clone(), options: UploadOptions::default(), source: 1 },
            ContentRequest::Sign { id: content, signature: Bytes::new() },
            ContentResponse::Names { names: Vec::new(), next: None },
            ContentResponse::Committed { info: row, is_new: true },
        }
    }
}
