//! Measures the main store's rate and latency, and adjusts its load to them.

use std::collections::VecDeque;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use twin_sim::store::{Latencies, Store};

use super::convergence::PriceTally;
use super::ramp::LoadRamp;
use super::snapshot::StoreSnapshot;
use super::status::StatusFigures;

/// Maximum wait for the main store's devices to attach before the load begins. Some may never attach, since a gateway
/// may have more devices than its session accepts.
const ATTACH_WAIT: Duration = Duration::from_secs(10);
/// Rates and latencies are averaged over this many frames, because acks come in bursts.
const SMOOTH_FRAMES: usize = 4;

/// Computes the figures for each status update ("frame").
#[derive(Default)]
pub(crate) struct StoreMeter {
    /// The uptime and the total number of acked reports at each recent frame, oldest first.
    before: VecDeque<(Duration, u64)>,
    latencies: Latencies,
    frames: usize,
    /// Adjusts the load. `None` if the user specified a fixed rate.
    ramp: Option<LoadRamp>,
    /// Cancelled once the devices are attached, or [`ATTACH_WAIT`] has passed.
    pub(crate) attached: CancellationToken,
}

impl StoreMeter {
    /// Creates the meter. With a `ramp`, the store's reports begin only once its devices are attached, since earlier
    /// reports would just queue.
    pub(crate) fn new(store: &Store, ramp: Option<LoadRamp>) -> Self {
        if ramp.is_some() {
            store.set_report_share(0.0);
        }
        Self { ramp, ..Self::default() }
    }

    /// Computes the figures for the frame at uptime `up`.
    pub(crate) fn frame(
        &mut self,
        store: &Store,
        up: Duration,
        seen: StoreSnapshot,
        tally: PriceTally,
    ) -> StatusFigures {
        let view = store.view();
        if view.attached == view.devices || up > ATTACH_WAIT {
            self.attached.cancel();
        }

        let (at, acked) = self.before.front().copied().unwrap_or_default();
        let rate = view.acked.saturating_sub(acked) as f64 / up.saturating_sub(at).as_secs_f64().max(0.001);
        self.before.push_back((up, view.acked));
        if self.before.len() > SMOOTH_FRAMES {
            self.before.pop_front();
        }

        if self.frames.is_multiple_of(SMOOTH_FRAMES) || self.latencies.count == 0 {
            self.latencies = store.latencies_lately();
            if let Some(ramp) = &mut self.ramp
                && self.attached.is_cancelled()
            {
                store.set_report_share(ramp.adjust(self.latencies));
            }
        }
        self.frames += 1;

        StatusFigures { up, store: view, seen, rate, latencies: self.latencies, tally }
    }
}
