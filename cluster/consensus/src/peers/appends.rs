//! The leader's side of an append stream, which pipelines requests and returns their results in order.
//!
//! openraft purges no entry that an open stream may still send, and sets no timeout for responses. So the stream ends
//! if the replica does not respond, or if the entries that it lacks are due to be purged.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use quinn::{RecvStream, SendStream};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use twin_storage::consensus::{ReplicaId, TypeConfig};

use super::group_peers::GroupPeers;
use super::progress::{reset_on_drop, stalled};
use super::raft_messages::{AppendRejection, AppendResponse};
use super::wire;
use crate::limits::{PEER_BYTES_PER_S_MIN, PEER_PROGRESS_TIMEOUT};

/// An open append stream. Dropping it ends the stream.
pub(super) struct AppendStream {
    peers: GroupPeers,
    target: ReplicaId,
    recv: RecvStream,
    _sending: AbortOnDropHandle<io::Result<()>>,
    unanswered: watch::Sender<VecDeque<SentRequest>>,
}

/// A request that has no response yet.
struct SentRequest {
    /// The log index that the request's entries follow; `None` if it has no entries.
    follows: Option<u64>,
    /// The time for the request's transfer and response, counted from the previous response.
    timeout: Duration,
}

impl AppendStream {
    /// Starts sending `requests`.
    pub(super) fn start(
        peers: GroupPeers,
        target: ReplicaId,
        (send, recv): (SendStream, RecvStream),
        mut requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> Self {
        let unanswered = watch::Sender::new(VecDeque::new());

        let mut send = reset_on_drop(send);
        let sent = unanswered.clone();
        let group = peers.clone();
        let sending = tokio::spawn(async move {
            while let Some(request) = requests.next().await {
                group.acknowledged().committed(request.leader_commit.map_or(0, |log_id| log_id.index));

                let frame = wire::encode(&request)?;
                let follows =
                    (!request.entries.is_empty()).then(|| request.prev_log_id.map_or(0, |log_id| log_id.index));
                let timeout = PEER_PROGRESS_TIMEOUT + Duration::from_secs(frame.len() as u64 / PEER_BYTES_PER_S_MIN);
                sent.send_modify(|sent| sent.push_back(SentRequest { follows, timeout }));
                send.write_all(&frame).await?;
            }
            send.finish().map_err(io::Error::other)?;
            // Keep the stream until this task is aborted, since dropping it would discard the unsent requests.
            std::future::pending().await
        });

        Self { peers, target, recv, _sending: AbortOnDropHandle::new(sending), unanswered }
    }

    /// Returns the next request's result; `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> io::Result<Option<AppendResult<TypeConfig>>> {
        let Some(response) = self.next_response().await? else { return Ok(None) };

        self.unanswered.send_modify(|unanswered| _ = unanswered.pop_front());

        let acknowledged = self.peers.acknowledged();
        match response {
            Ok(matching) => {
                acknowledged.add(self.target, matching.map_or(0, |log_id| log_id.index));
                Ok(Some(Ok(matching)))
            }
            // Report a rolled-back replica as unreachable. If a conflict were reported instead, openraft would resend
            // the same entries immediately, in an endless loop.
            Err(AppendRejection::Conflict(at)) if acknowledged.lacks(self.target, at.index) => {
                Err(io::Error::other("the replica's disk was rolled back"))
            }
            Err(rejection) => Ok(Some(Err(rejection.into()))),
        }
    }

    async fn next_response(&mut self) -> io::Result<Option<AppendResponse>> {
        let Self { peers, target, recv, unanswered, .. } = self;

        let overdue = async {
            // An idle stream has no deadline. The wait cannot fail, since this stream owns the sender.
            drop(unanswered.subscribe().wait_for(|unanswered| !unanswered.is_empty()).await);
            let limit = unanswered.borrow()[0].timeout;
            let shed = peers.is_shed(*target, || unanswered.borrow().iter().find_map(|sent| sent.follows));
            timeout(limit, shed).await.map_err(|_| stalled(limit))?;
            Err(io::Error::other("the replica is too far behind the log, and will receive a snapshot"))
        };

        tokio::select! {
            response = wire::read(recv) => response,
            failure = overdue => failure,
        }
    }
}
