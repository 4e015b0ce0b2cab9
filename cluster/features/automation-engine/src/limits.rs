//! The engine's limits and timeouts, with their reasons.

use std::time::Duration;

use twin_core::knob::Knob;

/// Interval at which the clocks of sites with deadlines are stored. A failover or a restore delays deadlines by up to
/// this interval, plus the downtime.
pub const CLOCK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which a cell polls for new definitions, in case it missed their announcement.
pub const DEFINITIONS_POLL: Duration = Duration::from_secs(1);
/// Timeout for a cell to report its status or load new definitions. A cell without a majority must not delay other
/// cells.
pub const CELL_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a cell's response to any request, such as the scan for a rule test.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before refused work is retried, such as work for a site that is moving.
pub const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Minimum time between two rounds of the scheduler, which scans all sites with deadlines.
pub const SCHEDULER_GAP: Duration = Duration::from_millis(20);
/// Page size: the maximum number of a site's twins that are woken at once, and of rows that are read or written at
/// once.
pub const PAGE: usize = 256;
/// Maximum number of sites whose twins are woken concurrently. Their wake-up commands fit into the admission capacity
/// reserved for alarms.
pub const WAKING_SITES_MAX: usize = 16;

/// Bytes of rules' conditions that take about as long to evaluate as one byte of `reported` takes to read.
pub(crate) const CONDITION_BYTES_PER_REPORTED_BYTE: usize = 8;

/// Maximum size of one site's queue for one sink. Beyond it, the oldest items are dropped.
pub static QUEUE_BYTES_MAX: Knob = Knob::new(4 * 1024 * 1024);
/// Maximum total size of a sink's queues in one cell. Beyond it, the largest queue is trimmed first.
pub const SINK_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The number of equal shares that a queue's size limit is divided into. One share is reserved for alarms, and a full
/// queue is trimmed one share at a time.
pub const QUEUE_PARTS: u64 = 16;
/// Maximum number of items that one delivery turn of a sink sends, or that are removed from a queue at once. Their
/// deletions fit in one log entry.
pub const TURN_ITEMS_MAX: usize = 4096;
/// Maximum total size of the items in one delivery turn of a sink.
pub const TURN_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of requests in a site's delivery turn. The items of all these requests are read from the queue at
/// once, and removed at once.
pub const TURN_REQUESTS_MAX: usize = 16;
/// Time after which a site's delivery turn starts no more requests, so that sites share a slow receiver fairly.
pub const TURN_TIME_MAX: Duration = Duration::from_millis(100);
/// Maximum number of concurrent delivery turns per sink. A site is in at most one of them.
pub const TURNS_IN_FLIGHT: usize = 8;
/// How many of the [`TURNS_IN_FLIGHT`] may serve sites whose delivery has failed. Limited because the requests of such
/// sites may hang.
pub const RETRIES_IN_FLIGHT: usize = 4;
/// Maximum time for which a slow request to a sink can hold up other sites' items. Applies to requests that combine
/// several sites, and to requests that resend open alarms.
pub const OTHER_SITES_WAIT_MAX: Duration = Duration::from_millis(1500);
/// After a request that combines items of several sites fails, each site's items are sent in separate requests for this
/// long.
pub const SHARING_PAUSE: Duration = Duration::from_secs(60);
/// First pause after a failed delivery. It doubles with each further failure.
pub const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// Longest pause after a failed delivery, and longest `Retry-After` that is obeyed.
pub const BACKOFF_MAX: Duration = Duration::from_mins(5);
/// After a failed delivery, this many untried sites, or untried items of one site, are probed without a pause. If these
/// probes fail too, the receiver is the likely cause.
pub const PROBES_AT_ONCE: u32 = 2;
/// When the receiver rejects an item, up to this many of the following items are sent in order, and then the newest
/// item, to find out whether the receiver accepts other items. The pauses between these attempts add up to half a
/// minute.
pub const WITNESSES_IN_ORDER: u32 = 8;
/// Time after which a failing item is dropped, provided that the receiver accepts other items. Long enough for a repair
/// on the next working day.
pub const GIVE_UP_AFTER: Duration = Duration::from_hours(24);
/// Number of further failures after which a deleted site's message is dropped, provided that the receiver accepts other
/// items. Low, because the message blocks the default site's queue.
pub const ADOPTED_STRIKES_MAX: u32 = 2;
/// Period at the start of a receiver's throttling during which the deliveries of all sites are paused. If throttling
/// lasts longer, the cause may be one site's item.
pub const THROTTLE_WINDOW: Duration = Duration::from_secs(1);
/// First pause after a throttled request without `Retry-After`.
pub const THROTTLE_PAUSE_MIN: Duration = Duration::from_millis(10);
/// Longest interval between paced requests. If a receiver needs longer intervals, its `Retry-After` or the backoff
/// between probes sets the rate.
pub const PACE_INTERVAL_MAX: Duration = Duration::from_secs(20);
/// Factor by which the interval between requests grows after throttling. Must stay below 1.25, so that deliveries reach
/// 80 % of the receiver's rate limit.
pub const PACE_MARGIN: f64 = 1.15;
/// Time after which the interval between paced requests has decayed to half, as a multiple of the time lost to one
/// episode of throttling. With this value, throttling costs only a few percent of the delivery rate.
pub const PACE_PLATEAU: f64 = 60.0;
/// Time for which a sink's status shows its latest dropped item.
pub const DROP_SHOWN_MS: u64 = 24 * 3600 * 1000;
/// Maximum bytes of a deleted site's queue that one request hands over.
pub const HANDOVER_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of attempts for a request that resends open alarms. After twice as many consecutive failures, the
/// remaining alarms wait for the next periodic resend.
pub const ALERT_REPEAT_ATTEMPTS: u32 = 2;
/// Interval at which open alarms are resent to Alertmanager, which by default resolves an alert after five minutes
/// without an update.
pub const ALERT_REPEAT: Duration = Duration::from_secs(60);

/// Size of the parts in which a behaviour's code is stored. Each part is one row, in its own log entry.
pub const CODE_PART_BYTES: usize = 256 * 1024;
/// Number of concurrent rounds per runner, so that the runner has work while other rounds read their items or wait for
/// their commits.
pub const ROUNDS_IN_FLIGHT: usize = 4;
/// Maximum number of twins in a round.
pub const ROUND_TWINS_MAX: usize = 128;
/// Maximum number of turns, one per twin, that are sent to the runner in one batch. Batching saves a round trip on the
/// runner's pipe for each turn.
pub const BATCH_TURNS_MAX: usize = 32;
/// Maximum number of one twin's mailbox items in a round. If the twin changes before the results are committed, all of
/// these items run again.
pub const TWIN_ITEMS_MAX: usize = 64;
/// Maximum bytes of mail that are read at once for one twin, or for one destination site.
pub const MAIL_READ_BYTES_MAX: usize = 64 * 1024;
/// Limit on the runner's CPU time per round. Once it is reached, the round starts no more turns, so that slow code does
/// not delay finished results or other twins for long. If wall time were limited instead, a busy machine would commit
/// once per turn, and a twin with many senders would fall ever further behind.
pub const ROUND_TIME_MAX: Duration = Duration::from_millis(20);
/// Bytes of output after which a round starts no more turns. Ensures that the items that a round discards fit in one
/// log entry.
pub const ROUND_OUTPUT_BYTES_MAX: usize = 256 * 1024;
/// Pause before a runner that could not be started, or a suspended behaviour, is tried again.
pub const RUNNER_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// A behaviour is suspended in a site once this many of its turns there have exhausted their time or memory, or
/// crashed, within [`OVERRUN_WINDOW`]. That many overruns take a sixth of a runner's time.
pub const OVERRUNS_MAX: u32 = 100;
/// The window in which [`OVERRUNS_MAX`] is counted, and the duration of the resulting suspension.
pub const OVERRUN_WINDOW: Duration = Duration::from_secs(60);
/// Timeout for a call to a behaviour. Shorter than the ten seconds after which a gateway's request times out.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Memory used by a waiting call, excluding its payload.
pub const CALL_OVERHEAD_BYTES: usize = 512;
/// Maximum total size of the waiting calls for one twin: about 2,000 small calls, which run in about a second.
pub const TWIN_CALLS_BYTES_MAX: usize = 1024 * 1024;
/// Maximum total size of the waiting calls for one site. Equal to the limit of its mailbox.
pub const SITE_CALLS_BYTES_MAX: usize = 4 * TWIN_CALLS_BYTES_MAX;
/// Maximum total size of the waiting calls in a cell.
pub const CALLS_BYTES_MAX: usize = 8 * SITE_CALLS_BYTES_MAX;
/// Interval at which the stored responses to calls are deleted if they have expired.
pub const KEPT_CALLS_EXPIRY_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of kept calls that are deleted at once. Their keys fit in one log entry.
pub const KEPT_CALLS_PAGE: usize = 1024;
/// Maximum number of pairs of sites between which messages are forwarded concurrently.
pub const DELIVERIES_IN_FLIGHT: usize = 16;
/// Maximum number of log lines that a cell keeps for each behaviour.
pub const LOG_LINES_MAX: usize = 200;

/// Maximum number of alarms on a page.
pub const ALARM_PAGE_MAX: usize = 1000;
/// Maximum number of alarm rows that a cell scans for one page. A page that reaches this limit may be short.
pub const ALARM_ROWS_SEEN_MAX: usize = 64 * 1024;
/// Maximum number of offline gateways that are named in the details of a site's alarm.
pub const GATEWAYS_NAMED_MAX: usize = 3;
/// Maximum number of offline gateways per rule that are tracked to keep a site's alarm open. With the maximum number of
/// rules, the gateways' names take 84 KiB of the site's row.
pub const GATEWAYS_WATCHED_MAX: usize = 10;

/// Maximum number of accepted edits that a site lists. The same limit applies separately to overruled edits. The twins'
/// histories, the audit log and sinks keep more edits.
pub const LISTED_EDITS_MAX: u64 = 256;
/// Maximum number of `edit`-scope tokens sent to a site's boxes, chosen in name order. That many tokens fill less than
/// a third of a frame.
pub const SITE_EDIT_TOKENS_MAX: usize = 2000;
/// Time for which one scan of the tokens is cached for all boxes. The token of a submitted edit is always looked up
/// afresh.
pub const EDIT_TOKENS_FRESH: Duration = Duration::from_secs(2);

/// Maximum number of example twins in the result of a rule test.
pub const EXAMPLES_MAX: usize = 10;

/// Maximum number of a site's outages that have their own alarms. Further outages share one alarm.
pub const OUTAGES_MAX: usize = 16;
/// Maximum number of device names stored for an outage: more than fit into its alarm's details.
pub const OUTAGE_DEVICES_NAMED_MAX: usize = 16;
/// Maximum size of the reason in a site's alarm. Leaves half of the alarm's details for device or gateway names.
pub const ALARM_REASON_BYTES_MAX: usize = 100;

/// Interval at which expired blocks of series are deleted. A block spans at least 48 minutes.
pub const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);
/// Expiry skips a series' newer blocks once it has visited this many block numbers that hold no expired block. More
/// than one, since a few blocks may have been written under a wrong clock.
pub const EXPIRY_LIVE_BLOCKS: u32 = 8;

/// Maximum number of tags per site. Every node reads the tags of all sites to find the sites of a role.
pub const SITE_TAGS_MAX: usize = 32;

/// Maximum length of a site tag's name.
pub const SITE_TAG_NAME_BYTES_MAX: usize = 64;

/// Maximum length of a site tag's text. Fits an e-mail address.
pub const SITE_TAG_TEXT_BYTES_MAX: usize = 256;

/// Number of idempotency keys that a site's profile remembers. The site's own row remembers the same number.
pub const PROFILE_KEYS_MAX: usize = 8;

/// How far into the future the UTC offsets sent to a box extend. A box may stay offline for months.
pub const OFFSETS_AHEAD: Duration = Duration::from_hours(400 * 24);

/// Minimum retention of the entries in a site's record: a year, plus a month in which to request the annual report.
pub const RECORD_KEEP_MS: u64 = 400 * 86_400_000;

/// Maximum size of a site's record: about 80,000 alarms, or 200 a day.
pub const RECORD_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Growth of a site's record that triggers an immediate trim, ahead of the hourly trim.
pub const RECORD_TRIM_BYTES: u64 = RECORD_BYTES_MAX / 16;

/// Maximum number of notes per alarm.
pub const NOTES_MAX: usize = 16;

/// Maximum number of days in a report.
pub const REPORT_DAYS_MAX: usize = 400;

/// Maximum number of rows in a report. One row is counted for each day of each device, each gapless sequence of
/// readings, each alarm and each note. Fits 250 fridges for 400 days, in about 10 MB of JSON.
pub const REPORT_ROWS_MAX: usize = 100_000;

/// Maximum number of a twin's departures that are searched for the tenure of a late reading. Far more departures than a
/// twin has during one outage.
pub const DEPARTURES_SEARCHED_MAX: usize = 64;

/// Furthest that a departure's time may lie in the future and still be trusted. Allows for the difference between the
/// clocks of two leaders.
pub const DEPARTURE_AHEAD_MAX: Duration = Duration::from_secs(10);

/// Maximum number of replaced devices whose points are included in a twin's series. A report has no such limit.
pub const SWAPS_MAX: usize = 8;
/// How long the notification feature's list of undelivered steps stays valid. The list is renewed every few seconds.
pub(crate) const FINDING_LIFE: Duration = Duration::from_secs(120);
/// Timeout for creating a twin for a message. Below [`CELL_TIMEOUT`], so that the sender gets the receipts of its other
/// messages.
pub const CREATION_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum length of a site's closure, and maximum time until the site's opening date, both in days. Prevents a
/// mistyped year from silencing a store's alarms.
pub const CLOSURE_DAYS_MAX: i64 = 92;
/// Maximum number of closures that a site keeps for its report.
pub const CLOSURES_MAX: usize = 32;
/// Maximum size of a closure's `off` condition. All closures are stored in the site's profile, which is read to
/// evaluate conditions.
pub const CLOSURE_OFF_BYTES_MAX: usize = 512;
