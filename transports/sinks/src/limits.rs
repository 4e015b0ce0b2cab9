//! Every bound of a delivery, with its reason.

use std::time::Duration;

/// Longest time for one batch, including the connection. The lower end of what Standard Webhooks recommends.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Idle time after which a connection is not reused. Below the MQTT keep-alive, so that no ping is needed.
pub const IDLE_MAX: Duration = Duration::from_secs(30);
/// The keep-alive that an MQTT client announces, in seconds.
pub const MQTT_KEEP_ALIVE_S: u16 = 60;
/// Longest URL or token.
pub const URL_BYTES_MAX: usize = 2048;
/// Most bytes of a response that are read, so that its connection can be reused.
pub const RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// Largest file of trusted certificates. Debian's has 220 KiB.
pub const PEM_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Most lines in a request to InfluxDB, which recommends about 5,000.
pub const INFLUX_BATCH: usize = 4096;
/// Most alerts in a request to Alertmanager.
pub const ALERTS_BATCH: usize = 64;
/// Most MQTT messages that wait for their acknowledgements.
pub const MQTT_BATCH: usize = 64;
/// Longest payload or details in a chat line, in characters.
pub const CHAT_DETAILS_CHARS_MAX: usize = 200;
