//! All limits of rules, filters, series, reminders, alarms and behaviours, each with its reason. Sizes are in bytes of
//! compact JSON.

use std::time::Duration;

use twin_core::knob::Knob;
use twin_core::limits::UNKNOWN_VALUES_MAX;
use twin_core::limits::{ALARM_PAYLOAD_BYTES_MAX, EVENT_BYTES_MAX, LARGE_EVENT_BYTES, TURNS_BYTES_MAX};
use twin_core::numbers::WallTime;
use twin_mapping::limits::{DEVICE_ENTRIES_MAX, POINTER_BYTES_MAX};

const SECOND_MS: u64 = 1000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// Maximum number of rules. Every rule that selects a twin is evaluated in each of the twin's turns.
pub const RULES_MAX: usize = 64;
/// Maximum number of filters.
pub const FILTERS_MAX: usize = 32;
/// Maximum number of series.
pub const SERIES_MAX: usize = 16;
/// Maximum number of sinks. A turn may write an item for each sink.
pub const SINKS_MAX: usize = 8;
/// Maximum size of one definition.
pub const DEFINITION_BYTES_MAX: usize = 32 * 1024;
/// Maximum total size of all definitions, which are stored together in one row.
pub const DEFINITIONS_BYTES_MAX: usize = 256 * 1024;
/// Longest duration in a rule or reminder: ten years.
pub const DURATION_MS_MAX: u64 = 3660 * DAY_MS;

/// Maximum number of properties that a rule writes. The twin's agenda records each of them while the rule is active.
pub const RULE_PROPERTIES_MAX: usize = 8;
/// Maximum combined size of a rule's `desired` and `otherwise`, counting each property's full path.
pub const RULE_PATCHES_BYTES_MAX: usize = 512;
/// Minimum `silentFor`. Failovers and reconnections take seconds, and must not count as silence.
pub const SILENCE_MS_MIN: u64 = 10 * SECOND_MS;
/// A device's last-heard time is stored at intervals of `silentFor` divided by this number, so a silence alarm can be
/// late by up to that interval.
pub const SILENCE_PRECISION_DIVISOR: u64 = 10;
/// Time that a gateway must be connected before its devices count as silent, unless `silentFor` is shorter. The gateway
/// may be sending a backlog.
pub const GATEWAY_SETTLE_MS: u64 = 5 * MINUTE_MS;
/// Time that a gateway must be offline before its site gets an alarm, unless `silentFor` is shorter.
pub const GATEWAY_OFFLINE_MS: u64 = MINUTE_MS;
/// Time that a gateway, or a device that declares its availability, must be offline before an alarm opens without any
/// rule. Longer than a restart takes.
pub const OFFLINE_ALARM_MS: u64 = 5 * MINUTE_MS;
/// Number of transitions of a rule, per twin and [`FLAPPING_WINDOW_MS`], after which the rule counts as flapping and
/// stays active. Bounds feedback loops through the device.
pub const FLAPPING_TRANSITIONS: u8 = 10;
/// The window of [`FLAPPING_TRANSITIONS`], and the quiet time that ends flapping.
pub const FLAPPING_WINDOW_MS: u64 = MINUTE_MS;
/// Age above which a report is part of a backlog.
pub const BACKLOG_AGE_MS: u64 = MINUTE_MS;
/// Time without a report after which a backlog is considered drained.
pub const BACKLOG_QUIET_MS: u64 = 10 * SECOND_MS;
/// Maximum number of alarms that rules may open or clear in one turn. Remaining rules are evaluated in an immediate
/// wake-up.
pub const TURN_TRANSITIONS_MAX: usize = 10;

/// Maximum number of reminders per twin.
pub const REMINDERS_MAX: usize = 256;
/// Maximum number of reminders that fire in one turn.
pub const TURN_REMINDERS_MAX: usize = 16;
/// Maximum total size of the payloads of a twin's reminders.
pub const REMINDER_PAYLOADS_BYTES_MAX: usize = TURN_REMINDERS_MAX * REMINDER_PAYLOAD_BYTES_MAX;
/// Minimum period of a reminder, since each firing costs a commit.
pub const REMINDER_PERIOD_MS_MIN: u64 = 10 * SECOND_MS;
/// Largest payload of a reminder.
pub const REMINDER_PAYLOAD_BYTES_MAX: usize = 512;

/// Maximum number of open alarms that a device itself has raised. Raising one more clears the device's oldest alarm.
pub const DEVICE_ALARMS_MAX: usize = 16;
/// Maximum number of cleared alarms that a twin or a site keeps. A complete alarm history requires a sink.
pub const CLEARED_ALARMS_MAX: usize = 8;
/// Maximum size of the details stored in an alarm's rows. Sinks and observers still receive the whole payload of a
/// device's alarm.
pub const ALARM_DETAILS_BYTES_MAX: usize = 256;

/// Maximum number of series per twin. If more series select a twin, only the first series in name order are recorded.
pub const TWIN_SERIES_MAX: usize = 4;
/// Number of points that a series without `keep` retains, and that a read without a range returns: a day at the default
/// step.
pub const SERIES_POINTS_MAX: usize = 288;
/// Number of steps in a block. Stored keys depend on this value.
pub const BLOCK_STEPS: i64 = 288;
/// Maximum number of blocks that `keep` may span: three years at the default step.
pub const SERIES_BLOCKS_MAX: u64 = 1100;
/// Maximum value of a series' `decimals`.
pub const SERIES_DECIMALS_MAX: u8 = 6;
/// Maximum number of points in one read: a year at the default step, in 5 MB of JSON.
pub const SERIES_READ_POINTS_MAX: usize = 110_000;
/// Default step of a series.
pub const SERIES_STEP_MS: u64 = 5 * MINUTE_MS;
/// The allowed range of a series' step.
pub const SERIES_STEPS_MS: std::ops::RangeInclusive<u64> = 10 * SECOND_MS..=DAY_MS;

/// Maximum number of properties in a sink's `readings`.
pub const READINGS_MAX: usize = 16;
/// Maximum length of a property's name or text value in a sink's reading. A longer name is refused, and a longer value
/// is omitted.
pub const READING_BYTES_MAX: usize = 200;
/// Earliest time that a device may give a reading: the beginning of 2001. A clock that was never set starts in 1970,
/// 1980 or 2000.
pub const READING_TIME_MIN: WallTime = WallTime::new(978_307_200_000);
/// Furthest that a reading's time may lie in the future. Allows for clock drift, but not for a local time that is
/// mislabelled as UTC.
pub const READING_AHEAD_MAX: Duration = Duration::from_mins(10);
/// Longest topic template of an MQTT sink.
pub const TOPIC_BYTES_MAX: usize = 256;
/// Largest event payload in a sink's item. A larger payload is omitted and marked as cut.
pub const ITEM_PAYLOAD_BYTES_MAX: usize = 8 * 1024;

/// Maximum number of properties in an edit: as many as a rule may write.
pub const EDIT_PROPERTIES_MAX: usize = RULE_PROPERTIES_MAX;
/// Maximum size of an edit in MessagePack, including the values that it replaces and its guards. Edits are stored on
/// the box's flash and in the site's list of edits.
pub const EDIT_BYTES_MAX: usize = 4 * 1024;
/// Maximum number of edits that a box queues for a twin. The box stores them in one row.
pub const QUEUED_EDITS_MAX: usize = 64;
/// Interval at which a box saves a running timer of a rule. A reboot delays the timer by up to this much, and each save
/// wears the flash.
pub const TIMER_SAVE_MS: u64 = MINUTE_MS;
/// Maximum duration of a box's long poll for changed definitions. Shorter than the ten-second timeout of a gateway's
/// requests.
pub const WATCH_MS: u64 = 8 * SECOND_MS;
/// Length of a twin's edit queue on a box at which people's edits are refused. The rest of the queue is reserved for
/// rules' edits.
pub const PEOPLES_EDITS_MAX: usize = 48;
/// Maximum number of behaviour turns that a box queues for a twin, counting only turns that produce an alarm, an event
/// or messages. Such turns cannot be merged, and must leave room for changes of `desired`.
pub const QUEUED_EFFECTS_MAX: usize = 32;
/// Maximum bytes of a behaviour's code in one response to a box. On a slow link, a response of this size delays desired
/// changes by a fifth of a second.
pub const CODE_RESPONSE_BYTES_MAX: usize = 64 * 1024;
/// Number of settled edits that a box keeps per twin, with their idempotency keys. A twin in the cluster keeps the same
/// number of keys.
pub const SETTLED_EDITS_KEPT: usize = 8;
/// Maximum number of a device's answers to one revision that a box holds back while it has pending edits: enough to
/// reject each property of two edits, plus one acknowledgement.
pub const HELD_ANSWERS_MAX: usize = 2 * EDIT_PROPERTIES_MAX + 1;
/// Maximum number of edits in one request from a box, so that they fit into a gateway's feature request.
pub const REQUEST_EDITS_MAX: usize = 32;
/// Maximum number of twins in one sync. Even with the maximum number of definitions, these twins' assignments fill only
/// a quarter of a frame.
pub const SYNC_TWINS_MAX: usize = 256;
/// Maximum number of edit marks per twin. A mark records the latest edit from one run of a box. A store has about ten
/// boxes, and a twin is edited by one or two.
pub const EDIT_MARKS_MAX: usize = 16;
/// Maximum number of edit marks for a single box, so that its restarts do not evict another box's mark.
pub const GATEWAY_EDIT_MARKS_MAX: usize = 2;
/// Maximum length of the explanation that an edit mark stores for an overruled edit.
pub const OVERRULING_CHARS_MAX: usize = 200;
/// Maximum size of a cluster-side value that is copied into the record of an edit.
pub const RECORDED_VALUE_BYTES_MAX: usize = 256;
/// Maximum number of editable properties in a site's edit policy, and also of its guard properties. Each edit carries
/// the values of all guards.
pub const POLICY_PATHS_MAX: usize = 16;
/// Maximum length of the JSON pointer of an editable property or a guard.
pub const POLICY_POINTER_BYTES_MAX: usize = 128;
/// The allowed range of the time for which an offline box honours tokens. A revoked token works in an offline store for
/// that long.
pub const OFFLINE_FOR_MS: std::ops::RangeInclusive<u64> = 60 * MINUTE_MS..=7 * DAY_MS;
/// Interval at which a box saves how long it has been offline. Each restart adds one interval to the saved offline
/// time, so that restarts cannot prolong a token's validity.
pub const TERMS_SAVE_MS: u64 = 10 * MINUTE_MS;

/// Maximum number of behaviours.
pub const BEHAVIOURS_MAX: usize = 16;
/// Largest output of a behaviour's turn.
pub const OUTPUT_BYTES_MAX: usize = 32 * 1024;
/// Maximum size of the behaviour state of one twin: enough for the ids of a thousand devices. Each turn rewrites the
/// whole state.
pub const STATE_BYTES_MAX: usize = 16 * 1024;
/// Maximum length of the behaviour error that a twin stores.
pub const ERROR_BYTES_MAX: usize = 640;
/// Maximum number of open alarms of a twin's behaviour. All these alarms are cleared in one turn when the behaviour is
/// removed.
pub const BEHAVIOUR_ALARMS_MAX: usize = 8;
/// Shortest delay of a reminder that a behaviour sets, so that a twin cannot keep a runner busy by itself.
pub const BEHAVIOUR_REMINDER_MS_MIN: u64 = SECOND_MS;
/// Maximum number of changes to `desired` that a twin's behaviour may make in response to reports within
/// [`DESIRED_WRITES_WINDOW_MS`]. Bounds feedback loops through the device.
pub const DESIRED_WRITES_MAX: u16 = 60;
/// The window of [`DESIRED_WRITES_MAX`].
pub const DESIRED_WRITES_WINDOW_MS: u64 = MINUTE_MS;

/// Maximum number of messages that one turn sends.
pub const TURN_MESSAGES_MAX: usize = 16;
/// Maximum length of a chain in which each message causes the next. Breaks message loops between twins.
pub const MESSAGE_HOPS_MAX: u8 = 8;
/// Maximum number of messages that descend from one cause. Stops message storms, which grow too fast for the hop limit
/// alone.
pub const MESSAGE_DESCENDANTS_MAX: u16 = 256;
/// Largest payload of a mailbox item. A larger message is refused; a larger event or change is marked as cut.
pub const MAIL_PAYLOAD_BYTES_MAX: usize = 16 * 1024;
/// Size of a site's mailbox, or of its queue of messages to other sites, at which turns that send messages are
/// postponed.
pub static MAILBOX_BYTES_MAX: Knob = Knob::new(4 * 1024 * 1024);
/// Mailbox size at which events, reminders and external messages must wait. The remaining space is reserved for the
/// messages that their turns send.
pub fn mailbox_refuse_bytes() -> u64 {
    MAILBOX_BYTES_MAX.get() / 4 * 3
}
/// Mailbox size at which a twin's changes are no longer queued individually, but merged into one later turn.
pub fn mailbox_merge_bytes() -> u64 {
    MAILBOX_BYTES_MAX.get() / 2
}
/// Pause before a cause that found no room in the mailbox is retried.
pub const MAIL_RETRY_MS: u64 = SECOND_MS;
/// Time after which a postponed turn fails. Twins that fill each other's mailbox would otherwise wait forever.
pub const POSTPONE_MS_MAX: u64 = MINUTE_MS;

/// Maximum total size of the idempotency keys and responses that a twin keeps for its calls. Enough for a sustained
/// rate of over 300 small calls a second.
pub const KEPT_CALLS_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The equivalent of [`KEPT_CALLS_BYTES_MAX`] on a box, which rewrites the kept calls whenever it saves the twin's
/// state. Enough for a sustained rate of about two small calls a second.
pub const STORE_KEPT_CALLS_BYTES_MAX: usize = 96 * 1024;
/// Storage overhead of a kept call, in addition to its key and response.
pub const KEPT_CALL_OVERHEAD_BYTES: usize = 80;
/// Kept calls are grouped into time buckets of this length, and each bucket expires as a whole. A lookup reads one row
/// per bucket in which the twin was called.
pub const KEPT_CALLS_STEP_MS: u64 = MINUTE_MS;
/// Maximum number of outstanding method invocations by one twin's behaviour. Leaves half of the twin's limit on open
/// method calls to other callers.
pub const INVOCATIONS_MAX: usize = 4;
/// Default time for a device to answer an invocation.
pub const INVOCATION_TIMEOUT_MS: u64 = 30 * SECOND_MS;
/// The allowed range of an invocation's timeout, the same as in the REST API.
pub const INVOCATION_TIMEOUTS_MS: std::ops::RangeInclusive<u64> = SECOND_MS..=5 * MINUTE_MS;
/// Grace period after an invocation's timeout, after which its outcome counts as lost, as happens in a failover.
pub const INVOCATION_GRACE_MS: u64 = 5 * SECOND_MS;

/// Maximum number of roles. Few roles are needed, since a role with patterns can serve all stores.
pub const ROLES_MAX: usize = 128;

/// Maximum number of notification policies. Every policy is checked for each open alarm.
pub const POLICIES_MAX: usize = 32;

/// Maximum number of periods in a rule's `during`: two for each day of the week, and a few to spare.
pub const PERIODS_MAX: usize = 16;

/// Interval at which a rule that waits for a period of its `during` schedule is re-evaluated, since the UTC offset may
/// change or the wall clock may be adjusted. Offsets change only at multiples of this interval.
pub const SCHEDULE_CHECK_S: i64 = 15 * 60;

/// Maximum length of a note on an alarm.
pub const NOTE_CHARS_MAX: usize = 500;

/// Maximum length of a deleted twin's title in the site's record.
pub const TITLE_BYTES_MAX: usize = 200;

/// Time after which the acknowledgement of a critical alarm expires. If the alarm is still open, it then escalates
/// again, and can be acknowledged again.
pub const ACKNOWLEDGEMENT_MS: u64 = 4 * 60 * MINUTE_MS;
/// Time after which an acknowledgement through an e-mail link expires, at any severity. A mail scanner may have
/// followed the link.
pub const LINK_ACKNOWLEDGEMENT_MS: u64 = 60 * MINUTE_MS;

/// Stored size of an alarm or an item, including its key but not its details or payload.
const RECORD_BYTES: usize = 600;
const ALARM_BYTES: usize = RECORD_BYTES + ALARM_DETAILS_BYTES_MAX;
/// Number of rows written when an alarm is cleared: one for each sink, and one each for the alarm list, the site's
/// record and notifications.
const ALARM_ROWS: usize = SINKS_MAX + 3;
const TWIN_ALARMS: usize = RULES_MAX + DEVICE_ALARMS_MAX + BEHAVIOUR_ALARMS_MAX + 4;
const AGENDA_BYTES: usize = (TWIN_ALARMS + CLEARED_ALARMS_MAX) * (ALARM_BYTES - 200)
    + RULES_MAX * (RULE_PATCHES_BYTES_MAX + 400)
    + REMINDERS_MAX * 88
    + REMINDER_PAYLOADS_BYTES_MAX
    + EDIT_MARKS_MAX * (4 * OVERRULING_CHARS_MAX + 120)
    + STATE_BYTES_MAX
    + ERROR_BYTES_MAX
    + INVOCATIONS_MAX * 400
    + RULES_MAX * 150
    + WATCH_BYTES
    + 400;
const EVENT_ITEMS_BYTES: usize = SINKS_MAX * (RECORD_BYTES + ITEM_PAYLOAD_BYTES_MAX);
const ENTRY_BYTES: usize = 1024 * 1024;

// A proposal larger than the maximum log entry size would break the commit chain. These assertions cover the three
// largest kinds of turn.
const _: () = {
    let head_and_hot = 150 * 1024;
    let other_rows = 130 * 1024;
    // Case 1: a large event. Its turn is committed alone, and rule evaluation is deferred.
    let items_without_payload = (SINKS_MAX + 1) * RECORD_BYTES;
    assert!(EVENT_BYTES_MAX + head_and_hot + AGENDA_BYTES + items_without_payload < ENTRY_BYTES);
    // Case 2: an ordinary turn, at the end of a full batch. Reminders and a device's alarm take fewer bytes than
    // `event`.
    let transitions = (TURN_TRANSITIONS_MAX + BEHAVIOUR_ALARMS_MAX + 7) * ALARM_ROWS * ALARM_BYTES;
    let event = 176 * 1024;
    // Only a small event payload is copied into sink items and mailbox items.
    let small_event = ITEM_PAYLOAD_BYTES_MAX + EVENT_ITEMS_BYTES + MAIL_PAYLOAD_BYTES_MAX + RECORD_BYTES;
    assert!(LARGE_EVENT_BYTES + items_without_payload + MAIL_PAYLOAD_BYTES_MAX < event);
    assert!(MESSAGE_BYTES_MAX + items_without_payload + MAIL_PAYLOAD_BYTES_MAX < small_event);
    assert!(small_event + MESSAGE_EFFECTS_BYTES < event);
    assert!(OUTPUT_BYTES_MAX + EVENT_ITEMS_BYTES + 2 * TURN_MESSAGES_MAX * RECORD_BYTES < event);
    assert!(2 * (SINKS_MAX + 1) * (RECORD_BYTES + ALARM_PAYLOAD_BYTES_MAX) < event);
    assert!(TURN_REMINDERS_MAX * (SINKS_MAX + 2) * (RECORD_BYTES + REMINDER_PAYLOAD_BYTES_MAX) < event);
    assert!(TURNS_BYTES_MAX + head_and_hot + other_rows + AGENDA_BYTES + transitions + event < ENTRY_BYTES);
    // Case 3: a twin's deletion. Its turn is committed alone, and clears all the twin's alarms.
    assert!(TWIN_ALARMS * ALARM_ROWS * ALARM_BYTES < ENTRY_BYTES);
};

/// Maximum number of templates: one for each kind of device, and a few for regions.
pub const TEMPLATES_MAX: usize = 64;
/// Maximum number of devices that one template can admit in a site. Higher than the number of devices that one gateway
/// serves, but bounded because counting the admitted devices takes a scan.
pub const ADMITTED_MAX: i64 = 20_000;
/// Maximum length of a template's titles, units and labels, which appear in the console's tiles.
pub const TITLE_CHARS_MAX: usize = 64;
/// Longest instruction of an alarm, which is read on a phone.
pub const INSTRUCTION_CHARS_MAX: usize = 400;
/// Maximum number of predefined actions of an alarm, so that they fit on a phone's screen beside the alarm's chart.
pub const ACTIONS_MAX: usize = 4;
/// The languages allowed in `translations`: those that have a message catalogue.
pub const LANGUAGES: [&str; 4] = ["en", "de", "es", "zh"];
/// Maximum total size of the former limits of templates: a few hundred edits. The oldest are dropped first.
pub const FORMER_LIMITS_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of templates that a history entry names, so that the entry stays small.
pub const TEMPLATES_NAMED_MAX: usize = 3;

/// A reading measured more than this long before an alarm's condition began cannot end the alarm. A smaller difference
/// may be clock error.
pub(crate) const LATE_READING_MS: u64 = 5 * MINUTE_MS;

/// Minimum time between two alarms that late readings raise for one twin and rule. Also the time without a late reading
/// after which the rule's separate phase for late readings is discarded.
pub(crate) const HISTORY_QUIET_MS: u64 = 60 * MINUTE_MS;

/// Longest time for which the value of a late reading is assumed to have stayed unchanged: two intervals of an hourly
/// logger.
pub(crate) const HISTORY_GAP_MS: u64 = 120 * MINUTE_MS;

/// Maximum number of reports that a box uploads in one request for a twin that has left its site. The reports are
/// evaluated under the lock that all batches share.
pub const FORMER_READINGS_MAX: usize = 64;

/// Largest message that a template's map reads: as large as a twin's `reported`.
pub const MESSAGE_BYTES_MAX: usize = 32 * 1024;

/// Bytes reserved in a turn's log entry for the effects of a message's readings: enough for 256 short readings, or
/// fewer if they also go to sinks.
pub(crate) const MESSAGE_EFFECTS_BYTES: usize = 80 * 1024;

/// Size of a row that a reading adds, apart from its values.
pub(crate) const READING_ROW_BYTES: usize = 200;

/// Largest block of a series: 288 steps with two floats each.
pub(crate) const BLOCK_BYTES: usize = 7 * 1024;

/// Maximum size of the state kept about a device's messages: the timestamps of its properties, and the list of
/// properties that have no valid value.
const WATCH_BYTES: usize = 2 * DEVICE_ENTRIES_MAX * (POINTER_BYTES_MAX + 95) + UNKNOWN_VALUES_MAX * 210 + 400;

/// Period of silence after which a device counts as unwatched, if it declares no availability and has no `silentFor`
/// rule. Allows for one report a day, with an hour to spare.
pub const UNHEARD_MS_MAX: u64 = 25 * 3_600_000;

/// Highest upper limit, in °C, for which a temperature limit is binding without a watch. The limits of cold rooms are
/// lower, and those of thermostats higher. Templates also have limits for thermostats and batteries, which are meant
/// only for display.
pub(crate) const COLD_CELSIUS_MAX: f64 = 15.0;

/// Without a `limitRange`, a device's own temperature limit may be this much looser than its template's limit. A lost
/// minus sign or decimal point is further off.
pub(crate) const LOOSER_CELSIUS_MAX: f64 = 10.0;

/// The range of readings, in °C, that a watch treats as plausible by default. The error codes of probes, such as -127
/// and 85, lie outside.
pub(crate) const PLAUSIBLE_CELSIUS: std::ops::RangeInclusive<f64> = -45.0..=75.0;

/// Margin beyond a limit, in °C, within which a reading is always plausible by default.
pub(crate) const PLAUSIBLE_MARGIN_CELSIUS: f64 = 25.0;

/// Default `for` of a watch: longer than the temperature peak of a defrost cycle or a delivery of goods.
pub(crate) const WATCH_DELAY_MS: u64 = 15 * MINUTE_MS;

/// Maximum `for` of a watch, and of any rule that coverage accepts as guarding a limit. Also the delay before the lapse
/// `outside` opens an alarm.
pub const GUARD_DELAY_MS_MAX: u64 = 120 * MINUTE_MS;

/// Default `maxAge`: two intervals of an hourly sensor.
pub const MAX_AGE_MS: u64 = 120 * MINUTE_MS;

/// The allowed range of `maxAge`.
pub(crate) const MAX_AGES_MS: std::ops::RangeInclusive<u64> = SILENCE_MS_MIN..=DURATION_MS_MAX;

/// Default delay between a value exceeding its `maxAge` and the alarm. Long enough for an hourly sensor to report again
/// after an outage or a restore.
pub(crate) const SILENT_VALUE_DELAY_MS: u64 = 75 * MINUTE_MS;

/// Time for which a twin with a binding limit may have the lapse `pending` before an alarm opens, if no device table
/// lists the twin. The device may be a spare.
pub(crate) const UNLISTED_PENDING_MS: u64 = 14 * DAY_MS;

/// Retention period of a watch's series: a year, plus a margin so that the whole year is still available at an
/// inspection.
pub(crate) const WATCH_KEEP_MS: u64 = 400 * DAY_MS;

/// Longest step of an existing series that a watch adopts: half of the default `maxAge`.
pub(crate) const WATCH_STEP_MS_MAX: u64 = MAX_AGE_MS / 2;
