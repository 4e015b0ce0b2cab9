//! The congestion window: how many bytes of content may be in flight on a site's uplink. No I/O; time is passed in.
//!
//! The window grows while the pieces' round-trip times stay within [`QUEUE_DELAY_TARGET`] of the idle uplink's
//! round-trip time, and otherwise shrinks. That bounds the queue in the uplink's router, where priorities have no
//! effect, and leaves bandwidth to other traffic. Only one gateway of a site fetches at a time, so that gateway's
//! window limits the whole site.

use std::collections::VecDeque;
use std::time::Duration;

use twin_transports::limits::CONTENT_PIECE_BYTES_MAX;

use crate::limits::{PIECE_BYTES_MIN, PIECES_MAX, PROBE_EVERY, PROBES_KEPT, QUEUE_DELAY_TARGET};

#[derive(Debug)]
pub(crate) struct LineWindow {
    bytes: u64,
    /// The minimum round-trip time of each recent probe interval, newest first.
    minima: VecDeque<Duration>,
    probed_at: Option<Duration>,
    shrunk_at: Duration,
}

/// One request to the node for a byte range of a content.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Piece {
    /// The number of bytes requested. May be lowered before the request is sent.
    pub(crate) bytes: u64,
    sent_at: Duration,
    is_probe: bool,
    /// Whether this piece filled the window. The window grows only when it was fully used.
    fills_window: bool,
}

impl Default for LineWindow {
    fn default() -> Self {
        Self { bytes: PIECE_BYTES_MIN, minima: VecDeque::new(), probed_at: None, shrunk_at: Duration::ZERO }
    }
}

impl LineWindow {
    /// Returns the next piece to request, if the window has room. Always returns a piece when none is in flight.
    pub(crate) fn next_piece(&self, in_flight: &VecDeque<Piece>, now: Duration) -> Option<Piece> {
        if self.probed_at.is_none_or(|probed_at| now.saturating_sub(probed_at) >= PROBE_EVERY) {
            let probe = Piece { bytes: PIECE_BYTES_MIN, sent_at: now, is_probe: true, fills_window: false };
            return in_flight.is_empty().then_some(probe);
        }
        let bytes = (self.bytes / PIECES_MAX).max(PIECE_BYTES_MIN);
        let used: u64 = in_flight.iter().map(|piece| piece.bytes).sum();
        let fits = |more: u64| in_flight.len() as u64 + more <= PIECES_MAX && used + more * bytes <= self.bytes;
        fits(1).then(|| Piece { bytes, sent_at: now, is_probe: false, fills_window: !fits(2) })
    }

    /// Records the arrival of a piece, and adjusts the window by its round-trip time.
    pub(crate) fn received(&mut self, piece: Piece, now: Duration) {
        // Ignore a piece smaller than a probe: it arrives sooner, and would lower the minimum round-trip time.
        if piece.bytes < PIECE_BYTES_MIN {
            return;
        }

        let round_trip = now.saturating_sub(piece.sent_at);
        if piece.is_probe {
            if self.probed_at.is_some_and(|probed_at| now.saturating_sub(probed_at) >= 2 * PROBE_EVERY) {
                // Fetching was paused, and the uplink's capacity may have changed meanwhile, so reset the window.
                self.bytes = PIECE_BYTES_MIN;
            }
            self.probed_at = Some(now);
            self.minima.push_front(round_trip);
            self.minima.truncate(PROBES_KEPT);
        }
        if let Some(latest) = self.minima.front_mut() {
            *latest = round_trip.min(*latest);
        }

        let idle = self.minima.iter().min().copied().unwrap_or(round_trip);
        if round_trip > idle + QUEUE_DELAY_TARGET {
            // Shrink at most once per round trip: pieces sent before the last shrink were delayed by the queue that the
            // previous, larger window caused.
            if piece.sent_at >= self.shrunk_at {
                self.bytes = (self.bytes / 4 * 3).max(PIECE_BYTES_MIN);
                self.shrunk_at = now;
            }
        } else if piece.fills_window {
            let grown = self.bytes + PIECE_BYTES_MIN / 2 * piece.bytes / self.bytes;
            self.bytes = grown.min(PIECES_MAX * u64::from(CONTENT_PIECE_BYTES_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const RUN: Duration = Duration::from_secs(150);

    /// Simulates a fetch over an uplink with one queue. After ten seconds, other traffic adds a queueing delay of
    /// `foreign`. Returns the fraction of the bandwidth that the fetch used, and the 99th percentile of the queueing
    /// delay.
    fn fetch(seed: u64, bytes_per_second: u64, foreign: Duration) -> (f64, Duration) {
        let mut rng = StdRng::seed_from_u64(seed);
        let one_way = Duration::from_millis(rng.random_range(10..=20));
        let (mut window, mut in_flight, mut arrivals) = (LineWindow::default(), VecDeque::new(), VecDeque::new());
        let (mut now, mut free_at, mut fetched, mut delays) = (Duration::ZERO, Duration::ZERO, 0, Vec::new());
        while now < RUN {
            while let Some(piece) = window.next_piece(&in_flight, now) {
                let queued_at = now + one_way + Duration::from_millis(rng.random_range(0..5));
                let others = if now > Duration::from_secs(10) { foreign } else { Duration::ZERO };
                free_at =
                    free_at.max(queued_at + others) + Duration::from_micros(piece.bytes * 1_000_000 / bytes_per_second);
                delays.push(free_at.saturating_sub(queued_at));
                in_flight.push_back(piece);
                arrivals.push_back(free_at + one_way);
            }
            let piece = in_flight.pop_front().unwrap();
            now = arrivals.pop_front().unwrap();
            window.received(piece, now);
            fetched += piece.bytes;
        }
        delays.sort_unstable();
        (fetched as f64 / (bytes_per_second * RUN.as_secs()) as f64, delays[delays.len() * 99 / 100])
    }

    #[test]
    fn content_fills_the_line_and_keeps_its_queue_short() {
        for (seed, rate) in (0..9).zip([375_000, 1_250_000, 3_750_000].into_iter().cycle()) {
            let (share, delay) = fetch(seed, rate, Duration::ZERO);
            assert!(
                share >= 0.85 && delay <= Duration::from_millis(150),
                "seed {seed}: {share} of the line, {delay:?}"
            );
        }
    }

    #[test]
    fn content_yields_to_a_download_that_fills_the_queue() {
        for seed in 0..3 {
            let (share, _) = fetch(seed, 375_000, Duration::from_millis(500));
            assert!(share <= 0.2, "seed {seed}: {share} of the line");
        }
    }
}
