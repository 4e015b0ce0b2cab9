//! Health data about the gateway's machine, from the application and from the operating system.

use std::sync::OnceLock;

use twin_transports::frames::health::Health;

/// Health data about the gateway's machine that the SDK cannot measure itself; see [`crate::Gateway::set_health`].
/// `None` means unknown or not applicable. A *device's* battery and signal belong in its reported state instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GatewayHealth {
    /// Signal strength of the gateway's own uplink radio in dBm, from -200 to 50.
    pub rssi_dbm: Option<i16>,
    /// Charge of the gateway's battery or UPS in percent, from 0 to 100.
    pub battery_percent: Option<u8>,
    /// Whether the gateway is currently running on battery.
    pub on_battery: Option<bool>,
}

impl GatewayHealth {
    pub(crate) fn put_into(self, health: &mut Health) {
        health.rssi_dbm = self.rssi_dbm;
        health.battery_percent = self.battery_percent;
        health.on_battery = self.on_battery;
    }
}

/// Returns the one-minute load average in hundredths, or `None` if the system does not provide it.
pub(crate) fn load_hundredths() -> Option<u32> {
    parsed(&std::fs::read_to_string("/proc/loadavg").ok()?)
}

fn parsed(text: &str) -> Option<u32> {
    let load: f64 = text.split(' ').next()?.parse().ok()?;
    (load.is_finite() && load >= 0.0).then(|| (load * 100.0).round() as u32)
}

/// Returns the number of CPUs that this process may use.
pub(crate) fn cpus() -> Option<u16> {
    static CPUS: OnceLock<Option<u16>> = OnceLock::new();
    *CPUS.get_or_init(|| std::thread::available_parallelism().ok().and_then(|cpus| u16::try_from(cpus.get()).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_average_is_parsed_and_invalid_text_is_rejected() {
        assert_eq!(parsed("1.57 0.98 0.50 2/1234 5678\n"), Some(157));
        assert_eq!((parsed(""), parsed("x"), parsed("-1 0 0"), parsed("inf 0 0")), (None, None, None, None));
    }
}
