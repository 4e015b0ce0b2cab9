//! Switches the node between serving gateways and refusing them as a standby.
//!
//! **Invariant:** no session outlives the serving period in which it began, even if the next period starts immediately.
//! Each period has a cancellation token, and a connection takes the token that is current when it arrives. Between
//! periods, the current token is the previous period's cancelled token.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::Endpoint;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::slots::HandshakeSlot;
use super::stats::TransportStats;
use crate::endpoint::{EndpointError, server_config};
use crate::limits::{RECONNECT_SPREAD_MAX, RECONNECTS_PER_SECOND, STANDBY_RETRY_AFTER, TAKE_OVER_WAIT_MAX};
use crate::refuse::{RefusalCode, SessionRefusal};
use crate::tls::STANDBY_ALPN;

/// Switches an endpoint between serving gateways and refusing them as a standby.
pub(super) struct ServingSwitch {
    as_active: quinn::ServerConfig,
    as_standby: quinn::ServerConfig,
    /// The active node's TLS configuration for TCP.
    tls_as_active: Arc<rustls::ServerConfig>,
    tls_as_standby: Arc<rustls::ServerConfig>,
    stats: Arc<TransportStats>,
    stop: CancellationToken,
    state: Mutex<ServingState>,
    /// Whether the node is about to serve.
    takes_over: watch::Sender<bool>,
}

struct ServingState {
    /// The QUIC endpoint. `None` before it is bound and after it is closed.
    endpoint: Option<Endpoint>,
    /// The token of the current serving period, cancelled when the period ends.
    period: CancellationToken,
    /// The number of sessions that were open when the last serving period ended.
    sessions_ended: u64,
}

impl ServingState {
    fn serves(&self) -> bool {
        !self.period.is_cancelled()
    }
}

impl ServingSwitch {
    /// Creates a switch that does not serve yet. `stop` cancels every period.
    pub(super) fn new(
        tls: &rustls::ServerConfig,
        stats: Arc<TransportStats>,
        stop: CancellationToken,
    ) -> Result<Self, EndpointError> {
        let as_active = server_config(tls.clone())?;
        let mut standby_tls = tls.clone();
        standby_tls.alpn_protocols = vec![STANDBY_ALPN.to_vec()];
        // Only the TLS configuration differs. In particular, both share the key of QUIC's address validation tokens.
        let mut as_standby = as_active.clone();
        as_standby.crypto = server_config(standby_tls.clone())?.crypto;
        let period = stop.child_token();
        period.cancel();
        let state = ServingState { endpoint: None, period, sessions_ended: 0 };
        let tls_as_active = Arc::new(tls.clone());
        let tls_as_standby = Arc::new(standby_tls);
        let state = Mutex::new(state);
        let takes_over = watch::Sender::new(false);
        Ok(Self { as_active, as_standby, tls_as_active, tls_as_standby, stats, stop, state, takes_over })
    }

    /// Registers the endpoint that this switch controls. Called once the endpoint is bound.
    pub(super) fn bound(&self, endpoint: Endpoint) {
        let mut state = self.state.lock();
        endpoint.set_server_config(Some(self.config(state.serves())));
        state.endpoint = Some(endpoint);
    }

    /// Drops the reference to the endpoint, whose socket closes with its last handle.
    pub(super) fn closed(&self) {
        self.state.lock().endpoint = None;
    }

    /// Switches serving on or off, and returns whether the state changed. Does not switch while the server is stopping.
    pub(super) fn set(&self, serves: bool) -> bool {
        let is_new = self.switch(serves);
        self.takes_over.send_replace(false);
        is_new
    }

    fn switch(&self, serves: bool) -> bool {
        let mut state = self.state.lock();
        if serves == state.serves() || self.stop.is_cancelled() {
            return false;
        }
        if let Some(endpoint) = &state.endpoint {
            endpoint.set_server_config(Some(self.config(serves)));
        }
        if serves {
            state.period = self.stop.child_token();
        } else {
            state.sessions_ended = self.stats.sessions_open.get();
            state.period.cancel();
        }
        true
    }

    /// Announces that the node is about to serve. The next [`set`](Self::set) confirms or withdraws the announcement.
    pub(super) fn take_over(&self) {
        self.switch(false);
        self.takes_over.send_replace(true);
    }

    /// If the node is about to serve, waits for the takeover while holding a handshake slot. Does not wait if slots are
    /// scarce, because a gateway that finds no slot backs off for longer than a gateway that finds a standby.
    pub(super) async fn wait_for_takeover(&self, place: &HandshakeSlot) {
        if *self.takes_over.borrow() && !place.is_crowded() {
            let mut takes_over = self.takes_over.subscribe();
            // After the timeout, the gateway gets a standby's refusal.
            let _known_or_late = timeout(TAKE_OVER_WAIT_MAX, takes_over.wait_for(|takes_over| !takes_over)).await;
        }
    }

    /// Whether the node serves gateways now.
    pub(super) fn serves(&self) -> bool {
        self.state.lock().serves()
    }

    /// The current server configuration for QUIC connections: the active node's or the standby's.
    pub(super) fn quic(&self) -> quinn::ServerConfig {
        self.config(self.serves())
    }

    /// The current TLS configuration for byte-stream connections: the active node's or the standby's.
    pub(super) fn tls(&self) -> Arc<rustls::ServerConfig> {
        Arc::clone(if self.serves() { &self.tls_as_active } else { &self.tls_as_standby })
    }

    /// The token of the serving period for a connection that arrives now.
    pub(super) fn period(&self) -> CancellationToken {
        self.state.lock().period.clone()
    }

    /// The refusal for a connection whose serving period has ended. `session` is its session number, or 0 if it has
    /// none.
    pub(super) fn over(&self, session: u64) -> SessionRefusal {
        if self.stop.is_cancelled() {
            return SessionRefusal::new(RefusalCode::ShuttingDown, "the node is shutting down");
        }
        let message = "the node has become a standby: another node serves gateways, or will shortly";
        let retry_after = Some(next_node_after(session, self.state.lock().sessions_ended));
        SessionRefusal { retry_after, ..SessionRefusal::new(RefusalCode::Unavailable, message) }
    }

    fn config(&self, serves: bool) -> quinn::ServerConfig {
        if serves { self.as_active.clone() } else { self.as_standby.clone() }
    }
}

impl std::fmt::Debug for ServingSwitch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServingSwitch").field("serves", &self.state.lock().serves()).finish_non_exhaustive()
    }
}

/// The retry delay for session number `session`, out of `sessions` sessions that ended together, when the next active
/// node is not known yet.
pub(super) fn next_node_after(session: u64, sessions: u64) -> Duration {
    STANDBY_RETRY_AFTER + reconnect_delay(session, sessions)
}

/// The reconnect delay for session number `session`, out of `sessions` sessions that ended together. The delays are
/// spread evenly, so that the gateways do not all reconnect at once.
pub(super) fn reconnect_delay(session: u64, sessions: u64) -> Duration {
    let sessions = sessions.max(1);
    spread(sessions).mul_f64((session % sessions) as f64 / sessions as f64)
}

/// The period over which the reconnects of `sessions` gateways should be spread.
pub(super) fn spread(sessions: u64) -> Duration {
    Duration::from_millis(sessions * 1000 / RECONNECTS_PER_SECOND).min(RECONNECT_SPREAD_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_are_spread_in_proportion_to_the_number_of_sessions() {
        assert!((0..10).all(|session| reconnect_delay(session, 10) < Duration::from_millis(8)));
        let mut turns: Vec<Duration> = (7_000..8_000).map(|session| reconnect_delay(session, 1_000)).collect();
        turns.sort();
        assert_eq!(turns[0], Duration::ZERO);
        assert!(turns.windows(2).all(|pair| pair[1] < pair[0] + Duration::from_millis(1)));
        assert!(turns[999] > Duration::from_millis(790) && turns[999] < Duration::from_millis(800));
        assert!((0..100_000).step_by(997).all(|session| reconnect_delay(session, 100_000) <= RECONNECT_SPREAD_MAX));
        assert_eq!(reconnect_delay(5, 0), Duration::ZERO);
    }
}
