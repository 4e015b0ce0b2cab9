//! An AWS client's persistent session: its stored subscriptions, which the next connection resumes on any node.
//!
//! A client whose CONNACK reports a present session does not subscribe again. So a session is reported as present only
//! if all of its subscriptions were restored.

use std::sync::Arc;
use std::time::Duration;

use mqtt_proto::QoS;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_transports::server::SessionBackend;

use super::client::AwsClient;
use super::listening::FirstMessages;
use super::session::AwsClientSession;
use super::topic;
use crate::ended::DisconnectReason;
use crate::limits::{CLIENT_SESSION_LIFE, CLIENT_SESSION_LIFE_MAX, CLIENT_SESSION_PUT_OFF, CLIENT_SESSIONS_SWEPT};
use crate::options::{ClientSession, ClientSessions, SessionKey};
use crate::packet::{ConnackFailure, ConnectionParameters, MqttVersion, SessionState};
use crate::serve::MqttServerState;

/// Marks a stored filter of a custom topic that was granted QoS 1. No real filter begins like this.
const QOS_1: &str = "$qos1/";

/// The expiry and renewal of a client's persistent session.
pub(crate) struct SessionPersistence {
    sessions: Arc<dyn ClientSessions>,
    /// How long the session outlives the connection; `None` if it ends with the connection.
    life: Option<Duration>,
    /// The time of the session's next renewal.
    put_off_at: Instant,
}

impl SessionPersistence {
    pub(super) fn new(sessions: Arc<dyn ClientSessions>) -> Self {
        Self { sessions, life: None, put_off_at: Instant::now() }
    }

    /// Resolves when the session must be renewed.
    pub(super) async fn due(&self) {
        match self.life {
            Some(_) => sleep_until(self.put_off_at).await,
            None => std::future::pending().await,
        }
    }
}

/// The session expiry interval that the client's CONNECT or DISCONNECT requests, within AWS's limit.
fn life(terms: &ConnectionParameters) -> Option<Duration> {
    match terms.version {
        _ if terms.session_seconds == 0 => None,
        MqttVersion::Three => Some(CLIENT_SESSION_LIFE),
        MqttVersion::Five => Some(Duration::from_secs(terms.session_seconds.into()).min(CLIENT_SESSION_LIFE_MAX)),
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin, B: SessionBackend> AwsClientSession<S, B> {
    /// Restores or creates the session, and sends the CONNACK. Returns whether an earlier session was resumed.
    pub(super) async fn begin(&mut self) -> Result<bool, DisconnectReason> {
        let first = match self.prepare().await {
            Ok(first) => first,
            Err(ended) => {
                self.wire.deny(ConnackFailure::Unavailable).await;
                return Err(ended);
            }
        };
        let kept_seconds = self.keeping.life.map_or(0, |life| life.as_secs() as u32);
        let is_resumed = first.is_some();
        let id = self.client.key.id.clone();
        self.wire.let_in(SessionState { is_resumed, kept_seconds }, &id).await?;
        self.send_first(first.unwrap_or_default()).await?;
        Ok(is_resumed)
    }

    /// Resumes or discards the earlier session, and stores the current one. Returns the messages that follow the
    /// CONNACK, or `None` if no session was resumed.
    async fn prepare(&mut self) -> Result<Option<FirstMessages>, DisconnectReason> {
        if !self.client.may_be_kept {
            return Ok(None);
        }
        self.keeping.life = life(self.wire.terms());
        let mut resumed = None;
        if self.client.clean {
            self.forget().await?;
        } else if let Some(session) = self.find().await? {
            let ends_at = session.ends_at;
            resumed = self.resume(session).await?;
            if let (Some(_), Some(life)) = (&resumed, self.keeping.life) {
                let spare_ms = ends_at.get() - self.clock.wall().plus(life).get();
                self.keeping.put_off_at = Instant::now() + Duration::from_millis(spare_ms.max(0) as u64);
            }
        }
        if resumed.is_none() || self.keeping.put_off_at <= Instant::now() {
            self.keep().await?;
        }
        Ok(resumed)
    }

    fn session_key(&self) -> SessionKey {
        let AwsClient { site, key, .. } = &self.client;
        SessionKey { site: site.clone(), certificate: key.certificate, client_id: key.id.clone() }
    }

    async fn find(&mut self) -> Result<Option<ClientSession>, DisconnectReason> {
        self.keeping.sessions.find(self.session_key()).await.map_err(DisconnectReason::NotTaken)
    }

    async fn forget(&mut self) -> Result<(), DisconnectReason> {
        self.keeping.sessions.forget(self.session_key()).await.map_err(DisconnectReason::NotTaken)
    }

    /// Restores the session's subscriptions. If any of them is now refused, restores none and returns `None`.
    async fn resume(&mut self, session: ClientSession) -> Result<Option<FirstMessages>, DisconnectReason> {
        let mut first = Vec::new();
        let mut is_whole = true;
        for filter in &session.filters {
            if !is_whole {
                break;
            }
            let (filter, qos) =
                filter.strip_prefix(QOS_1).map_or((&**filter, QoS::Level0), |filter| (filter, QoS::Level1));
            match self.listen(filter, qos).await? {
                Ok(messages) => first.extend(messages),
                Err(why) => {
                    tracing::info!(client = %self.client.key.id, filter, why, "failed to resume AWS client session");
                    is_whole = false;
                }
            }
        }
        if !is_whole {
            self.things.clear();
            self.own_topics.filters.clear();
            self.accept_calls();
        }
        Ok(is_whole.then_some(first))
    }

    /// The subscriptions as a session stores them, sorted.
    pub(super) fn stored_filters(&self) -> Vec<String> {
        let of_things =
            self.things.iter().flat_map(|(id, thing)| thing.filters().map(move |filter| topic::of(id, filter)));
        let own = self
            .own_topics
            .filters
            .iter()
            .map(|(filter, qos)| format!("{}{filter}", if *qos == QoS::Level0 { "" } else { QOS_1 }));
        let mut filters: Vec<_> = of_things.chain(own).collect();
        filters.sort_unstable();
        filters
    }

    /// Stores the session with the current subscriptions and a new expiry time, if it outlives the connection.
    pub(super) async fn keep(&mut self) -> Result<(), DisconnectReason> {
        let Some(life) = self.keeping.life else { return Ok(()) };
        let session = ClientSession {
            ends_at: self.clock.wall().plus(life + CLIENT_SESSION_PUT_OFF),
            filters: self.stored_filters(),
        };
        let kept = self.keeping.sessions.keep(self.session_key(), session).await;
        if kept.map_err(DisconnectReason::NotTaken)? {
            self.keeping.put_off_at = Instant::now() + CLIENT_SESSION_PUT_OFF;
            return Ok(());
        }
        tracing::warn!(client = %self.client.key.id, "AWS client session not persisted: session limit reached");
        self.keeping.life = None;
        self.forget().await
    }

    /// Applies the session expiry interval that an MQTT 5 client may set in its DISCONNECT.
    pub(super) async fn leave(&mut self) {
        let life = life(self.wire.terms()).filter(|_| self.keeping.life.is_some());
        if life == self.keeping.life {
            return;
        }
        self.keeping.life = life;
        let left = if life.is_some() { self.keep().await } else { self.forget().await };
        if let Err(ended) = left {
            tracing::debug!(client = %self.client.key.id, reason = %ended, "failed to store AWS client session state on disconnect");
        }
    }
}

/// Deletes expired sessions periodically, until the server stops.
pub(crate) async fn sweep<B: SessionBackend>(door: Arc<MqttServerState<B>>, stop: CancellationToken) {
    loop {
        if let Err(refusal) = door.options.client_sessions.sweep().await {
            tracing::debug!(%refusal, "failed to remove expired AWS client sessions");
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep_until(Instant::now() + CLIENT_SESSIONS_SWEPT) => {}
        }
    }
}
