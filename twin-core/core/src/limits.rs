//! Every bound of the twin, with its reason. Sizes are in bytes of compact JSON unless said otherwise. A section fits also where it is
//! within its size as Azure IoT Hub counts it ([`hub_len`](crate::json::hub_len)).

use std::time::Duration;

/// Longest twin id. Azure IoT Hub's bound, so that ids can be taken over.
pub const TWIN_ID_BYTES_MAX: usize = 128;
/// Longest site id. Site ids are metric labels and file names, hence short.
pub const SITE_ID_BYTES_MAX: usize = 64;
/// Longest gateway name.
pub const GATEWAY_NAME_BYTES_MAX: usize = 64;
/// Longest name of an admin token.
pub const TOKEN_NAME_BYTES_MAX: usize = 64;
/// Longest id of a change of many twins.
pub const CHANGE_ID_BYTES_MAX: usize = 64;
/// Longest name of a rule, filter, series, sink or reminder.
pub const DEFINITION_NAME_BYTES_MAX: usize = 64;
/// Longest method or event name.
pub const NAME_BYTES_MAX: usize = 128;

/// Largest `tags` section.
pub const TAGS_BYTES_MAX: usize = 8 * 1024;
/// Largest `desired` section.
pub const DESIRED_BYTES_MAX: usize = 32 * 1024;
/// Largest `reported` section.
pub const REPORTED_BYTES_MAX: usize = 32 * 1024;
/// Deepest nesting below the section's own object: `{"a": 1}` has depth 1. Azure IoT Hub says 10 and takes objects in as many.
pub const DEPTH_MAX: usize = 11;
/// Deepest nesting of arrays and objects that is read at all, from JSON or from a frame. Document rules are stricter;
/// this one bounds recursion, and payloads.
pub const NESTING_MAX: usize = 64;
/// Longest key.
pub const KEY_BYTES_MAX: usize = 1024;
/// Longest string value: the largest document of AWS IoT's shadows. Azure IoT Hub has 4 KiB.
pub const STRING_BYTES_MAX: usize = 8 * 1024;
/// Integers lie within +- this, so that every one is exact in a double and in JavaScript.
pub const INTEGER_MAX: i64 = 1 << 52;
/// Most nodes (object members and array elements, at any depth) in a section: bounds the metadata, and the memory of nodes and of gateways, which
/// keep `desired` of their devices as a tree. Two bytes of JSON take 50 there, and a page of twins has a thousand of them.
pub const NODES_MAX: usize = 1024;

/// Largest payload of a method call that goes to a gateway, and of what a gateway sends: an event, and the answer to a call.
pub const PAYLOAD_BYTES_MAX: usize = 32 * 1024;
/// Largest payload of any event. Devices that speak MQTT send messages of 256 KiB, as to Azure IoT Hub; a body that becomes one text may
/// have an escape for every second character.
pub const EVENT_BYTES_MAX: usize = 640 * 1024;
/// Payload size above which an event is committed apart from earlier turns of its batch, which leaves room in its entry for a hook's rows.
pub const LARGE_EVENT_BYTES: usize = 128 * 1024;
/// Largest payload of a method call to such a device, and of its answer. Azure IoT Hub's bound.
pub const CALL_BYTES_MAX: usize = 128 * 1024;
/// Longest reason for an offline device or an unknown value: one line on a screen.
pub const AVAILABILITY_REASON_BYTES_MAX: usize = 200;
/// Longest name of a part that several offline devices share, which also names their alarm.
pub const AVAILABILITY_CAUSE_BYTES_MAX: usize = 96;
/// Unknown values that a twin lists. A device with more has an obvious fault.
pub const UNKNOWN_VALUES_MAX: usize = 32;
/// Declarations of availability in one request.
pub const DECLARATIONS_MAX: usize = 512;
/// Longest text that a hub keeps of a device: the id of its model, and the reason for its status.
pub const NOTE_BYTES_MAX: usize = 512;
/// Largest payload of an alarm: it says what is wrong, it is no log file. Small, so that the share of each budget that is kept for
/// alarms holds many.
pub const ALARM_PAYLOAD_BYTES_MAX: usize = 4 * 1024;
/// Most path operations in one report. A section has no more nodes than this.
pub const OPS_MAX: usize = NODES_MAX;
/// Longest reason given with a rejection.
pub const REASON_BYTES_MAX: usize = 1024;

/// Most gateways whose marks a twin keeps: a device is rarely in reach of more base stations.
pub const MARKS_MAX: usize = 16;
/// Removed keys of `desired` that are remembered for deltas; beyond, the delta floor rises. A device of Azure's that was away learns of these
/// alone what is gone. A hundred bytes each, and nothing for a twin that lost none.
pub const GRAVES_MAX: usize = 256;
/// Bytes of the keys of those removed paths: long keys must not make the row of `desired` larger than the section.
pub const GRAVES_BYTES_MAX: usize = 8 * 1024;

/// Bytes of the paths that may be written while a restore holds a device: more than a thousand properties.
pub const HELD_WRITES_BYTES_MAX: usize = 32 * 1024;
/// Rejections kept per twin, oldest out first.
pub const REJECTIONS_MAX: usize = 16;
/// Bytes of the paths and reasons of those rejections; oldest out first as well.
pub const REJECTIONS_BYTES_MAX: usize = 16 * 1024;
/// Alarms kept per twin for reading, oldest out first. Observers hear of all.
pub const ALARMS_MAX: usize = 16;
/// Bytes of the names and payloads of those alarms; oldest out first as well.
pub const ALARMS_BYTES_MAX: usize = 16 * 1024;
/// Changes of `tags` and `desired` that a twin's history keeps, oldest out first.
pub const HISTORY_ENTRIES_MAX: usize = 32;
/// Bytes of a history's row as it is stored; oldest out first as well. Each change of the twin writes the whole row.
pub const HISTORY_BYTES_MAX: usize = 4 * 1024;
/// Stored bytes of the values that are kept of a section where a change is too large for the history: one such change leaves most others.
pub const HISTORY_SHORT_VALUES_BYTES_MAX: usize = 256;
/// Stored bytes of the names of the properties that are left out then.
pub const HISTORY_SHORT_NAMES_BYTES_MAX: usize = 256;
/// Divisor that gives the share of each budget between a gateway and the disk that is kept for alarms, or comes on top for them: the
/// outbox's bytes, a session's credit, the bytes admitted to a node, its dirty rows, its log, its reserve of disk. An alarm of usual
/// size has 200 bytes, so the smallest of these shares holds hundreds.
pub const ALARM_RESERVE_PART: u64 = 16;
/// Method calls of one twin that wait for an answer.
pub const OPEN_CALLS_MAX: usize = 8;

/// A gateway that has had no session for so long no longer keeps its devices from others; and a device that a gateway heard within
/// this time is in its reach. Longer than a node's or a box's restart takes, and short enough that nobody drives to the store.
pub const TAKEOVER_AFTER: Duration = Duration::from_secs(60);

/// Retry time of a takeover that waits for another gateway's backlog. Short beside the interval of heartbeats, which end the wait.
pub const TAKEOVER_RETRY_MS: u64 = 1000;

/// Longest idempotency key: a UUID has 36 characters.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// Idempotency keys that a twin remembers of changes, and as many of method calls: what its clients may be in doubt about at a time.
/// About 100 bytes each, in a row that reports do not write.
pub const IDEMPOTENCY_KEYS_MAX: usize = 8;
/// Largest answer of a method call with a key that is kept for its repeats, in bytes; of a larger one the status is kept. Eight of them
/// are in a row that reports do not write.
pub const CALL_ANSWER_KEPT_BYTES_MAX: usize = 1024;
/// A key is remembered for at least this long, by the owner's monotonic clock: longer than a client's retries go on while nodes
/// restart, and short enough that eight changes in it are rare.
pub const IDEMPOTENCY_KEPT_MIN: Duration = Duration::from_secs(5 * 60);

/// Default budget of a node's grains, in bytes: some 100,000 twins.
pub const GRAIN_BYTES_MAX: u64 = 160 * 1024 * 1024;
/// Memory of a grain besides its twin: its state, its lock, and its slot in a table that is partly empty.
pub const GRAIN_OVERHEAD_BYTES: usize = 256;
/// Memory of an existing twin besides its rows and its struct: names, the hot row's spare room, and the allocator's rounding.
pub const TWIN_OVERHEAD_BYTES: usize = 384;
/// Memory that a byte of a row takes once it is decoded, roughly.
pub const DECODED_BYTES_PER_ROW_BYTE: usize = 4;
/// Memory that a hook is assumed to keep for a twin.
pub const HOOK_STATE_BYTES: usize = 512;
/// A grain's memory is counted in steps of this size, so that most reports do not touch the shared count.
pub const GRAIN_BYTES_STEP: usize = 64;
/// Bytes of messages admitted to a node's grains and not yet answered; beyond, `busy`.
pub const ADMITTED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most turns of a batch before what they changed goes to be committed: until then their grains are held.
pub const TURNS_MAX: usize = 64;
/// Bytes of changed rows after which it goes at once, however few turns.
pub const TURNS_BYTES_MAX: usize = 96 * 1024;
/// Most twins of a transaction: all of their grains must be free at one moment.
pub const TRANSACTION_TWINS_MAX: usize = 32;
/// Most bytes that a transaction writes, with its histories and its items for sinks. They are one entry of the log.
pub const TRANSACTION_BYTES_MAX: usize = 512 * 1024;
// With the keys of its rows, a transaction is no larger than the largest event, which fits into an entry.
const _: () = assert!(TRANSACTION_BYTES_MAX + TRANSACTION_TWINS_MAX * 4 * 1024 <= EVENT_BYTES_MAX);

/// Most bytes of a twin's record of the properties that were written while changes were open: several hundred paths.
pub const LATER_WRITES_BYTES_MAX: usize = 8 * 1024;

/// Stands before the text of a token of scope `edit` where that is hashed. No UTF-8 text has this byte, so no node's check matches the hash.
pub const EDIT_TOKEN_HASH_PREFIX: u8 = 0xfe;
