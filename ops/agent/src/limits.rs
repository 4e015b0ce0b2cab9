//! The agent's limits and intervals, with the reasons for their values.

use std::time::Duration;

/// Largest request body: a thousand reports of a kilobyte.
pub(crate) const BODY_BYTES_MAX: usize = 1 << 20;
/// Largest response that `twin-agent status` reads. Far larger than the status of a box that serves the maximum number
/// of devices.
pub(crate) const STATUS_BYTES_MAX: usize = 16 << 20;
/// Longest wait for a request's head or body.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of connections from local programs. Further connections wait until one closes.
pub(crate) const CONNECTIONS_MAX: usize = 64;
/// Maximum number of event streams, which leaves half of the connections for requests.
pub(crate) const STREAMS_MAX: usize = 32;
/// Interval at which keep-alive comments are sent on an idle event stream, so that both sides notice a dead peer.
pub(crate) const STREAM_PING: Duration = Duration::from_secs(15);
/// Maximum lease of a polled device, which bounds how long the devices of a hung program appear to be online.
pub(crate) const LEASE_SECONDS_MAX: u64 = 3600;
/// Maximum number of external drivers per box. Each has two event streams, which leaves half of the streams to other
/// programs.
pub(crate) const DRIVERS_MAX: usize = STREAMS_MAX / 4;
/// Longest name of an external driver, which is part of its alarm's name.
pub(crate) const DRIVER_NAME_BYTES_MAX: usize = 32;
/// Maximum number of devices in one batch of an external driver, so that one commit saves them all.
pub(crate) const POLLS_MAX: usize = SAVE_TWINS_MAX;
/// Maximum number of patterns in a list of twins.
pub(crate) const PATTERNS_MAX: usize = 256;

/// Largest local copy of `reported`, as JSON: twice what a node accepts.
pub(crate) const REPORTED_BYTES_MAX: usize = 64 << 10;
/// Maximum number of twins saved in one commit, since their rows are buffered in memory. Does not apply if the site's
/// settings have changed too.
pub(crate) const SAVE_TWINS_MAX: usize = 1024;
/// Interval at which the local copies of `reported` are saved. The interval is long because they are only a cache, and
/// flash wears out.
pub(crate) const SAVE_REPORTED_EVERY: Duration = Duration::from_secs(600);
/// Maximum number of refused devices that the box tracks. A limit is needed because a radio receiver also hears the
/// neighbours' devices.
pub(crate) const UNREGISTERED_MAX: usize = 256;
/// Maximum size, as JSON, of the merged report that waits for one device's registration. All waiting devices together
/// take at most 2 MiB.
pub(crate) const UNREGISTERED_REPORT_BYTES_MAX: usize = 8 << 10;
/// Maximum number of refused devices beyond `UNREGISTERED_MAX` that the box remembers as ignored, at 8 bytes each. When
/// the set exceeds this size, it is cleared.
pub(crate) const IGNORED_MAX: usize = 65_536;
/// Time after which ignored devices are tried again, even if the site has no new twin. Each attempt costs a dead
/// letter.
pub(crate) const IGNORED_FOR: Duration = Duration::from_secs(600);
/// Interval of the checks that run in the background.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// Time after which a disk write or a blocked driver counts as hung. Worn flash can stall for several seconds.
pub(crate) const HUNG_AFTER: Duration = Duration::from_secs(30);

/// Interval at which the rules' timers and the session are checked. A rule may fire up to this long after its `for`
/// duration has passed.
pub(crate) const RULES_TICK: Duration = Duration::from_millis(250);
/// Interval between requests that ask the cell which values of a page of twins are monitored. Also the delay before the
/// first pass over the twins.
pub(crate) const MONITORED_PAGE_EVERY: Duration = Duration::from_secs(2);
/// Maximum pause between two passes that query the monitored values of all twins. The pause doubles until it reaches
/// this limit, at which five million twins cost a cluster 1,400 reads a second.
pub(crate) const MONITORED_PASS_EVERY_MAX: Duration = Duration::from_secs(3600);
/// Interval at which the box asks the cell for new site settings, tokens and rules, and for the assignments of a page
/// of its twins.
pub(crate) const SYNC_EVERY: Duration = Duration::from_secs(60);
/// Delay before retrying a failed request for changed definitions.
pub(crate) const WATCH_RETRY: Duration = Duration::from_secs(2);
/// Interval at which the box asks for deleted twins. 500 boxes cost a node 250 requests a second, which it answers from
/// memory.
pub(crate) const DELETIONS_EVERY: Duration = Duration::from_secs(2);
/// How long an edit waits for a preceding sync with the cell, before the edit counts as made offline. Also the minimum
/// interval between syncs that are triggered by unknown tokens.
pub(crate) const SYNC_WAIT: Duration = Duration::from_secs(2);
/// Longest wait for the verdict on an edit, before its author is told that it is pending.
pub(crate) const VERDICT_WAIT: Duration = Duration::from_secs(3);
/// Number of pending edits at which the box refuses new edits from people and programs: two for each of 5,000 labels.
pub(crate) const PENDING_EDITS_MAX: usize = 10_000;
/// Number of pending edits at which behaviours may queue no further alarms, events and messages. The remaining capacity
/// is reserved for people's edits.
pub(crate) const PENDING_EFFECTS_MAX: usize = PENDING_EDITS_MAX / 2;
/// Number of unsaved edits by behaviours at which the twins are saved, even if more turns are waiting to run. Only
/// saved edits can be shown or merged.
pub(crate) const UNSAVED_TURNS_MAX: usize = 8;
/// Overhead in bytes that each queued cause (the trigger of a behaviour's turn) counts against the queue's limits, in
/// addition to its payload.
pub(crate) const CAUSE_BYTES: usize = 128;
/// Size of the cause queue at which each twin's further reports are merged into one turn. A queue of this size takes a
/// few seconds to process.
pub(crate) const CAUSES_MERGE_BYTES: usize = 1 << 20;
/// Size of the cause queue at which events no longer cause turns. The merged reports of 16,384 twins stay below this
/// size.
pub(crate) const CAUSES_BYTES_MAX: usize = 4 << 20;
/// Maximum number of method invocations by the box's behaviours that await their outcome.
pub(crate) const INVOCATIONS_MAX: usize = 256;
/// Timeout for a call to a behaviour on the box, the same as for a call in the cluster.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum total size of the causes that wait until their devices' behaviours are known. Fits the first reports of a
/// few thousand devices.
pub(crate) const EARLY_CAUSES_BYTES_MAX: usize = 1 << 20;
/// Largest request body of an edit. Leaves room for whitespace in an edit of the maximum size.
pub(crate) const EDIT_BODY_BYTES_MAX: usize = 16 << 10;
/// Maximum number of handheld connections, each for one request. Further connections wait until one closes.
pub(crate) const HANDHELD_CONNECTIONS_MAX: usize = 64;
/// Maximum number of handheld connections from one address: a quarter of the total (a browser opens six). Further
/// connections are closed.
pub(crate) const HANDHELD_HOST_CONNECTIONS_MAX: usize = HANDHELD_CONNECTIONS_MAX / 4;
/// Maximum lifetime of a handheld's connection, from the TLS handshake to the verdict.
pub(crate) const HANDHELD_CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of the request line and headers of a handheld's request.
pub(crate) const HANDHELD_HEAD_BYTES_MAX: usize = 16 << 10;

/// Time after startup during which checks may be undecided. After it, the self-test counts undecided checks as failed.
pub(crate) const SELF_TEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of failures, and of unreadable sources, that the status lists.
pub(crate) const NAMED_MAX: usize = 20;
/// Maximum number of the box's own failures that the self-test lists separately from device failures.
pub(crate) const BOX_FAILURES_MAX: usize = 4;
/// Maximum length of each message in the status, in characters.
pub(crate) const MESSAGE_CHARS_MAX: usize = 200;
/// Minimum interval between two reports of the box's status if only its counters have changed.
pub(crate) const COUNTERS_EVERY: Duration = Duration::from_secs(60);
/// Free disk space below which the self-test fails. Equals the outbox's default size limit.
pub(crate) const DISK_FREE_BYTES_MIN: u64 = 64 << 20;

/// Time after which an invalid value raises an alarm. A defrost or a controller restart can cause shorter faults.
pub(crate) const SENSOR_FAULT_AFTER: Duration = Duration::from_secs(30);
/// Number of faults of one device, each shorter than `SENSOR_FAULT_AFTER`, that also raise the alarm if each begins
/// within [`SHORT_FAULTS_GAP`] of the previous fault.
pub(crate) const SHORT_FAULTS: u32 = 3;
pub(crate) const SHORT_FAULTS_GAP: Duration = Duration::from_secs(600);
/// Time for which the values of a device with repeated short faults must be valid before its alarm clears.
pub(crate) const SHORT_FAULTS_HOLD: Duration = Duration::from_secs(60);

/// Largest maps file that `twin-agent try` reads. A twin's `desired` holds far less.
pub(crate) const MAPS_BYTES_MAX: u64 = 1 << 20;
/// Number of failed writes of one value after which the value is rejected.
pub(crate) const WRITE_FAILURES_MAX: u8 = 3;

/// Maximum pause between two enrolment requests. At this rate, 500 waiting boxes cost a node 33 handshakes a second.
pub(crate) const ENROL_PAUSE_MAX: Duration = Duration::from_secs(15);
/// Maximum size of the serial number file. It is generous because an EEPROM pads the number with NUL bytes.
pub(crate) const SERIAL_FILE_BYTES_MAX: u64 = 64 << 10;

/// Maximum number of log lines kept in memory.
pub(crate) const LOG_LINES_MAX: usize = 1000;
/// Maximum length of each kept log line, in characters.
pub(crate) const LOG_LINE_CHARS_MAX: usize = 500;
/// Maximum bytes of log lines in one response, which is limited to 32 KiB.
pub(crate) const LOG_PAGE_BYTES_MAX: usize = 24 << 10;
/// Maximum number of open tunnels. Each uses two of the eight method calls that a twin may have in flight.
pub(crate) const TUNNELS_MAX: usize = 4;
/// Maximum bytes of tunnel data in one response. In base64 they fit into 32 KiB, and delay reports only briefly on a
/// slow link.
pub(crate) const TUNNEL_CHUNK_BYTES: usize = 20 << 10;
/// Timeout for connecting to or reading from a tunnel's target. A write may take twice as long, which is still below
/// the node's timeout of 30 s.
pub(crate) const TUNNEL_WAIT: Duration = Duration::from_secs(10);
/// Idle timeout of a tunnel: it is closed after this long without any data.
pub(crate) const TUNNEL_IDLE_MAX: Duration = Duration::from_secs(600);
/// Time without requests after which a tunnel's operator counts as gone.
pub(crate) const TUNNEL_ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// Default time for a Modbus unit to answer.
pub(crate) const MODBUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Default interval at which a Modbus unit's registers are polled.
pub(crate) const MODBUS_EVERY: Duration = Duration::from_secs(10);
/// Longest wait before an offline unit or a failed write is retried.
pub(crate) const MODBUS_BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Unanswered requests in a row after which a unit is offline: three polls, each with one retry.
pub(crate) const MODBUS_MISSES_MAX: u32 = 6;
/// If a device failed the trial of new maps, the trial is repeated once the device has also been failing under the
/// running maps for this long. The delay is needed because the device's lease may have expired during the trial.
pub(crate) const MODBUS_RETRIAL_AFTER: Duration = Duration::from_secs(30);
/// Maximum retry delay after a failed poll, so that a dead unit with a long poll interval is detected as fast as other
/// units.
pub(crate) const MODBUS_RETRY_MAX: Duration = Duration::from_secs(5);
/// Time for which a unit may answer "busy" before its values are unknown. Saving settings or restarting takes a few
/// seconds.
pub(crate) const MODBUS_BUSY_MAX: Duration = Duration::from_secs(30);
/// Interval at which a register is polled again if its unit refuses or ignores reads of it.
pub(crate) const MODBUS_BAD_REGISTER_EVERY: Duration = Duration::from_secs(60);
/// Time after which register blocks that were split are joined again, so that transient faults do not slow a bus
/// permanently.
pub(crate) const MODBUS_REJOIN_AFTER: Duration = Duration::from_secs(3600);
/// Delay after opening an RTU line, so that stale responses that a bridge has buffered, or that are in flight, arrive
/// before the first request.
pub(crate) const MODBUS_SETTLE: Duration = Duration::from_millis(100);
/// Variation of a unit's response time, including the 16 ms for which common USB adapters buffer input.
pub(crate) const MODBUS_JITTER: Duration = Duration::from_millis(30);
/// Maximum amount of unprocessed input kept per bus: eight frames of the maximum size.
pub(crate) const MODBUS_INPUT_BYTES_MAX: usize = 2080;
/// Interval at which unchanged values are reported again, for series and sinks.
pub(crate) const MODBUS_HEARTBEAT: Duration = Duration::from_secs(300);

/// Maximum size of a PEM file of certificates, large enough for a system's CA bundle.
pub(crate) const PEM_BYTES_MAX: u64 = 1 << 20;
/// The MQTT keep-alive interval that is announced to the broker, in seconds. It spans six of the client's ping
/// intervals.
pub(crate) const MQTT_KEEP_ALIVE_S: u16 = 60;
/// Longest wait to connect to the broker.
pub(crate) const MQTT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a device has to carry out a command, before a report of another value counts as a failure.
pub(crate) const MQTT_COMMAND_GRACE: Duration = Duration::from_secs(2);
/// Time for which the broker or a bridge must be down before its devices are offline. A restart takes less.
pub(crate) const MQTT_OUTAGE_AFTER: Duration = Duration::from_secs(5);
/// Time after connecting during which the broker's retained and queued messages are expected to arrive.
pub(crate) const MQTT_CATCH_UP: Duration = Duration::from_secs(1);
/// Delay before an MQTT will message takes effect, since a broker that shuts down first publishes the wills of all its
/// clients.
pub(crate) const MQTT_WILL_HOLD: Duration = Duration::from_secs(2);
/// Time that devices have to reconnect after the broker's outage. Tasmota waits up to two minutes between attempts.
pub(crate) const MQTT_RECONNECT: Duration = Duration::from_secs(150);
/// Time after an MQTT bridge starts during which it republishes its cached states, and may be unable to accept
/// commands.
pub(crate) const MQTT_BRIDGE_START: Duration = Duration::from_secs(5);
/// Time after a bridge's start during which a device's first message may still be the bridge's cached state, since
/// large networks start slowly.
pub(crate) const MQTT_BRIDGE_START_MAX: Duration = Duration::from_secs(60);
/// Time after a device comes back online during which its bridge may mix cached values with fresh ones. Zigbee2MQTT
/// reads the device's state after two seconds.
pub(crate) const MQTT_BRIDGE_REFRESH: Duration = Duration::from_secs(10);
/// Maximum number of bridges whose state is kept. A store has one bridge per radio.
pub(crate) const MQTT_BRIDGES_MAX: usize = 64;
/// Maximum number of availability notices and retained messages that wait until their device has a twin. A new box
/// receives a whole store's messages at once.
pub(crate) const MQTT_WAITING_MAX: usize = 4096;
/// Maximum number of topic levels that a name placeholder at the start of a topic can match. The agent needs one
/// subscription for each possible number of levels.
pub(crate) const MQTT_NAME_LEVELS_MAX: usize = 4;
/// Maximum size of the maps that are copied to the box's `reported`. The self-test needs the rest of that section's 32
/// KiB.
pub(crate) const REPORTED_MAPS_BYTES_MAX: usize = 20 << 10;
/// Maximum number of members of the reported maps, which leaves room within a section's 1,024 members.
pub(crate) const REPORTED_MAPS_MEMBERS_MAX: usize = 900;

/// How long a request that asks for a signature check waits for the content's download. Shorter than the usual timeouts
/// of HTTP clients.
pub(crate) const CONTENT_WAIT: Duration = Duration::from_secs(20);

/// Largest size of the installers file, and of a line on the root unit's socket.
pub(crate) const INSTALL_FILE_BYTES_MAX: u64 = 256 << 10;
/// Default timeout of an installer's command: enough to flash a controller over a serial line.
pub(crate) const INSTALL_TIMEOUT: Duration = Duration::from_mins(30);
/// A new version of the agent must reconnect within this time, unless its installer has a `timeout`.
pub(crate) const TRIAL_TIMEOUT: Duration = Duration::from_mins(5);
/// Time that the root unit gets in addition to the command's timeout, to copy and verify the file.
pub(crate) const ROOT_COPY_TIME: Duration = Duration::from_mins(15);
/// Maximum size of a content file, and therefore of a file that the root unit accepts.
pub(crate) const INSTALLED_BYTES_MAX: u64 = 4 << 30;
/// Number of trailing characters of a command's output that fit into a rejection, beside the exit status.
pub(crate) const OUTPUT_END_CHARS: usize = 140;
/// Maximum size of a command's output file: thousands of lines, yet a small part of a small flash disk.
pub(crate) const OUTPUT_BYTES_MAX: u64 = 1 << 20;
/// Number of trailing bytes that are kept when the output file is full.
pub(crate) const OUTPUT_KEPT_BYTES: u64 = 64 << 10;
/// Longest wait for the end of a failed command's output. A service that the command has started may keep the pipe
/// open.
pub(crate) const OUTPUT_WAIT: Duration = Duration::from_secs(5);
/// Maximum length of a file name on Linux.
pub(crate) const FILE_NAME_BYTES_MAX: usize = 255;
/// Time by which systemd's stop timeout is extended while an installation finishes. Equals systemd's default for a
/// whole stop.
pub(crate) const STOP_EXTENSION: Duration = Duration::from_secs(90);
/// Interval at which the agent retries topic filters that the broker has refused.
pub(crate) const MQTT_RESUBSCRIBE: Duration = Duration::from_secs(30);

/// Maximum number of unserved devices that have sent only events, and that the box tracks until the node has answered
/// those events. If the set is full, a device is not tracked until it sends an event while there is room.
pub(crate) const EVENT_SENDERS_MAX: usize = 1024;

/// Maximum retry delay for an installation whose command could not be started. Also the timeout for writing an
/// installation's report to the outbox.
pub(crate) const INSTALL_RETRY: Duration = Duration::from_secs(30);

/// Maximum size of a request that carries the readings of a device that has left the site. It is small because the
/// request shares the control stream with price changes.
pub(crate) const FORMER_READINGS_BYTES_MAX: usize = 32 * 1024;

/// Timeout for exporting the last trace spans at shutdown. While the store is offline, a restart must not wait for the
/// collector.
pub(crate) const SPAN_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
