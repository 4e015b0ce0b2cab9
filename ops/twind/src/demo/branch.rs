//! A small store of the demo's chain: one gateway, whose labels apply their prices and whose fridges report a temperature.

use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tokio_util::sync::CancellationToken;
use twin_core::ids::TwinId;
use twin_core::path::Path;
use twin_core::value::{Number, Value};
use twin_gateway::{Gateway, ReportError, Severity};

/// The step of the series `temperature`. All branches together send about ten reports a second.
const MEASURE_EVERY: Duration = Duration::from_secs(10);
/// How long the offline store is connected first, so that its labels have prices.
const ONLINE_FOR: Duration = Duration::from_secs(2);

/// The scenario that a branch plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scene {
    Healthy,
    /// The gateway stops soon after its start.
    Offline,
    /// The first fridge is warm, and raises a critical alarm.
    DoorOpen,
}

/// A branch whose gateway has its devices attached.
pub(crate) struct Branch {
    pub(crate) gateway: Gateway,
    pub(crate) fridges: Vec<TwinId>,
    pub(crate) scene: Scene,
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
                let (path, reason) = (Path::from_keys(["price"]), "the price is negative or not a number");
                self.gateway.reject_desired(&change.twin, &path, change.version, reason).await?;
            } else if !change.ops.is_empty() {
                self.gateway.report_value(&change.twin, change.desired).await?;
            }
        }
        Ok(())
    }

    async fn measure(&self) -> Result<(), ReportError> {
        let warm = self.fridges.first().filter(|_| self.scene == Scene::DoorOpen);
        if let Some(fridge) = warm {
            self.gateway.alarm(fridge, "door-open", Severity::Critical, &json!({"minutes": 25})).await?;
        }
        let (mut rng, mut every) = (SmallRng::seed_from_u64(self.seed), tokio::time::interval(MEASURE_EVERY));
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            for fridge in &self.fridges {
                let tenths: i32 = rng.random_range(if warm == Some(fridge) { 110..120 } else { 35..45 });
                self.gateway.report(fridge, &json!({"temperature": f64::from(tenths) / 10.0})).await?;
            }
        }
    }
}
