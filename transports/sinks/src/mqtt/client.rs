//! The sessions with one broker. Each batch has a session to itself, so a cancelled batch only closes its own.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::session::{Message, Session};
use crate::connect::Route;
use crate::error::SendError;
use crate::limits::IDLE_MAX;
use crate::reason::Secrets;

pub(crate) struct MqttClient {
    route: Route,
    /// Makes the next client id. A broker closes the older of two sessions with one id.
    next_id: AtomicU64,
    /// Set once the broker has accepted MQTT 5. A failed handshake must not lead to 3.1.1 then, which hides refusals.
    has_v5: AtomicBool,
    /// Sessions that no batch uses, each with the time of its last use.
    idle: Mutex<Vec<(Session, Instant)>>,
}

impl MqttClient {
    pub(crate) fn new(route: Route, nonce: u64) -> Self {
        Self { route, next_id: AtomicU64::new(nonce >> 4), has_v5: AtomicBool::new(false), idle: Mutex::default() }
    }

    /// Publishes the messages, and waits until the broker has accepted them all.
    pub(crate) async fn publish(&self, messages: &[Message], secrets: &Secrets) -> Result<(), SendError> {
        if let Some(session) = self.take_idle() {
            match self.publish_in(session, messages, secrets).await {
                // The broker may have closed the idle connection.
                Err(SendError::Connection(_)) => {}
                result => return result,
            }
        }
        // Brokers must accept 23 letters and digits.
        let id = format!("twinmesh{:015x}", self.next_id.fetch_add(1, Ordering::Relaxed) % (1 << 60));
        let session = Session::open(&self.route, &id, self.has_v5.load(Ordering::Relaxed), secrets).await?;
        self.has_v5.fetch_or(matches!(session, Session::V5(..)), Ordering::Relaxed);
        self.publish_in(session, messages, secrets).await
    }

    fn take_idle(&self) -> Option<Session> {
        let mut idle = self.idle.lock();
        idle.retain(|(_, used_at)| used_at.elapsed() < IDLE_MAX);
        idle.pop().map(|(session, _)| session)
    }

    async fn publish_in(&self, mut session: Session, messages: &[Message], secrets: &Secrets) -> Result<(), SendError> {
        session.publish(messages, secrets).await?;
        self.idle.lock().push((session, Instant::now()));
        Ok(())
    }
}
