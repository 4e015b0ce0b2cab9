//! Every bound and interval of the health feature, with its reason.

use std::time::Duration;

/// Interval at which gateways and boxes are checked for alarms. A pass reads a few rows for each gateway.
pub(crate) const WATCH_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a check of gateways and boxes, as a multiple of the check's duration. Bounds the CPU share in a
/// large cell. The pause is clamped to between one and six times `WATCH_INTERVAL`.
pub(crate) const WATCH_PAUSE_TIMES: u32 = 50;
/// Number of sites read per page.
pub(crate) const SITES_PAGE: usize = 100;
/// Longest wait for automation to activate before declarations are applied without their alarms. Gateways have a longer
/// response timeout.
pub(crate) const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(3);
/// A site counts as having a backlog once a gateway's oldest queued message is older than this, in milliseconds.
pub(crate) const BACKLOG_AGE_MS: u64 = 60_000;
/// Pause between two counts of a cell's twins while clients are requesting the counts.
pub(crate) const COUNT_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum pause between counts that are triggered only by metrics scrapes, as a multiple of a count's duration. Bounds
/// the cost of continuous scraping.
pub(crate) const SCRAPE_PAUSE_TIMES: u32 = 10;
/// Maximum wait for a running count. Most cells are counted within this time, so their readers get fresh counts.
pub(crate) const COUNT_WAIT: Duration = Duration::from_millis(500);
/// Time without readers after which cached counts are discarded.
pub(crate) const COUNTS_KEPT_FOR: Duration = Duration::from_secs(60);
/// Longest wait for the open alarms. A cluster without automation finds them by a scan, which may wait behind queries.
pub(crate) const ALARMS_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval at which the URL of each heartbeat sink is requested.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);

/// Retry interval of a withheld heartbeat, so that a failover causes no missed heartbeat.
pub(crate) const HEARTBEAT_RETRY: Duration = Duration::from_secs(10);

/// Time that a new leader waits for the notification feature's first status, before it decides whether to send the
/// heartbeat.
pub(crate) const HEARTBEAT_START: Duration = Duration::from_secs(3);

/// Polling interval for new and edited heartbeat sinks.
pub(crate) const HEARTBEAT_POLL: Duration = Duration::from_secs(1);

/// Time for which an escalation step may stay undelivered before the heartbeat stops, in milliseconds. By then, the
/// step's fallback has had ten minutes to deliver.
pub(crate) const UNDELIVERED_MS_MAX: u64 = 15 * 60_000;

/// Grace period after a failover for directly connected devices to reconnect. Their MQTT will messages have at least
/// the same delay.
pub(crate) const DIRECT_GRACE: Duration = Duration::from_secs(300);

/// Minimum pause between two checks of directly connected devices. Well below the five-minute delay of their alarms.
pub(crate) const DIRECT_INTERVAL: Duration = Duration::from_secs(60);

/// Minimum pause between checks of directly connected devices, as a multiple of a check's duration. Limits checks to 2%
/// of a core.
pub(crate) const DIRECT_PAUSE_TIMES: u32 = 50;

/// Number of twins per page of an audit or of a site's coverage. A page takes a few milliseconds.
pub(crate) const AUDIT_PAGE: usize = 512;

/// Minimum pause between two background audits, which run even if no client requests one.
pub(crate) const AUDIT_INTERVAL: Duration = Duration::from_secs(10);

/// Pause before a leader's first audit. Also the minimum pause between audits in a simulation.
pub(crate) const AUDIT_RETRY: Duration = Duration::from_secs(1);

/// Minimum period of audits, as a multiple of an audit's working time. Limits audits to 2% of a core.
pub(crate) const AUDIT_PAUSE_TIMES: u32 = 50;

/// Maximum work time counted for one audit page. A longer time means a stalled disk or a paused machine, which must not
/// postpone the next audit by hours.
pub(crate) const AUDIT_PAGE_WORK_MAX: Duration = Duration::from_millis(100);

/// Margin after which an audit is overdue, in addition to twice its period. An overdue audit stops the heartbeat.
pub(crate) const AUDIT_OVERDUE: Duration = Duration::from_secs(120);

/// Maximum number of timers per site and lapse cause. Each twin has its own timer, except that the last timer is shared
/// by all further twins.
pub(crate) const LAPSE_TWINS_MAX: usize = 256;

/// Minimum interval between notifications that more twins have a lapse of the same cause, in milliseconds.
pub(crate) const LAPSE_RENEWAL_MS: u64 = 15 * 60_000;

/// Extra delay of a lapse's alarm, in milliseconds, so that a system alarm that is due at the same time opens first.
/// Equals the longest pause between two passes of the `watch` module. The delay is bounded because the expected system
/// alarm may never open.
pub(crate) const SYSTEM_ALARM_WAIT_MS: u64 = 60_000;

/// Maximum bytes of twin ids, and separately of rule names, in the details of a lapse's alarm. The longest id fits.
pub(crate) const LAPSE_NAMES_BYTES_MAX: usize = 160;

/// Maximum number of sites whose lapses are written concurrently, so that their log entries share a flush.
pub(crate) const LAPSE_SITES_AT_ONCE: usize = 16;
/// Maximum number of gateways listed, with their reasons, in the problem `uplink-not-shared`. The reason is usually the
/// same for all gateways.
pub(crate) const LAN_PROBLEMS_LISTED_MAX: usize = 3;
