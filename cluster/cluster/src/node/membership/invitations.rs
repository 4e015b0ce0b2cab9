//! Invitations to join the cluster. Each is valid for one new node, and expires after an hour.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use ring::rand::SecureRandom;
use serde::{Deserialize, Serialize};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_storage::consensus::Raft;

use super::changes::NodeChangeError;
use super::participant::Membership;
use crate::limits::{INVITATION_LIFE, INVITATIONS_MAX};
use crate::refusals::{newest, no_entropy};
use crate::registry::directory::{CellDirectory, ClusterRow, InvitationRow};

/// The prefix of a join token.
const PREFIX: &str = "twj.";
/// Maximum length of a join token's text, in bytes. The token includes the CA certificate.
const TOKEN_BYTES_MAX: usize = 16 * 1024;

/// The token with which a new node joins the cluster. The node reads it from a file. Must be kept secret until it is
/// used.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The single-use secret that lets a node join.
    pub secret: [u8; 32],
    /// The cluster's CA certificate in PEM. The new node sends the secret only to a peer that this CA has certified.
    pub ca: String,
}

/// A string that is not a valid join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a join token: create one with `twinctl node invite --out FILE`")]
pub struct InvalidJoinToken;

impl JoinToken {
    /// Encodes the token as the text of a token file.
    pub fn to_text(&self) -> String {
        let bytes = rmp_serde::to_vec(self).expect("plain data always encodes");
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Parses the text of a token file.
    pub fn from_text(text: &str) -> Result<Self, InvalidJoinToken> {
        let text = text.trim();
        let encoded = text.strip_prefix(PREFIX).filter(|_| text.len() <= TOKEN_BYTES_MAX).ok_or(InvalidJoinToken)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| InvalidJoinToken)?;
        rmp_serde::from_slice(&bytes).map_err(|_| InvalidJoinToken)
    }
}

pub(super) fn hash(secret: &[u8; 32]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, secret).as_ref());
    hash
}

impl Membership {
    /// Creates an invitation for one node, which expires after an hour. `replaces` names a lost member, which is
    /// removed once the new node has caught up. Fails if that member still responds.
    pub(crate) async fn invite_node(
        &self,
        raft: &Raft,
        ca: String,
        replaces: Option<String>,
        random: &dyn SecureRandom,
    ) -> Result<(JoinToken, WallTime), NodeChangeError> {
        let writing = self.directory.writing().await?;
        let now = self.clock.wall();
        let mut cluster = newest(&writing, self.may_invite(raft, replaces.as_deref(), now)).await?;
        let mut secret = [0; 32];
        random.fill(&mut secret).map_err(no_entropy)?;
        let until = now.plus(INVITATION_LIFE);
        cluster.invitations.push(InvitationRow { hash: hash(&secret), until, used_by: None, replaces });
        writing.commit(vec![CellDirectory::cluster_change(&cluster)]).await?;
        Ok((JoinToken { secret, ca }, until))
    }

    /// Checks that an invitation may be created, and returns the cluster row with expired invitations removed. Fails if
    /// the limit of invitations is reached, or if the node to be replaced does not exist or is not known to be offline.
    fn may_invite(&self, raft: &Raft, replaces: Option<&str>, now: WallTime) -> Result<ClusterRow, NodeChangeError> {
        if let Some(name) = replaces {
            let members = self.directory.node_table().members()?;
            let replaced = members
                .iter()
                .find(|member| member.name == name)
                .ok_or_else(|| Refusal::Invalid { message: format!("there is no node {name} to replace") })?;
            self.check_lost(raft, name, replaced.replica)?;
        }
        let mut cluster = self.directory.cluster()?;
        cluster.invitations.retain(|invitation| now < invitation.until);
        if cluster.invitations.len() >= INVITATIONS_MAX {
            let message =
                format!("the limit of {INVITATIONS_MAX} unexpired invitations is reached: use an existing join token");
            return Err(Refusal::Invalid { message }.into());
        }
        Ok(cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_token_round_trips_through_text_and_invalid_text_is_refused() {
        let token = JoinToken { secret: [7; 32], ca: "-----BEGIN CERTIFICATE-----".into() };
        assert!(JoinToken::from_text(&format!("{}\n", token.to_text())).is_ok_and(|read| read == token));
        for text in ["", "twj.", "twj.?", "twm.admin.x", &"twj.".repeat(10_000)] {
            assert!(JoinToken::from_text(text).is_err());
        }
    }
}
