//! An approximate count of a cell's gateways, used to size each session's flow-control credit and to spread reconnects
//! over time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use twin_core::refusal::Refusal;
use twin_storage::GroupReader;
use twin_storage::families::{Family, gateway as gateway_family};

use super::rows::GatewayRow;
use crate::limits::{GATEWAY_COUNT_AGE_MAX, GATEWAY_COUNT_MAX};
use crate::registry::directory::{MQTT_GATEWAY, unreadable};
use crate::rows::decode;
use crate::run_blocking;

/// A cached count of a cell's gateways, excluding removed gateways and the built-in MQTT gateways.
#[derive(Default)]
pub(crate) struct GatewayCount {
    count: AtomicU64,
    /// The time of the last count, by the node's monotonic clock. Locked while counting, so that a new leader's first
    /// sessions wait for the result.
    counted_at: tokio::sync::Mutex<Option<Duration>>,
}

impl GatewayCount {
    /// The latest count.
    pub(crate) fn get(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Recounts the gateways, unless the cached count is recent. On failure, keeps the old count, since the count is
    /// only a hint.
    pub(crate) async fn refresh(&self, reader: &GroupReader, now: Duration) {
        let mut counted_at = self.counted_at.lock().await;
        if counted_at.is_some_and(|at| now < at + GATEWAY_COUNT_AGE_MAX) {
            return;
        }

        let reader = reader.clone();
        match run_blocking(move || count(&reader)).await {
            Ok(count) => self.count.store(count, Ordering::Relaxed),
            Err(refusal) => tracing::warn!(%refusal, "failed to count the cell's gateways"),
        }
        *counted_at = Some(now);
    }
}

fn count(reader: &GroupReader) -> Result<u64, Refusal> {
    let mut count = 0;
    for row in reader.rows(Family::Gateway, &[]) {
        let (key, value) = row.map_err(unreadable)?;
        let gateway = gateway_family::decode(&key).map_err(unreadable)?;
        let row: GatewayRow = decode("gateway", &value).map_err(unreadable)?;
        count += u64::from(!row.removed && gateway.name.as_str() != MQTT_GATEWAY);
        if count >= GATEWAY_COUNT_MAX {
            break;
        }
    }
    Ok(count)
}
