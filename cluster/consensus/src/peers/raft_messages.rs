//! The Raft messages whose encoding in the node protocol differs from openraft's types.
//!
//! Frames are positional, so a field that openraft changes would stop elections and replication between releases. The
//! tests pin the bytes of these messages, and of those that are sent as openraft defines them.

use openraft::raft::VoteRequest;
use serde::{Deserialize, Serialize};
use twin_storage::consensus::{LogId, TypeConfig, Vote};

/// Why a replica rejected an append request. Has no room for openraft's conflict hint, so the leader probes the log.
pub(super) type AppendRejection = openraft::raft::StreamAppendError<TypeConfig>;

/// The response to an append request: the last entry that the replica accepted.
pub(super) type AppendResponse = Result<Option<LogId>, AppendRejection>;

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteMessage {
    vote: Vote,
    pub(super) last_log_id: Option<LogId>,
    /// Whether a leader has asked the candidate to take over.
    is_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for VoteMessage {
    fn from(VoteRequest { vote, last_log_id, leadership_transfer_from }: VoteRequest<TypeConfig>) -> Self {
        Self { vote, last_log_id, is_transfer: leadership_transfer_from.is_some() }
    }
}

impl VoteMessage {
    /// Converts the message for the replica whose current vote is `own_vote`.
    ///
    /// The message does not say which leader asked for the transfer, so it overrides the lease of whichever leader the
    /// replica follows. That is safe, because no read relies on a lease.
    pub(super) fn into_request(self, own_vote: Vote) -> VoteRequest<TypeConfig> {
        let Self { vote, last_log_id, is_transfer } = self;
        VoteRequest { vote, last_log_id, leadership_transfer_from: is_transfer.then_some(own_vote) }
    }
}

#[cfg(test)]
mod tests {
    use openraft::raft::{
        AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteResponse,
    };
    use serde::de::DeserializeOwned;
    use twin_storage::consensus::SnapshotMeta;

    use super::*;

    /// Decodes the bytes that 0.4.0 sends, given in hex, and checks that they are encoded the same way again.
    fn round_trip<T: Serialize + DeserializeOwned>(hex: &str) -> T {
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        let message = rmp_serde::from_slice(&bytes).unwrap();
        assert_eq!(rmp_serde::to_vec(&message).unwrap(), bytes);
        message
    }

    #[test]
    fn messages_keep_their_encoding() {
        round_trip::<VoteResponse<TypeConfig>>("9392920702c3c3920609");
        round_trip::<AppendEntriesRequest<TypeConfig>>(
            "9492920702c39206099292920609a5426c616e6b9292060981aa4d656d626572736869709291910282029204a0039205a0c0",
        );
        round_trip::<Vec<AppendResponse>>(
            "9381a24f6b92060981a345727281a8436f6e666c69637492060981a345727281aa486967686572566f746592920702c3",
        );
        round_trip::<TransferLeaderRequest<TypeConfig>>("9392920702c303920609");
        round_trip::<Vec<TransferLeaderResponse<TypeConfig>>>(
            "9281a24f6bc081a345727281ab566f74654368616e6765649292920702c392920702c3",
        );
        round_trip::<SnapshotMeta>("93920609929206099291910282029204a0039205a0a0");
        round_trip::<SnapshotResponse<TypeConfig>>("9192920702c3");
    }

    #[test]
    fn only_the_vote_request_of_a_transfer_overrides_the_lease() {
        let own_vote = Vote::new_committed(6, 1);
        for (hex, overridden) in [("9392920702c3920609c3", Some(own_vote)), ("9392920702c3920609c2", None)] {
            let request = round_trip::<VoteMessage>(hex).into_request(own_vote);
            assert_eq!(request.leadership_transfer_from, overridden);
            assert_eq!(VoteMessage::from(request).is_transfer, overridden.is_some());
        }
    }
}
