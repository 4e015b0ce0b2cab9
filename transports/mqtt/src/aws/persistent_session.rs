//! An AWS client's persistent session: its stored subscriptions, which the next connection resumes on any node.
//!
//! If the CONNACK has the Session Present flag, the client does not subscribe again. So the flag is set only if all of
//! the session's subscriptions were restored.

use std::sync::Arc;
use std::time::Duration;

use mqtt_proto::QoS;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use twin_transports::server::SessionBackend;

use super::body::ThingState;
use super::client::AwsClient;
use super::listening::FirstMessages;
use super::session::{AwsClientSession, unreadable};
use super::{notifications, topic};
use crate::ended::DisconnectReason;
use crate::limits::{
    CLIENT_SESSION_LIFE, CLIENT_SESSION_LIFE_MAX, CLIENT_SESSION_RENEW_INTERVAL, CLIENT_SESSION_SWEEP_INTERVAL,
};
use crate::options::{ClientSession, ClientSessions, SessionKey};
use crate::packet::{ConnackFailure, ConnectionParameters, MqttVersion, SessionState};
use crate::serve::MqttServerState;

/// The prefix that marks a stored custom-topic filter as granted QoS 1. No real filter starts with it.
const QOS_1: &str = "$qos1/";

/// The expiry and renewal of a client's persistent session.
pub(crate) struct SessionPersistence {
    sessions: Arc<dyn ClientSessions>,
    /// How long the session outlives the connection; `None` if it ends with the connection.
    life: Option<Duration>,
    /// The time of the session's next renewal.
    renew_at: Instant,
}

impl SessionPersistence {
    pub(super) fn new(sessions: Arc<dyn ClientSessions>) -> Self {
        Self { sessions, life: None, renew_at: Instant::now() }
    }

    /// Resolves when the session must be renewed.
    pub(super) async fn due(&self) {
        match self.life {
            Some(_) => sleep_until(self.renew_at).await,
            None => std::future::pending().await,
        }
    }
}

/// Returns the session expiry interval requested in the client's CONNECT or DISCONNECT, capped at AWS's limit.
fn life(parameters: &ConnectionParameters) -> Option<Duration> {
    match parameters.version {
        _ if parameters.session_seconds == 0 => None,
        MqttVersion::Three => Some(CLIENT_SESSION_LIFE),
        MqttVersion::Five => Some(Duration::from_secs(parameters.session_seconds.into()).min(CLIENT_SESSION_LIFE_MAX)),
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
        let kept_seconds = self.persistence.life.map_or(0, |life| life.as_secs() as u32);
        let is_resumed = first.is_some();
        let id = self.client.key.id.clone();
        self.wire.accept_connect(SessionState { is_resumed, kept_seconds }, &id).await?;
        self.send_first(first.unwrap_or_default()).await?;
        Ok(is_resumed)
    }

    /// Resumes or discards the earlier session, and stores the current one unless it ends with the connection. Returns
    /// the messages to send after the CONNACK, or `None` if no session was resumed.
    async fn prepare(&mut self) -> Result<Option<FirstMessages>, DisconnectReason> {
        if !self.client.can_persist {
            return Ok(None);
        }

        self.persistence.life = life(self.wire.parameters());
        let mut resumed = None;
        if self.client.clean {
            self.forget().await?;
        } else if let Some(session) = self.find().await? {
            let ends_at = session.ends_at;
            resumed = self.resume(session).await?;
            if self.persistence.life.is_none() {
                // With an expiry interval of 0, the session ends with this connection.
                self.forget().await?;
            }
            if let (Some(_), Some(life)) = (&resumed, self.persistence.life) {
                let spare_ms = ends_at.get() - self.clock.wall().plus(life).get();
                self.persistence.renew_at = Instant::now() + Duration::from_millis(spare_ms.max(0) as u64);
            }
        }

        if resumed.is_none() || self.persistence.renew_at <= Instant::now() {
            self.keep().await?;
        }
        Ok(resumed)
    }

    fn session_key(&self) -> SessionKey {
        let AwsClient { site, key, .. } = &self.client;
        SessionKey { site: site.clone(), certificate: key.certificate, client_id: key.id.clone() }
    }

    async fn find(&mut self) -> Result<Option<ClientSession>, DisconnectReason> {
        self.persistence.sessions.find(self.session_key()).await.map_err(DisconnectReason::NotTaken)
    }

    async fn forget(&mut self) -> Result<(), DisconnectReason> {
        self.persistence.sessions.forget(self.session_key()).await.map_err(DisconnectReason::NotTaken)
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

        for (id, thing) in &mut self.things {
            let Some(known) = &thing.known else { continue };
            let state = ThingState::of(&known.view).map_err(unreadable)?;
            thing.confirmed_job = session.known_jobs.iter().find(|(thing, _)| thing == id).map(|(_, job)| *job);
            let missed = notifications::missed_job(id, &state, thing.confirmed_job, self.clock.wall());
            first.extend(missed.into_iter().map(|message| (id.clone(), message)));
        }
        Ok(is_whole.then_some(first))
    }

    /// Treats a packet from the client as proof that earlier job notifications have arrived, and records in the
    /// persistent session that the client knows of those jobs.
    pub(super) async fn confirm_jobs(&mut self) -> Result<(), DisconnectReason> {
        let mut has_changed = false;
        for thing in self.things.values_mut().filter(|thing| thing.confirmed_job != thing.sent_job) {
            thing.confirmed_job = thing.sent_job;
            has_changed |= [topic::NOTIFY, topic::NOTIFY_NEXT].into_iter().any(|topic| thing.is_subscribed_to(topic));
        }
        if has_changed { self.keep().await } else { Ok(()) }
    }

    /// Returns the subscriptions in the form stored in a persistent session, sorted.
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

    /// Stores the session with the current subscriptions and a new expiry time. Does nothing if the session ends with
    /// the connection.
    pub(super) async fn keep(&mut self) -> Result<(), DisconnectReason> {
        let Some(life) = self.persistence.life else { return Ok(()) };
        let session = ClientSession {
            ends_at: self.clock.wall().plus(life + CLIENT_SESSION_RENEW_INTERVAL),
            filters: self.stored_filters(),
            known_jobs: self.things.iter().filter_map(|(id, thing)| Some((id.clone(), thing.confirmed_job?))).collect(),
        };
        let kept = self.persistence.sessions.keep(self.session_key(), session).await;
        if kept.map_err(DisconnectReason::NotTaken)? {
            self.persistence.renew_at = Instant::now() + CLIENT_SESSION_RENEW_INTERVAL;
            return Ok(());
        }
        tracing::warn!(client = %self.client.key.id, "AWS client session not persisted: session limit reached");
        self.persistence.life = None;
        self.forget().await
    }

    /// Applies the session expiry interval that an MQTT 5 client may set in its DISCONNECT.
    pub(super) async fn leave(&mut self) {
        let life = life(self.wire.parameters()).filter(|_| self.persistence.life.is_some());
        if life == self.persistence.life {
            return;
        }
        self.persistence.life = life;
        let left = if life.is_some() { self.keep().await } else { self.forget().await };
        if let Err(ended) = left {
            tracing::debug!(client = %self.client.key.id, reason = %ended, "failed to store AWS client session state on disconnect");
        }
    }
}

/// Deletes expired sessions periodically, until the server stops.
pub(crate) async fn sweep<B: SessionBackend>(server: Arc<MqttServerState<B>>, stop: CancellationToken) {
    loop {
        if let Err(refusal) = server.options.client_sessions.sweep().await {
            tracing::debug!(%refusal, "failed to remove expired AWS client sessions");
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep_until(Instant::now() + CLIENT_SESSION_SWEEP_INTERVAL) => {}
        }
    }
}
