//! A fixed-size summary of the status of all connected gateways.

use serde::{Deserialize, Serialize};
use twin_transports::frames::health::Health;

/// The status that a gateway reports in its heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayStatus {
    /// Time since the gateway's boot, in milliseconds.
    pub uptime_ms: u64,
    /// Messages in the gateway's outbox.
    pub backlog_messages: u64,
    /// Bytes in the gateway's outbox.
    pub backlog_bytes: u64,
    /// Maximum size of the gateway's outbox, in bytes.
    pub backlog_bytes_max: u64,
    /// Number of dead letters: messages that the node refused permanently.
    pub dead_letters: u64,
    /// Number of attached devices.
    pub devices: u64,
    /// Health of the gateway's box and link.
    pub health: Health,
}

/// The upper bounds of the histogram buckets for gateways' signal strength.
pub const RSSI_STEPS_DBM: [i16; 5] = [-60, -70, -80, -90, -100];

/// A summary of the connected gateways, from their last heartbeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct GatewaysSummary {
    /// The number of connected gateways.
    pub connected: u64,
    /// Connected gateways that authenticated with a certificate.
    pub by_certificate: u64,
    /// Messages in the outboxes of connected gateways.
    pub backlog_messages: u64,
    /// Bytes in the outboxes of connected gateways.
    pub backlog_bytes: u64,
    /// Age of the oldest message in any outbox, in milliseconds.
    pub oldest_message_ms: u64,
    /// Number of gateways that run on battery.
    pub on_battery: u64,
    /// Lowest charge of any battery.
    pub battery_percent_min: Option<u8>,
    /// For each threshold in [`RSSI_STEPS_DBM`], the number of gateways whose uplink signal strength is at or below it.
    pub rssi_at_most: [u64; RSSI_STEPS_DBM.len()],
    /// The longest round-trip time of any gateway, in microseconds.
    pub round_trip_us_max: u64,
    /// The highest one-minute load average of any gateway, as a percentage of its CPUs.
    pub load_percent_max: u64,
}

impl GatewaysSummary {
    /// Returns this summary combined with another cell's summary.
    pub(crate) fn and(self, other: Self) -> Self {
        let lowest = self.battery_percent_min.into_iter().chain(other.battery_percent_min).min();
        Self {
            connected: self.connected + other.connected,
            by_certificate: self.by_certificate + other.by_certificate,
            backlog_messages: self.backlog_messages.saturating_add(other.backlog_messages),
            backlog_bytes: self.backlog_bytes.saturating_add(other.backlog_bytes),
            oldest_message_ms: self.oldest_message_ms.max(other.oldest_message_ms),
            on_battery: self.on_battery + other.on_battery,
            battery_percent_min: lowest,
            rssi_at_most: std::array::from_fn(|step| self.rssi_at_most[step] + other.rssi_at_most[step]),
            round_trip_us_max: self.round_trip_us_max.max(other.round_trip_us_max),
            load_percent_max: self.load_percent_max.max(other.load_percent_max),
        }
    }

    /// Adds a gateway to the summary.
    pub(crate) fn add(&mut self, by_certificate: bool, status: Option<GatewayStatus>) {
        self.connected += 1;
        self.by_certificate += u64::from(by_certificate);
        let Some(status) = status else { return };
        let health = status.health;
        // Gateways can report any number, so the sums saturate.
        self.backlog_messages = self.backlog_messages.saturating_add(status.backlog_messages);
        self.backlog_bytes = self.backlog_bytes.saturating_add(status.backlog_bytes);
        self.oldest_message_ms = self.oldest_message_ms.max(health.oldest_message_ms.unwrap_or(0));
        self.on_battery += u64::from(health.on_battery == Some(true));
        self.battery_percent_min = self.battery_percent_min.into_iter().chain(health.battery_percent).min();
        for (count, step) in self.rssi_at_most.iter_mut().zip(RSSI_STEPS_DBM) {
            *count += u64::from(health.rssi_dbm.is_some_and(|rssi| rssi <= step));
        }
        self.round_trip_us_max = self.round_trip_us_max.max(health.round_trip_us.unwrap_or(0).into());
        let load = u64::from(health.load_hundredths.unwrap_or(0)) / u64::from(health.cpus.unwrap_or(1).max(1));
        self.load_percent_max = self.load_percent_max.max(load);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(health: Health) -> GatewayStatus {
        GatewayStatus {
            uptime_ms: 1,
            backlog_messages: u64::MAX,
            backlog_bytes: 10,
            backlog_bytes_max: 100,
            dead_letters: 0,
            devices: 0,
            health,
        }
    }

    #[test]
    fn summary_has_totals_and_worst_values_and_counts_gateways_without_status() {
        let mut summary = GatewaysSummary::default();
        summary.add(true, None);
        summary.add(false, Some(status(Health::default())));
        let bad = Health {
            oldest_message_ms: Some(5000),
            load_hundredths: Some(800),
            cpus: Some(4),
            rssi_dbm: Some(-85),
            battery_percent: Some(12),
            on_battery: Some(true),
            ..Health::default()
        };
        summary.add(false, Some(status(bad)));
        summary.add(false, Some(status(Health { battery_percent: Some(90), on_battery: Some(false), ..bad })));
        assert_eq!((summary.connected, summary.by_certificate, summary.on_battery), (4, 1, 1));
        assert_eq!((summary.backlog_messages, summary.backlog_bytes), (u64::MAX, 30), "never past the end");
        assert_eq!((summary.oldest_message_ms, summary.battery_percent_min), (5000, Some(12)));
        assert_eq!((summary.rssi_at_most, summary.load_percent_max), ([2, 2, 2, 0, 0], 200));
    }
}
