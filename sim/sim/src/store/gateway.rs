//! A simulated gateway of the store, and the devices behind it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Semaphore;
use twin_core::clock::Clock;
use twin_core::ids::TwinId;
use twin_core::value::Value;
use twin_gateway::{DesiredChange, Gateway, MethodAnswer, MethodCall, Receipts, Report, ReportError, TwinLink};
use twin_gateway_content::ContentCache;

use super::device::{DesiredChangeResponse, Kind, SimulatedDevice};
use super::layout::Placed;
use super::stats::StoreCounters;
use crate::limits::{DEVICE_EVENTS_PER_S, MEASURE_EVERY, MEASURED_BATCHES_MAX, REPORTS_AT_ONCE_MAX, STORE_TICK};

/// The devices behind a gateway, and their random number generator.
struct GatewayDevices {
    devices: Vec<SimulatedDevice>,
    by_id: HashMap<TwinId, usize>,
    next: usize,
    /// The number of measurements that are due, including any fraction.
    due: f64,
    /// The fraction of due measurements that are reported, from 0 to 1. Fridges always report.
    report_share: f64,
    rng: SmallRng,
}

/// A gateway with devices.
pub(crate) struct SimulatedGateway {
    gateway: Gateway,
    cache: ContentCache,
    floor: Arc<Mutex<GatewayDevices>>,
    counts: Arc<StoreCounters>,
    clock: Arc<dyn Clock>,
    reports_per_s: f64,
    phase: Duration,
    measured: Arc<Semaphore>,
}

impl SimulatedGateway {
    /// Attaches the devices and registers the method handlers.
    pub(crate) fn new(
        gateway: Gateway,
        cache: ContentCache,
        placed: impl Iterator<Item = Placed>,
        reports_per_s: f64,
        seed: u64,
        counts: Arc<StoreCounters>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, ReportError> {
        let mut rng = SmallRng::seed_from_u64(seed);
        let phase = MEASURE_EVERY.mul_f64(rng.random_range(0.0..1.0));
        let devices: Vec<SimulatedDevice> = placed.map(|p| SimulatedDevice::new(p.id, p.kind, &mut rng)).collect();
        for device in &devices {
            gateway.attach(device.id())?;
        }
        let by_id = devices.iter().enumerate().map(|(index, device)| (device.id().clone(), index)).collect();
        let floor = Arc::new(Mutex::new(GatewayDevices { devices, by_id, next: 0, due: 0.0, report_share: 1.0, rng }));
        let measured = Arc::new(Semaphore::new(MEASURED_BATCHES_MAX));
        let this = Self { gateway, cache, floor, counts, clock, reports_per_s, phase, measured };
        this.answer("blink", SimulatedDevice::blink);
        this.answer("identify", SimulatedDevice::identify);
        Ok(this)
    }

    pub(crate) fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    pub(crate) fn set_report_share(&self, share: f64) {
        self.floor.lock().report_share = share.max(0.0);
    }

    /// Holds a fridge at the given temperature. Does nothing if the fridge belongs to another gateway.
    pub(crate) fn hold_fridge_at(&self, fridge: &TwinId, celsius: f64) {
        let GatewayDevices { devices, by_id, .. } = &mut *self.floor.lock();
        if let Some(index) = by_id.get(fridge) {
            devices[*index].hold_at(celsius);
        }
    }

    fn answer(&self, method: &str, device_answers: fn(&SimulatedDevice) -> (u16, Value)) {
        let floor = Arc::clone(&self.floor);
        let counts = Arc::clone(&self.counts);
        self.gateway.on_method(method, move |call: MethodCall| {
            let floor = floor.lock();
            let answer = floor.by_id.get(&call.twin).map(|index| device_answers(&floor.devices[*index]));
            StoreCounters::add(&counts.calls, 1);
            std::future::ready(MethodAnswer::from(answer.unwrap_or((404, Value::Null))))
        });
    }

    /// Simulates the devices until the gateway is shut down.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::select! {
            () = self.take_desired() => {}
            () = self.live() => {}
        }
    }

    async fn take_desired(&self) {
        let changes = self.gateway.desired();
        while let Some(change) = changes.recv().await {
            self.desired(&change);
        }
    }

    fn desired(&self, change: &DesiredChange) {
        self.cache.follow(&change.twin, &change.desired);
        if change.ops.is_empty() {
            // This is the initial desired state after an attach, not a change.
            return;
        }
        StoreCounters::add(&self.counts.desired_received, 1);
        let now = self.clock.monotonic();
        let GatewayDevices { devices, by_id, rng, .. } = &mut *self.floor.lock();
        if let Some(index) = by_id.get(&change.twin) {
            devices[*index].desired(&change.desired, change.version, now, rng);
        }
    }

    async fn live(&self) {
        // Stagger the gateways, so that they do not all commit at once.
        let first = tokio::time::Instant::now() + self.phase;
        let mut tick = tokio::time::interval_at(first, STORE_TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut at = self.clock.monotonic();
        let mut measured_at = at;

        loop {
            tick.tick().await;
            let now = self.clock.monotonic();
            let passed = now.saturating_sub(at);
            at = now;
            let gathered = now.saturating_sub(measured_at);

            let told = async {
                if gathered >= MEASURE_EVERY {
                    measured_at = now;
                    self.measure(gathered).await?;
                }
                self.speak(now).await?;
                self.happen(passed).await
            };
            match told.await {
                Ok(()) => self.hear_again(),
                Err(error) => {
                    tracing::warn!(%error, "stopping the simulated gateway");
                    return;
                }
            }
        }
    }

    /// Reports the measurements that are due, in one outbox commit. Devices are chosen round-robin.
    async fn measure(&self, gathered: Duration) -> Result<(), ReportError> {
        let reports = {
            let GatewayDevices { devices, next, due, report_share, rng, .. } = &mut *self.floor.lock();
            *due += self.reports_per_s * gathered.as_secs_f64();
            let count = if devices.is_empty() { 0 } else { (*due as usize).min(REPORTS_AT_ONCE_MAX) };
            // Measurements beyond the batch limit are skipped, not deferred.
            *due = due.fract();
            let mut reports = Vec::with_capacity(count);
            for _ in 0..count {
                *next = (*next + 1) % devices.len();
                let device = &mut devices[*next];
                if *report_share >= 1.0 || device.kind() == Kind::Fridge || rng.random_bool(*report_share) {
                    reports.push(Report::new(device.id().clone(), device.measure(rng)));
                }
            }
            reports
        };

        if reports.is_empty() {
            return Ok(());
        }

        let begun = self.clock.monotonic();
        let count = reports.len() as u64;
        match self.gateway.report_all(reports).await {
            Ok(receipts) => self.time(begun, receipts),
            // Drop the batch, as a real gateway with a full outbox would. The devices measure again soon.
            Err(error) if error.is_full() => StoreCounters::add(&self.counts.refused_at_cap, count),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Measures the latency of the acks in a background task. Skips the batch if `MEASURED_BATCHES_MAX` batches are
    /// already being measured.
    fn time(&self, begun: Duration, receipts: Receipts) {
        let Ok(permit) = Arc::clone(&self.measured).try_acquire_owned() else { return };
        let counts = Arc::clone(&self.counts);
        let clock = Arc::clone(&self.clock);
        tokio::spawn(async move {
            for receipt in receipts {
                if receipt.acked().await.is_ok() {
                    counts.acked_after(clock.monotonic().saturating_sub(begun));
                }
            }
            drop(permit);
        });
    }

    /// Sends each device's response to a desired change, if the response is due.
    async fn speak(&self, now: Duration) -> Result<(), ReportError> {
        let spoken: Vec<(TwinId, DesiredChangeResponse)> = {
            let mut floor = self.floor.lock();
            floor.devices.iter_mut().filter_map(|device| Some((device.id().clone(), device.speak(now)?))).collect()
        };

        for (twin, verdict) in spoken {
            let (said, counter) = match verdict {
                DesiredChangeResponse::Shows(patch) => {
                    (self.gateway.report_all(vec![Report::new(twin, patch)]).await.map(drop), &self.counts.applied)
                }
                DesiredChangeResponse::Acks(version) => {
                    (self.gateway.ack_desired(&twin, version).await.map(drop), &self.counts.applied)
                }
                DesiredChangeResponse::Rejects { path, version, reason } => {
                    (self.gateway.reject_desired(&twin, &path, version, reason).await.map(drop), &self.counts.rejected)
                }
            };
            match said {
                Ok(()) => StoreCounters::add(counter, 1),
                Err(error) if error.is_full() => StoreCounters::add(&self.counts.refused_at_cap, 1),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn happen(&self, passed: Duration) -> Result<(), ReportError> {
        let happened = {
            let GatewayDevices { devices, rng, .. } = &mut *self.floor.lock();
            let chance = (DEVICE_EVENTS_PER_S * devices.len() as f64 * passed.as_secs_f64()).min(1.0);
            if devices.is_empty() || !rng.random_bool(chance) {
                return Ok(());
            }
            let index = rng.random_range(0..devices.len());
            let (name, payload) = devices[index].happens(rng);
            (devices[index].id().clone(), name, payload)
        };
        let (twin, name, payload) = happened;
        let payload = serde_json::to_value(&payload).unwrap_or_default();
        match self.gateway.event(&twin, name, &payload).await {
            Ok(_) => StoreCounters::add(&self.counts.events, 1),
            Err(error) if error.is_full() => StoreCounters::add(&self.counts.refused_at_cap, 1),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The first device that is not attached.
    pub(crate) fn first_unattached(&self) -> Option<TwinId> {
        let ids: Vec<TwinId> = self.floor.lock().devices.iter().map(|device| device.id().clone()).collect();
        ids.into_iter().find(|id| !matches!(self.gateway.link(id), TwinLink::Attached(_)))
    }

    /// Reattaches the devices that another gateway has taken over. A simulated device is always in range of its
    /// gateway.
    fn hear_again(&self) {
        if self.gateway.status().conflicts == 0 {
            return;
        }
        let ids: Vec<TwinId> = self.floor.lock().devices.iter().map(|device| device.id().clone()).collect();
        for id in ids {
            if matches!(self.gateway.link(&id), TwinLink::Conflict { .. }) {
                // Attaching fails only while the gateway is stopping.
                drop(self.gateway.attach(&id));
            }
        }
    }
}
