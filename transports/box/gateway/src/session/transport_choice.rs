//! Chooses between QUIC and the TCP fallback. No I/O.
//!
//! TCP is tried once QUIC has had no response for [`QUIC_SILENCE_MAX`]. TCP is used only if it works while QUIC still
//! gets no response. Without this condition, gateways could end up on TCP when their node returns from an outage, since
//! by then they try both transports.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use twin_backoff::Backoff;

use crate::limits::{ADDRESSES_MAX, QUIC_AGAIN_MAX, QUIC_AGAIN_MIN, QUIC_HEAD_START, QUIC_SILENCE_MAX};

/// The [`Extensions`](crate::Extensions) that concern QUIC.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuicSettings {
    pub(crate) large_packets: bool,
    pub(crate) endpoint: Option<quinn::Endpoint>,
}

/// The record of earlier attempts that decides between QUIC and TCP.
#[derive(Debug)]
pub(crate) struct TransportChoice {
    pub(crate) quic: QuicSettings,
    /// Added to the QUIC silence timeout while many gateways reconnect.
    pub(crate) crowd_delay: Duration,
    /// The addresses that have not responded over QUIC, each with the time of its first attempt, oldest first.
    silent: Vec<(SocketAddr, Instant)>,
    /// Whether a node was reached over TCP but not QUIC, and no node has responded over QUIC since.
    is_blocked: bool,
    /// How long a session uses TCP before QUIC is retried.
    pause: Duration,
    /// When a session last switched back to QUIC.
    returned_at: Option<Instant>,
}

impl Default for TransportChoice {
    fn default() -> Self {
        Self::new(QuicSettings::default())
    }
}

impl TransportChoice {
    pub(crate) fn new(quic: QuicSettings) -> Self {
        Self {
            quic,
            crowd_delay: Duration::ZERO,
            silent: Vec::new(),
            is_blocked: false,
            pause: QUIC_AGAIN_MIN,
            returned_at: None,
        }
    }

    /// Records a QUIC attempt to this address. Returns the time at which to also try TCP if QUIC has not responded by
    /// then.
    pub(crate) fn asked(&mut self, address: SocketAddr, now: Instant) -> Instant {
        let known = self.silent.iter().find(|(silent, _)| *silent == address).map(|(_, since)| *since);
        let since = known.unwrap_or(now);
        if known.is_none() {
            if self.silent.len() >= ADDRESSES_MAX {
                self.silent.remove(0);
            }
            self.silent.push((address, now));
        }
        let head_start = now + QUIC_HEAD_START;
        if self.is_blocked { head_start } else { head_start.max(since + QUIC_SILENCE_MAX + self.crowd_delay) }
    }

    /// Records that the address responded over QUIC, even if with an error.
    pub(crate) fn answered(&mut self, address: SocketAddr) {
        self.silent.retain(|(silent, _)| *silent != address);
        self.is_blocked = false;
    }

    /// Returns whether QUIC is known to be blocked.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Records that a node responds over TCP but not QUIC. If QUIC had recovered only recently, the delay before
    /// retrying it doubles.
    pub(crate) fn blocked(&mut self, now: Instant) {
        self.is_blocked = true;
        let came_and_went = self.returned_at.is_some_and(|at| now.saturating_duration_since(at) < QUIC_AGAIN_MAX);
        self.pause =
            if came_and_went { Backoff::new(QUIC_AGAIN_MIN, QUIC_AGAIN_MAX).after(self.pause) } else { QUIC_AGAIN_MIN };
    }

    /// How long a session uses TCP before QUIC is retried.
    pub(crate) fn pause(&self) -> Duration {
        self.pause
    }

    /// Records that a session has switched back to QUIC.
    pub(crate) fn returned(&mut self, address: SocketAddr, now: Instant) {
        self.answered(address);
        self.returned_at = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(last: u8) -> SocketAddr {
        ([10, 0, 0, last], 8443).into()
    }

    #[tokio::test(start_paused = true)]
    async fn tcp_is_tried_after_quic_silence_summed_over_attempts() {
        let (mut transport_choice, begun) = (TransportChoice::default(), Instant::now());
        let after = |ms: u64| begun + Duration::from_millis(ms);
        assert_eq!(transport_choice.asked(at(1), begun), begun + QUIC_SILENCE_MAX);
        assert_eq!(transport_choice.asked(at(1), after(1_600)), begun + QUIC_SILENCE_MAX);
        assert_eq!(
            transport_choice.asked(at(2), after(1_600)),
            after(1_600) + QUIC_SILENCE_MAX,
            "each address for itself"
        );
        assert_eq!(
            transport_choice.asked(at(1), after(60_000)),
            after(60_000) + QUIC_HEAD_START,
            "QUIC always comes first"
        );
        transport_choice.answered(at(1));
        assert_eq!(transport_choice.asked(at(1), after(60_000)), after(60_000) + QUIC_SILENCE_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn once_quic_is_blocked_tcp_is_tried_early_even_for_a_new_address() {
        let (mut transport_choice, now) = (TransportChoice::default(), Instant::now());
        transport_choice.blocked(now);
        assert_eq!(transport_choice.asked(at(2), now), now + QUIC_HEAD_START);
        transport_choice.answered(at(3));
        assert_eq!(transport_choice.asked(at(4), now), now + QUIC_SILENCE_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn flapping_quic_is_retried_with_backoff() {
        let (mut transport_choice, mut now) = (TransportChoice::default(), Instant::now());
        let mut pauses = Vec::new();
        for _ in 0..10 {
            transport_choice.blocked(now);
            pauses.push(transport_choice.pause());
            now += transport_choice.pause();
            transport_choice.returned(at(1), now);
        }
        assert!(pauses.windows(2).all(|pair| pair[0] <= pair[1]) && pauses[9] == QUIC_AGAIN_MAX, "{pauses:?}");
        transport_choice.blocked(now + QUIC_AGAIN_MAX);
        assert_eq!(transport_choice.pause(), QUIC_AGAIN_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn list_of_silent_addresses_is_bounded() {
        let mut transport_choice = TransportChoice::default();
        for port in 0..10 * ADDRESSES_MAX as u16 {
            transport_choice.asked(([10, 0, 0, 1], port).into(), Instant::now());
        }
        assert_eq!(transport_choice.silent.len(), ADDRESSES_MAX);
    }
}
