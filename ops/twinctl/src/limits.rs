//! All limits and timeouts of `twinctl`, each with its reason.

use std::time::Duration;

pub(crate) use twin_client::limits::{CONNECT_TIMEOUT, NODES_MAX, QUERY_TIMEOUT};

/// Timeout for content requests: replicating an upload, or scanning all twins before a deletion. Allows for 4 GiB at 10
/// Mbit/s between nodes.
pub(crate) const CONTENT_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum size of a request body read from a file or standard input. The largest document is 72 KiB, so this leaves
/// ample room for white space.
pub(crate) const INPUT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Time without input after which the command prints what it is waiting for.
pub(crate) const GIVEN_SILENCE_MAX: Duration = Duration::from_secs(1);
/// Largest token file: a token has well under 100 bytes.
pub(crate) const TOKEN_BYTES_MAX: u64 = 4 * 1024;
/// Maximum size of a join token file. The token includes the cluster's CA certificate.
pub(crate) const JOIN_TOKEN_BYTES_MAX: u64 = 16 * 1024;
/// Maximum lifetime of a token, in seconds. Matches the node's limit.
pub(crate) const TOKEN_LIFE_S_MAX: u64 = 316_224_000;
/// First wait before a reconnect; doubles up to [`RECONNECT_DELAY_MAX`].
pub(crate) const RECONNECT_DELAY_FIRST: Duration = Duration::from_millis(250);
/// Longest wait before a reconnect.
pub(crate) const RECONNECT_DELAY_MAX: Duration = Duration::from_secs(10);
/// Maximum number of audit log entries requested per page.
pub(crate) const PAGE_AUDIT_MAX: u64 = 1000;
/// Maximum number of device ids in one JSON body, or in one NDJSON line of a longer update. Stays far below the node's
/// body limit.
pub(crate) const DEVICES_SENT_MAX: usize = 4000;
/// Maximum size of a file of device ids. A table of a million rows fits.
pub(crate) const DEVICES_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Additional timeout for a large update of a site's device list: a million ids take a thousand commits.
pub(crate) const DEVICES_PATIENCE: Duration = Duration::from_secs(600);
/// Number of sites requested per page, which is the node's maximum. With ten gateways per site, a response is a few MB.
pub(crate) const PAGE_SITES: u64 = 1000;
/// Maximum number of alarms that `alarm list` shows with titles and units. Each costs a request, and users rarely read
/// more.
pub(crate) const ALARMS_DESCRIBED_MAX: usize = 50;
/// Interval between polls of a site's move. A small site moves in less than a second.
pub(crate) const MOVE_POLL_PAUSE: Duration = Duration::from_millis(200);
/// Page size threshold for listing twins. A request sets `limit` only if fewer twins than this are still wanted;
/// otherwise the server's page size applies.
pub(crate) const PAGE_TWINS: u64 = 100;
/// Time for which a node waits for a box to answer a call.
pub(crate) const BOX_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum tunnel payload per request, in bytes. The base64-encoded payload must fit into a method call.
pub(crate) const TUNNEL_CHUNK_BYTES: usize = 20 * 1024;

/// Minimum size of an upload part, and the size of a download range, in bytes. Object stores refuse parts below 5 MiB.
pub(crate) const STORE_PART_BYTES_MIN: usize = 8 * 1024 * 1024;
/// Maximum size of an upload part. Up to three parts are in memory at once. With [`STORE_PARTS_MAX`] parts, an object
/// can reach 2.4 TiB.
pub(crate) const STORE_PART_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Maximum number of parts that object stores accept for one object.
pub(crate) const STORE_PARTS_MAX: usize = 10_000;
/// Maximum number of upload parts in flight while the next part is filled. With only one in flight, the link would be
/// idle between parts.
pub(crate) const STORE_PARTS_IN_FLIGHT_MAX: usize = 2;
/// Maximum size of an object store's response. Large enough for a download range, a listing or an error.
pub(crate) const STORE_ANSWER_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Timeout of one request to an object store. Uploading a minimum-size part over a 1 Mbit/s link takes 67 s.
pub(crate) const STORE_ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
/// Longest wait for an object store's response to begin, once the request is sent.
pub(crate) const STORE_SILENCE_MAX: Duration = Duration::from_secs(30);
/// Shortest pause before a request to an object store is retried.
pub(crate) const STORE_RETRY_PAUSE_MIN: Duration = Duration::from_secs(3);
/// Longest pause before a request to an object store is retried.
pub(crate) const STORE_RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Maximum retries of an object store request. The pauses add up to about a minute, enough for a busy or restarting
/// store to recover. The time spent sending a part does not count.
pub(crate) const STORE_RETRIES_MAX: usize = 14;
/// Maximum time from the first attempt of an object store request to the start of a retry: one full request timeout
/// plus a minute. The node's backup stream stalls meanwhile; the node tolerates a stall of this time plus the duration
/// of the last attempt.
pub(crate) const STORE_RETRY_TIMEOUT: Duration = STORE_ANSWER_TIMEOUT.saturating_add(Duration::from_secs(60));

/// Maximum length of a line in a twins file or an export. A twin with all sections at their limits and every
/// character escaped needs half of this.
pub(crate) const BULK_LINE_BYTES_MAX: u64 = 1024 * 1024;
/// Maximum number of failed items that are shown individually. All are counted, and all are shown with `--json`.
pub(crate) const BULK_FAILURES_SHOWN_MAX: u64 = 20;
/// How long a bulk command retries without progress: longer than a node takes to restart.
pub(crate) const BULK_PATIENCE: Duration = Duration::from_secs(120);

/// Clock skew above which `doctor` warns, since it misleads people who compare timestamps. One second of it may be
/// response latency.
pub(crate) const CLOCK_SKEW_S_MAX: u64 = 5;
/// Remaining certificate validity, in days, below which `doctor` advises replacement, so that every gateway learns of
/// the new certificate in time.
pub(crate) const CERTIFICATE_DAYS_MIN: i64 = 30;
/// Used fraction of a memory or backlog budget above which `doctor` treats the budget as nearly exhausted.
pub(crate) const BUDGET_SHARE_MAX: f64 = 0.8;
/// Share of commands refused for overload above which `doctor` warns. A smaller share is normal during bursts.
pub(crate) const BUSY_SHARE_MAX: f64 = 0.01;
/// Evictions per command above which the memory budget counts as too small. Loading a twin costs several times as much
/// as a command.
pub(crate) const EVICTED_SHARE_MAX: f64 = 0.1;
/// Free disk space below which `doctor` warns. Less space might not hold the storage log at its maximum size plus the
/// copies that a checkpoint makes.
pub(crate) const DISK_FREE_BYTES_MIN: f64 = 2e9;
/// Uptime below which `doctor` warns, since the node may have been restarted by its supervisor.
pub(crate) const UPTIME_S_MIN: f64 = 300.0;
/// Maximum session age, in seconds, at which a gateway counts as recently reconnected, provided that its uptime is at
/// least [`FLAP_UPTIME_MS_MIN`].
pub(crate) const FLAP_CONNECTED_S_MAX: i64 = 60;
/// Minimum gateway uptime for a new session to count as a reconnect. See [`FLAP_CONNECTED_S_MAX`].
pub(crate) const FLAP_UPTIME_MS_MIN: u64 = 10 * 60 * 1000;
/// Reconnects per gateway and hour above which gateways count as flapping.
pub(crate) const FLAP_SESSIONS_PER_HOUR_MAX: f64 = 6.0;
/// Maximum number of elections per cell in five minutes that counts as normal. A rolling restart of five nodes needs no
/// more.
pub(crate) const RECENT_ELECTIONS_MAX: u64 = 5;
/// Maximum number of names listed in a finding. The rest are only counted.
pub(crate) const NAMES_LISTED_MAX: usize = 5;
/// Timeout for probing one of several nodes. A probe takes one round trip, and a slower node is merely tried later.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of the TCP connection attempt that follows a timed-out probe, to tell a hung node from an unreachable one.
/// Allows for one round trip between continents.
pub(crate) const PROBE_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of each request that `doctor` sends. A slower response is reported as a finding.
pub(crate) const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a gateway's certificate file. Matches the node's limit.
pub(crate) const CERTIFICATE_BYTES_MAX: u64 = 64 * 1024;
/// Maximum size of a file of trusted certificates. System CA bundles are about 250 KiB.
pub(crate) const CA_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Age of the oldest message in a gateway's backlog at which `doctor` warns. With a healthy node, messages are sent
/// within seconds.
pub(crate) const BACKLOG_AGE_MS_MAX: u64 = 60_000;
/// Battery charge of a gateway below which `doctor` warns.
pub(crate) const BATTERY_PERCENT_MIN: u8 = 20;
/// Packet loss ratio above which `doctor` warns. Even healthy mobile links lose up to this much.
pub(crate) const LOSS_SHARE_MAX: f64 = 0.05;
/// Minimum number of sent packets for a link's loss ratio to be meaningful.
pub(crate) const PACKETS_SENT_MIN: u64 = 200;
/// Number of authentication failures within [`KEYS_REFUSED_WITHIN_S`] at which `doctor` warns. The retries of a removed
/// gateway stay below this number.
pub(crate) const KEYS_REFUSED_MIN: u64 = 100;
/// The time window, in seconds, in which authentication failures count towards [`KEYS_REFUSED_MIN`].
pub(crate) const KEYS_REFUSED_WITHIN_S: i64 = 3600;

/// Default soak time, in seconds, of a change that rolls out content in several waves, unless `--settle` is shorter. A
/// watchdog usually reverts a bad image within minutes.
pub(crate) const CHANGE_SOAK_DEFAULT_S: u64 = 10 * 60;
/// Interval at which a change's progress is polled. The node checks the progress at the same interval.
pub(crate) const CHANGE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between polls of a cell's recovery.
pub(crate) const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum size of a price list that a node accepts. `twinctl` checks it too, since a node that refuses an upload may
/// close the connection before its response is read.
pub(crate) const LIST_FILE_BYTES_MAX: u64 = 128 << 20;
/// Longest wait for a node to check a price list: millions of lines take minutes on a small machine.
pub(crate) const LIST_TIMEOUT: Duration = Duration::from_mins(15);

/// Maximum size of a file in a configuration folder. A table of 100,000 boxes fits.
pub(crate) const CONFIG_FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Maximum number of site rows per configuration test request, so that it stays below the node's body limit even with
/// the largest tags.
pub(crate) const CONFIG_SITES_PER_TEST: usize = 64;
/// Maximum number of audit log pages that a plan searches for manual edits. Covers a third of a node's audit log at its
/// default size.
pub(crate) const CONFIG_AUDIT_PAGES_MAX: usize = 20;
/// Maximum number of twins that `change start --template` compares, since all are held in memory.
pub(crate) const TEMPLATE_TWINS_MAX: usize = 1_000_000;

/// Time for which a call of a behaviour is retried. Long enough to outlast a failover.
pub(crate) const CALL_RETRY_TIME: Duration = Duration::from_secs(30);

/// Number of concurrent requests of `device release`, so that they share commits.
pub(crate) const RELEASES_AT_ONCE: usize = 16;

/// Age of the latest backup above which `doctor` warns: one day, plus time for the next backup to finish.
pub(crate) const BACKUP_AGE_S_MAX: i64 = 26 * 3600;

/// Maximum time that a backup command spends removing content files. Other backup commands wait twice this long for the
/// removal, then assume that its process died.
pub(crate) const PRUNE_TIME_MAX: Duration = Duration::from_secs(150);

/// Interval at which `cluster prepare` and `node delete` poll the cluster.
pub(crate) const PREPARE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of consecutive failed requests after which `node delete` stops waiting for a node to leave.
pub(crate) const LEAVING_FAILURES_MAX: u32 = 60;
/// How long a cell must be without a leader before `doctor` fails. Matches `alerts.yml`.
pub(crate) const LEADERLESS_SECONDS_MAX: u64 = 30;
/// Number of failed checks after which `cluster prepare` refuses a restart. Together, the checks last longer than an
/// election or a brief pause of a node.
pub(crate) const PREPARE_RESTART_CHECKS: u32 = 10;
/// Maximum number of checks while `cluster prepare` waits for a node's removal, which may copy several large cells.
pub(crate) const PREPARE_REMOVAL_CHECKS: u32 = 3600;
/// Maximum number of desired properties in `[converge]`. Each becomes a column of a single query.
pub(crate) const CONVERGE_PROPERTIES_MAX: usize = 48;
/// Maximum number of waves in `[converge]`. A change allows 16, including an added pilot wave and a final wave for the
/// remaining twins.
pub(crate) const CONVERGE_WAVES_MAX: usize = 14;
/// Default settle time: how long a rollout waits for a wave's connected devices. A box responds within seconds.
pub(crate) const CONVERGE_SETTLE: &str = "5m";
/// Maximum number of distinct values that a plan shows for one property, of devices that it names for a site's closure,
/// and of warnings about the folder's tables.
pub(crate) const CONVERGE_LINES_MAX: usize = 20;
/// Maximum number of writes in one stage, since all are held in memory.
pub(crate) const CONVERGE_WRITES_MAX: usize = 5_000_000;
/// Maximum number of writes per batch. With the client's limit on a batch's size, the batch stays within the 2 MiB
/// that the node reads ahead.
pub(crate) const CONVERGE_BATCH_WRITES: usize = 1000;
/// Number of concurrent unbatched write requests, which share the node's commits.
pub(crate) const CONVERGE_WRITERS: usize = 8;
/// Maximum number of surveys per run: one for each stage, plus spare rounds for twins that change meanwhile.
pub(crate) const CONVERGE_ROUNDS_MAX: usize = 16;
/// Maximum size of the planned tags in one preview request: half the request size limit, which leaves the rest for the
/// definitions.
pub(crate) const PREVIEW_TAGS_BYTES_MAX: usize = 512 * 1024;
/// Largest plausible calibration offset. A larger one is more likely a typing error.
pub(crate) const OFFSET_USUAL_MAX: f64 = 5.0;
/// How long a request is retried while a site moves or a leader changes. An election takes about two seconds.
pub(crate) const HANDOVER_RETRY_TIME: Duration = Duration::from_secs(5);
