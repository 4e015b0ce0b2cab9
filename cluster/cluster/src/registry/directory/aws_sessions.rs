//! Persistent sessions of AWS clients: each client's subscriptions, keyed by its certificate and client id, so that it
//! can resume them on any node.
//!
//! A session stores its expiry, which is extended while the client is connected. So no write is needed when a
//! connection breaks, or a node dies. A periodic sweep deletes expired sessions, and sessions whose certificate was
//! removed without a call to [`AwsClients::revoke_aws_certificate`].

use std::sync::atomic::{AtomicU64, Ordering};

use twin_consensus::WriteGuard;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::{Version, WallTime};
use twin_core::record;
use twin_core::refusal::Refusal;
use twin_storage::RowChange;
use twin_storage::families::{Family, cluster as cluster_family};

use super::directory::unreadable;
use super::views::AwsClients;
use crate::limits::{AWS_SESSIONS_BYTES_MAX, CERTIFICATES_PER_ENTRY};
use crate::rows::{decode, encode};

record! {
    /// A client's session.
    #[derive(Clone, Debug, PartialEq)]
    pub struct AwsSession {
        /// Site of the certificate's things.
        pub site: SiteId,
        /// When the session expires, unless the client reconnects first.
        pub ends_at: WallTime,
        /// Topic filters that the client has subscribed to.
        pub filters: Vec<String>,
        /// The pending jobs that the client has been notified of. Each is identified by its thing and the version of
        /// `desired` that wrote the job.
        pub known_jobs: Vec<(TwinId, Version)> = Vec::new(),
    }
}

/// The total size of all sessions in bytes: the last sweep's total, plus the bytes added since.
#[derive(Debug, Default)]
pub(super) struct SessionBytes(AtomicU64);

fn bytes(key: &[u8], row: &[u8]) -> u64 {
    (key.len() + row.len()) as u64
}

impl AwsClients<'_> {
    /// A client's session, as applied locally; `None` if there is none, or it has expired.
    pub(crate) fn aws_session(self, sha256: &[u8; 32], client_id: &str) -> Result<Option<AwsSession>, Refusal> {
        let row: Option<AwsSession> =
            self.directory.get(Family::Cluster, &cluster_family::aws_session(sha256, client_id), "session")?;
        Ok(row.filter(|session| session.ends_at > self.directory.wall()))
    }

    /// Stores a client's session, replacing any earlier one. Returns `false`, and changes nothing, if the limit on the
    /// total size of all sessions would be exceeded.
    pub(crate) async fn keep_aws_session(
        self,
        sha256: &[u8; 32],
        client_id: &str,
        session: &AwsSession,
    ) -> Result<bool, Refusal> {
        let key = cluster_family::aws_session(sha256, client_id);
        let row = encode(session);
        let before = self.directory.reader().get(Family::Cluster, &key).map_err(unreadable)?;
        let added = bytes(&key, &row).saturating_sub(before.map_or(0, |row| bytes(&key, &row)));
        let SessionBytes(all) = &self.directory.session_bytes;
        if all.fetch_add(added, Ordering::Relaxed) + added > AWS_SESSIONS_BYTES_MAX && added > 0 {
            all.fetch_sub(added, Ordering::Relaxed);
            return Ok(false);
        }
        self.directory.commit(vec![RowChange::put(Family::Cluster, key, row)]).await?;
        Ok(true)
    }

    /// Removes a client's session, if it has one.
    pub(crate) async fn forget_aws_session(self, sha256: &[u8; 32], client_id: &str) -> Result<(), Refusal> {
        let key = cluster_family::aws_session(sha256, client_id);
        if self.directory.reader().get(Family::Cluster, &key).map_err(unreadable)?.is_none() {
            return Ok(());
        }
        self.directory.commit(vec![RowChange::delete(Family::Cluster, key)]).await
    }

    /// Removes all sessions of a certificate.
    pub(super) async fn forget_aws_sessions(self, writing: &WriteGuard<'_>, sha256: &[u8; 32]) -> Result<(), Refusal> {
        let prefix = cluster_family::aws_sessions_of(sha256);
        loop {
            let scan = self.directory.reader().scan(Family::Cluster, &prefix, None, CERTIFICATES_PER_ENTRY);
            let scan = scan.map_err(unreadable)?;
            let gone: Vec<_> = scan.rows.into_iter().map(|(key, _)| RowChange::delete(Family::Cluster, key)).collect();
            if !gone.is_empty() {
                writing.commit(gone).await?;
            }
            if !scan.more {
                return Ok(());
            }
        }
    }

    /// Deletes the sessions that have expired or lost their certificate, and recomputes the total size of the remaining
    /// sessions.
    pub(crate) async fn sweep_aws_sessions(self) -> Result<(), Refusal> {
        let first = cluster_family::aws_sessions();
        let mut all = 0;
        let mut after = first.clone();
        let mut certificate = None;

        loop {
            let scan = self.directory.reader().scan(Family::Cluster, &first, Some(&after), CERTIFICATES_PER_ENTRY);
            let scan = scan.map_err(unreadable)?;

            let mut gone = Vec::new();
            for (key, row) in &scan.rows {
                if self.is_session_over(key, row, &mut certificate)? {
                    gone.push(RowChange::delete(Family::Cluster, key.clone()));
                } else {
                    all += bytes(key, row);
                }
            }
            if !gone.is_empty() {
                self.directory.commit(gone).await?;
            }

            match scan.rows.into_iter().last() {
                Some((key, _)) if scan.more => after = key,
                _ => break,
            }
            tokio::task::yield_now().await;
        }

        self.directory.session_bytes.0.store(all, Ordering::Relaxed);
        Ok(())
    }

    /// Whether a session has expired or lost its certificate. `certificate` caches the previous session's certificate
    /// and its site, since consecutive rows often share one.
    fn is_session_over(
        self,
        key: &[u8],
        row: &[u8],
        certificate: &mut Option<([u8; 32], Option<SiteId>)>,
    ) -> Result<bool, Refusal> {
        let cluster_family::ClusterRowKind::AwsSession(sha256, _) = cluster_family::decode(key).map_err(unreadable)?
        else {
            return Ok(false);
        };
        let session: AwsSession = decode("session", row).map_err(unreadable)?;
        let site = match certificate.take() {
            Some((known, site)) if known == sha256 => site,
            _ => self.site_of_aws_client(&sha256)?,
        };
        let is_over = session.ends_at <= self.directory.wall() || site.as_ref() != Some(&session.site);
        *certificate = Some((sha256, site));
        Ok(is_over)
    }
}
