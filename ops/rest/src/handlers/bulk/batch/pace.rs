//! Limits the total number of batch items in flight in the cell, so that batches do not raise the latency of other
//! traffic.
//!
//! All batches share one window and take turns, so ten batches put no more load on the node than one. The window adapts
//! to the latency of other traffic: while a batch is open, a probe repeatedly measures how long it takes until all
//! changes submitted so far are committed. A fast probe grows the window by a fixed step, and a slow probe shrinks it
//! by a quarter. (A chunk's own latency would be the wrong signal, because it includes cold reads, which delay no other
//! request.) On a node that is slow for other reasons, the window stays at its minimum, so batches add little load but
//! still make progress.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};
use twin_cluster::CellHandle;

use crate::limits::{
    BATCH_CHUNK_ITEMS_MAX, BATCH_LATENCY_TARGET, BATCH_PROBE_INTERVAL, BATCH_SHARE_ITEMS_MAX, BATCH_SHARE_ITEMS_MIN,
    BATCH_SHARE_STEP,
};

const _: () = assert!(BATCH_CHUNK_ITEMS_MAX <= BATCH_SHARE_ITEMS_MIN, "a chunk must fit the smallest window");

/// The adaptive window that all batches of a node share.
#[derive(Debug)]
pub(crate) struct BatchPacer {
    /// One permit for each item that may be in flight.
    room: Arc<Semaphore>,
    share: Mutex<PacerWindow>,
    /// The metric that reports the window's size.
    window: Gauge,
}

/// The window's size, and the state of the probe.
#[derive(Debug)]
struct PacerWindow {
    items: usize,
    /// The number of permits to discard as they are returned, because the window has shrunk.
    surplus: usize,
    /// The number of open batches. The probe task runs while there are any.
    open: usize,
    is_probing: bool,
}

impl BatchPacer {
    pub(crate) fn new(window: Gauge) -> Arc<Self> {
        window.set(BATCH_SHARE_ITEMS_MIN.cast_signed() as i64);
        let share = PacerWindow { items: BATCH_SHARE_ITEMS_MIN, surplus: 0, open: 0, is_probing: false };
        Arc::new(Self { room: Arc::new(Semaphore::new(BATCH_SHARE_ITEMS_MIN)), share: Mutex::new(share), window })
    }

    /// Registers an open batch until the guard is dropped, and starts the probe task if needed. Must be called on the
    /// node's runtime.
    pub(super) fn enter(self: &Arc<Self>, cluster: &CellHandle) -> OpenBatchGuard {
        let mut share = self.share.lock();
        share.open += 1;
        if !std::mem::replace(&mut share.is_probing, true) {
            tokio::spawn(Arc::clone(self).probe(cluster.clone()));
        }
        OpenBatchGuard(Arc::clone(self))
    }

    /// Measures the commit latency that other requests see, for as long as any batch is open.
    async fn probe(self: Arc<Self>, cluster: CellHandle) {
        loop {
            let asked = Instant::now();
            let is_quick = cluster.committed().await.is_ok() && asked.elapsed() <= BATCH_LATENCY_TARGET;
            if !self.record_probe(is_quick) {
                return;
            }
            sleep_until(asked + BATCH_PROBE_INTERVAL).await;
        }
    }

    /// Adjusts the window and the semaphore to a probe's result. Returns `false` if no batch is open any more, which
    /// ends the probing.
    fn record_probe(&self, is_quick: bool) -> bool {
        let mut share = self.share.lock();
        let grown = share.record_probe(is_quick);
        self.window.set(share.items.cast_signed() as i64);
        if grown > 0 {
            self.room.add_permits(grown);
        }
        // Discard the surplus permits that are currently free. Permits in use are discarded when they are returned.
        share.surplus -= self.room.forget_permits(share.surplus);
        share.is_probing = share.open > 0;
        share.is_probing
    }

    /// The fair semaphore from which a batch acquires one permit for each item of a chunk.
    pub(super) fn room(&self) -> Arc<Semaphore> {
        Arc::clone(&self.room)
    }

    /// Wraps a chunk's permits in a guard that returns them to the pacer.
    pub(super) fn begin(self: &Arc<Self>, items: OwnedSemaphorePermit) -> ChunkPermit {
        ChunkPermit { pace: Arc::clone(self), items: Some(items) }
    }

    fn end(&self, mut items: OwnedSemaphorePermit) {
        let mut share = self.share.lock();
        let vanish = share.surplus.min(items.num_permits());
        if let Some(surplus) = items.split(vanish) {
            surplus.forget();
            share.surplus -= vanish;
        }
        drop(share);
        drop(items);
    }
}

impl PacerWindow {
    /// Adjusts the window after a probe, and returns the number of permits to add to the semaphore.
    fn record_probe(&mut self, is_quick: bool) -> usize {
        if is_quick {
            let grown = BATCH_SHARE_STEP.min(BATCH_SHARE_ITEMS_MAX - self.items);
            self.items += grown;
            let kept = grown.min(self.surplus);
            self.surplus -= kept;
            return grown - kept;
        }
        let less = (self.items / 4).min(self.items - BATCH_SHARE_ITEMS_MIN);
        self.items -= less;
        self.surplus += less;
        0
    }
}

/// Counts a batch as open until it is dropped.
#[derive(Debug)]
pub(super) struct OpenBatchGuard(Arc<BatchPacer>);

impl Drop for OpenBatchGuard {
    fn drop(&mut self) {
        self.0.share.lock().open -= 1;
    }
}

/// The permits of a chunk in flight, which return to the pacer when this guard is dropped.
#[derive(Debug)]
pub(super) struct ChunkPermit {
    pace: Arc<BatchPacer>,
    items: Option<OwnedSemaphorePermit>,
}

impl Drop for ChunkPermit {
    fn drop(&mut self) {
        if let Some(items) = self.items.take() {
            self.pace.end(items);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(pace: &Arc<BatchPacer>) -> Option<ChunkPermit> {
        let items = pace.room().try_acquire_many_owned(BATCH_CHUNK_ITEMS_MAX as u32).ok()?;
        Some(pace.begin(items))
    }

    #[test]
    fn fast_probes_grow_the_window_and_slow_probes_shrink_it_to_the_minimum() {
        let pace = BatchPacer::new(Gauge::default());
        for _ in 0..1_000 {
            assert!(!pace.record_probe(true), "no batch is open");
        }
        assert_eq!(pace.share.lock().items, BATCH_SHARE_ITEMS_MAX);
        assert_eq!(pace.room.available_permits(), BATCH_SHARE_ITEMS_MAX);
        let turns: Vec<ChunkPermit> = std::iter::from_fn(|| chunk(&pace)).collect();
        assert!(!pace.record_probe(false));
        assert_eq!(pace.share.lock().items, BATCH_SHARE_ITEMS_MAX - BATCH_SHARE_ITEMS_MAX / 4);
        for _ in 0..50 {
            assert!(!pace.record_probe(false));
        }
        assert_eq!(pace.share.lock().items, BATCH_SHARE_ITEMS_MIN);
        drop(turns);
        assert_eq!(pace.room.available_permits(), BATCH_SHARE_ITEMS_MIN, "every permit came back, or vanished");
        assert_eq!(pace.share.lock().surplus, 0);
    }

    #[test]
    fn permit_count_matches_the_window_under_random_operations() {
        let pace = BatchPacer::new(Gauge::default());
        let mut under_way = Vec::new();
        let mut seed = 7_u64;
        for _ in 0..20_000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            match seed >> 61 {
                0..3 => under_way.extend(chunk(&pace)),
                3..6 if !under_way.is_empty() => drop(under_way.swap_remove((seed >> 32) as usize % under_way.len())),
                6 => assert!(!pace.record_probe(false)),
                _ => assert!(!pace.record_probe(true)),
            }
            let held = under_way.len() * BATCH_CHUNK_ITEMS_MAX;
            let share = pace.share.lock();
            assert_eq!(held + pace.room.available_permits(), share.items + share.surplus);
        }
    }
}
