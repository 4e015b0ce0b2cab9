//! A small store of the demo's chain: one gateway, whose labels apply their prices and whose fridges report a
//! temperature.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio_util::sync::CancellationToken;
use twin_core::ids::TwinId;
use twin_core::path::Path;
use twin_core::value::{Number, Value};
use twin_gateway::{Availability, Gateway, Report, ReportError, Severity, UnknownValue};

use super::history::FridgeHistory;

/// Interval between a branch's temperature reports. All branches together send about ten reports a second.
const MEASURE_EVERY: Duration = Duration::from_secs(10);
/// The lease on a fridge's polled readings. Long enough to outlast a pause of the demo's machine.
const POLL_LEASE: Duration = Duration::from_secs(300);
/// How long the offline store stays connected before it goes offline, so that its labels receive their prices.
const ONLINE_FOR: Duration = Duration::from_secs(2);

/// The scenario that a branch plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scene {
    Healthy,
    /// The gateway stops soon after its start.
    Offline,
    /// The first fridge has been warm for an hour.
    DoorOpen,
    /// The first fridge's controller answers no poll after the first.
    DeadController,
    /// The first fridge's probe breaks after its first reading.
    BrokenProbe,
    /// The gateway stops serving the first fridge, as after a mistake in its maps. Only the coverage audit detects this
    /// fault.
    Unserved,
}

/// A branch whose gateway has its devices attached.
pub(crate) struct Branch {
    pub(crate) gateway: Gateway,
    pub(crate) fridges: Vec<TwinId>,
    pub(crate) scene: Scene,
    /// The store was created in this run, so its fridges lack a history.
    pub(crate) is_new: bool,
    pub(crate) seed: u64,
}

impl Branch {
    /// Runs until `stop`, or until the store goes offline.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let offline = tokio::time::sleep_until(tokio::time::Instant::now() + ONLINE_FOR);
        let outcome = tokio::select! {
            outcome = self.apply_prices() => outcome,
            outcome = self.measure() => outcome,
            () = offline, if self.scene == Scene::Offline => Ok(()),
            () = stop.cancelled() => Ok(()),
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, "a simulated store stopped unexpectedly");
        }
        self.gateway.shutdown().await;
    }

    async fn apply_prices(&self) -> Result<(), ReportError> {
        let changes = self.gateway.desired();
        while let Some(change) = changes.recv().await {
            let is_valid = match change.desired.as_object().and_then(|members| members.get("price")) {
                Some(Value::Number(Number::Integer(price))) => *price >= 0,
                Some(Value::Number(Number::Float(price))) => *price >= 0.0,
                other => other.is_none(),
            };
            if !is_valid {
                let path = Path::from_keys(["price"]);
                let reason = "the price is negative or not a number";
                self.gateway.reject_desired(&change.twin, &path, change.version, reason).await?;
            } else if !change.ops.is_empty() && change.desired != Value::empty_object() {
                self.gateway.report_all(vec![Report::new(change.twin, change.desired)]).await?;
            }
        }
        Ok(())
    }

    async fn measure(&self) -> Result<(), ReportError> {
        let warm = self.fridges.first().filter(|_| self.scene == Scene::DoorOpen);
        let mut rng = SmallRng::seed_from_u64(self.seed);
        let mut every = tokio::time::interval(MEASURE_EVERY);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        for fridge in self.fridges.iter().filter(|_| self.is_new) {
            let history = FridgeHistory { days: 1, celsius: 3.8, risen_to: (warm == Some(fridge)).then_some(10.7) };
            self.gateway.report_observations(history.readings(fridge, rng.random()).collect()).await?;
        }

        let mut broken = None;
        loop {
            every.tick().await;
            for fridge in &self.fridges {
                if broken == Some(fridge) {
                    continue;
                }
                let tenths: i32 = rng.random_range(if warm == Some(fridge) { 110..120 } else { 35..45 });
                self.gateway.report(fridge, &json!({"temperature": f64::from(tenths) / 10.0})).await?;
                self.gateway.declare(fridge, Availability::polled(POLL_LEASE))?;
            }
            if broken.is_none() {
                broken = self.break_fridge().await?;
            }
        }
    }

    /// Simulates the first fridge's fault, if the scene has one, and returns that fridge.
    async fn break_fridge(&self) -> Result<Option<&TwinId>, ReportError> {
        let Some(fridge) = self.fridges.first() else { return Ok(None) };
        match self.scene {
            Scene::DeadController => {
                self.gateway.declare(fridge, Availability::offline("no response to three polls"))?;
            }
            Scene::BrokenProbe => {
                let reason = "the probe reads -3276.8";
                self.gateway.report(fridge, &json!({"temperature": null})).await?;
                self.gateway.declare(fridge, Availability::online())?;
                self.gateway
                    .declare_unknown(fridge, vec![UnknownValue::new(Path::from_keys(["temperature"]), reason, true)])?;
                let payload = json!({"property": "temperature", "reason": reason});
                self.gateway.alarm(fridge, "sensor-fault", Severity::Major, &payload).await?;
            }
            Scene::Unserved => self.gateway.detach(fridge),
            Scene::Healthy | Scene::Offline | Scene::DoorOpen => return Ok(None),
        }
        Ok(Some(fridge))
    }
}
