//! The twin's limits, each with its reason. Sizes are in bytes of compact JSON unless stated otherwise. A section is
//! also accepted if it is within its limit by Azure IoT Hub's way of counting ([`hub_len`](crate::json::hub_len)).

use std::time::Duration;

/// Longest twin id. The same as Azure IoT Hub's limit, so that its device ids can be migrated.
pub const TWIN_ID_BYTES_MAX: usize = 128;
/// Longest site id. Site ids are metric labels and file names, hence short.
pub const SITE_ID_BYTES_MAX: usize = 64;
/// Longest gateway name.
pub const GATEWAY_NAME_BYTES_MAX: usize = 64;
/// Longest name of an admin token.
pub const TOKEN_NAME_BYTES_MAX: usize = 64;
/// Maximum length of the id of a multi-twin change.
pub const CHANGE_ID_BYTES_MAX: usize = 64;
/// Longest name of a definition, such as a rule, filter, series, sink, template or behaviour, or of a reminder or call.
pub const DEFINITION_NAME_BYTES_MAX: usize = 64;
/// Longest name of a method, event or alarm.
pub const NAME_BYTES_MAX: usize = 128;

/// Largest `tags` section.
pub const TAGS_BYTES_MAX: usize = 8 * 1024;
/// Largest `desired` section.
pub const DESIRED_BYTES_MAX: usize = 32 * 1024;
/// Largest `reported` section.
pub const REPORTED_BYTES_MAX: usize = 32 * 1024;
/// Deepest nesting below the section's root object: `{"a": 1}` has depth 1. Azure IoT Hub's limit of 10 allows ten
/// nested objects, whose members have depth 11.
pub const DEPTH_MAX: usize = 11;
/// Deepest nesting of arrays and objects that the JSON and frame decoders accept. It bounds recursion and applies to
/// payloads; sections have the stricter `DEPTH_MAX`.
pub const NESTING_MAX: usize = 64;
/// Maximum length of a property key, in bytes.
pub const KEY_BYTES_MAX: usize = 1024;
/// Longest string value: the size of the largest AWS IoT shadow document. Azure IoT Hub allows 4 KiB.
pub const STRING_BYTES_MAX: usize = 8 * 1024;
/// Largest magnitude of an integer, so that every integer is exact in a double and in JavaScript.
pub const INTEGER_MAX: i64 = 1 << 52;
/// Maximum number of tree nodes (object members and array elements, at any depth) in a section. Bounds the metadata,
/// and the memory of cluster nodes and of gateways, which hold their devices' `desired` as a tree. Byte limits alone
/// are not enough: two bytes of JSON can take 50 bytes in a tree, and a page of results has a thousand twins.
pub const NODES_MAX: usize = 1024;

/// Largest payload of a method call to a gateway, and of a gateway's events and method responses.
pub const PAYLOAD_BYTES_MAX: usize = 32 * 1024;
/// Largest payload of any event. MQTT devices may send messages of 256 KiB, as with Azure IoT Hub, and a body that is
/// converted to a JSON string may need an escape for every second character.
pub const EVENT_BYTES_MAX: usize = 640 * 1024;
/// Payload size above which an event is committed separately from the earlier turns of its batch. That leaves room in
/// the event's log entry for a hook's rows.
pub const LARGE_EVENT_BYTES: usize = 128 * 1024;
/// Largest payload of a method call to an MQTT device, and of its response. The same as Azure IoT Hub's limit.
pub const CALL_BYTES_MAX: usize = 128 * 1024;
/// Maximum length of the text that explains why a device is offline or a value is unknown. Short enough to display on
/// one line.
pub const AVAILABILITY_REASON_BYTES_MAX: usize = 200;
/// Longest name of a failed component, such as a bus, that has taken several devices offline. The name also identifies
/// their shared alarm.
pub const AVAILABILITY_CAUSE_BYTES_MAX: usize = 96;
/// Maximum number of reported properties that a twin lists as having no valid value. A device with more is obviously
/// faulty, so a complete list is not needed.
pub const UNKNOWN_VALUES_MAX: usize = 32;
/// Maximum number of availability declarations in one request.
pub const DECLARATIONS_MAX: usize = 512;
/// Maximum length of a device's model id, and of its status reason (why it was enabled or disabled).
pub const NOTE_BYTES_MAX: usize = 512;
/// Largest payload of an alarm. Kept small, so that many alarms fit into the alarm reserve of each budget.
pub const ALARM_PAYLOAD_BYTES_MAX: usize = 4 * 1024;
/// Maximum number of path operations in one report or delta. Equal to the maximum number of nodes in a section.
pub const OPS_MAX: usize = NODES_MAX;
/// Maximum length of the reason that a device gives when it rejects a desired value.
pub const REASON_BYTES_MAX: usize = 1024;

/// Maximum number of gateways for which a twin stores high-water marks. A device is rarely in range of more base
/// stations than this.
pub const MARKS_MAX: usize = 16;
/// Maximum number of tombstones (removed keys of `desired`) stored for deltas; beyond that, the delta floor rises. An
/// Azure device that was offline learns of removals only from tombstones. Each takes about a hundred bytes, and a twin
/// without removals has none.
pub const TOMBSTONES_MAX: usize = 256;
/// Maximum total size of the keys in tombstones, so that long keys cannot make the `desired` row much larger than the
/// section.
pub const TOMBSTONES_BYTES_MAX: usize = 8 * 1024;

/// Maximum total size of the `desired` paths that a twin records as written while its device is held. (After a restore,
/// a held device keeps its newer values, and receives only the properties at these paths.) Enough for more than a
/// thousand properties.
pub const HELD_WRITES_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of rejections stored per twin. The oldest is evicted first.
pub const REJECTIONS_MAX: usize = 16;
/// Maximum total size of the paths and reasons of a twin's stored rejections. The oldest rejection is evicted first.
pub const REJECTIONS_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of alarms stored per twin. The oldest is evicted first. Observers receive all alarms regardless.
pub const ALARMS_MAX: usize = 16;
/// Maximum total size of the names and payloads of a twin's stored alarms. The oldest alarm is evicted first.
pub const ALARMS_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of changes of `tags` and `desired` in a twin's history. The oldest is evicted first.
pub const HISTORY_ENTRIES_MAX: usize = 32;
/// Largest encoded history row. The oldest entry is evicted first. Each change of the twin rewrites the whole row.
pub const HISTORY_BYTES_MAX: usize = 4 * 1024;
/// Maximum encoded size of the values that a shortened history entry keeps per section. Small, so that one oversized
/// change does not evict most other entries.
pub const HISTORY_SHORT_VALUES_BYTES_MAX: usize = 256;
/// Maximum encoded size of the list of properties that a shortened history entry omits.
pub const HISTORY_SHORT_NAMES_BYTES_MAX: usize = 256;
/// A budget divided by this number gives the capacity that is reserved for alarms. Depending on the budget, the reserve
/// is part of it or is added on top. Applies to the outbox's bytes, a session's credit, and a node's admitted bytes and
/// disk reserve. A typical alarm has 200 bytes, so the smallest reserve holds hundreds. The budgets for dirty rows and
/// the log use the storage crate's `ALARM_HEADROOM_PART` instead.
pub const ALARM_RESERVE_PART: u64 = 16;
/// Maximum number of method calls per twin that are waiting for a response.
pub const OPEN_CALLS_MAX: usize = 8;

/// How long a gateway can be without a session before other gateways may take over its devices. Also how long after a
/// device's last message a gateway considers the device to be in range. Longer than a restart of a node or a box, and
/// short enough that the takeover happens before anyone is sent to repair the gateway.
pub const TAKEOVER_AFTER: Duration = Duration::from_secs(60);

/// Retry delay of a takeover that waits for another gateway's backlog. Much shorter than the interval of that gateway's
/// heartbeats, which tell the node when the backlog has been delivered.
pub const TAKEOVER_RETRY_MS: u64 = 1000;

/// Longest idempotency key: a UUID has 36 characters.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 64;
/// Maximum number of idempotency keys that a twin stores for changes, and separately for method calls. This bounds the
/// number of requests per twin that clients can safely retry at one time. Each key takes about 100 bytes in the head
/// row, which reports do not write.
pub const IDEMPOTENCY_KEYS_MAX: usize = 8;
/// Largest response payload, in bytes, that is stored for retries of a method call with an idempotency key. For a
/// larger response, only the status is stored. The head row, which reports do not write, holds up to eight such
/// payloads.
pub const CALL_ANSWER_KEPT_BYTES_MAX: usize = 1024;
/// Minimum retention of an idempotency key, by the owner's monotonic clock. Longer than a client keeps retrying while
/// nodes restart, and short enough that a twin rarely gets eight changes within it.
pub const IDEMPOTENCY_KEPT_MIN: Duration = Duration::from_mins(5);

/// Default memory budget of a node's grains, in bytes: enough for about 100,000 twins.
pub const GRAIN_BYTES_MAX: u64 = 160 * 1024 * 1024;
/// Memory overhead of a grain, excluding its twin: its state, its lock, and its slot in a partly empty table.
pub const GRAIN_OVERHEAD_BYTES: usize = 256;
/// Memory overhead of an existing twin, excluding its rows and its struct: names, the hot row's spare capacity, and the
/// allocator's rounding.
pub const TWIN_OVERHEAD_BYTES: usize = 384;
/// Approximate ratio of a row's decoded size in memory to its encoded size.
pub const DECODED_BYTES_PER_ROW_BYTE: usize = 4;
/// Memory that a hook's state is assumed to take per twin.
pub const HOOK_STATE_BYTES: usize = 512;
/// Granularity of a grain's memory accounting, in bytes, so that most reports do not update the shared counter.
pub const GRAIN_BYTES_STEP: usize = 64;
/// Default limit on the bytes of messages admitted to a node's grains and not yet answered. Further messages are
/// refused as `busy`.
pub const ADMITTED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of turns in a batch before their changes are submitted for commit. The turns' grains stay locked
/// until the submission.
pub const TURNS_MAX: usize = 64;
/// Total size of changes at which a batch is submitted for commit immediately, even with fewer turns than `TURNS_MAX`.
pub const TURNS_BYTES_MAX: usize = 96 * 1024;
/// Maximum number of twins in a transaction. Limited because all of their grains must be locked at the same time.
pub const TRANSACTION_TWINS_MAX: usize = 32;
/// Maximum number of bytes that a transaction writes, including its twins' history rows and the items that it queues
/// for sinks. The whole transaction must fit into one log entry.
pub const TRANSACTION_BYTES_MAX: usize = 512 * 1024;
// Including its row keys, a transaction is no larger than the largest event, and so fits into one log entry.
const _: () = assert!(TRANSACTION_BYTES_MAX + TRANSACTION_TWINS_MAX * 4 * 1024 <= EVENT_BYTES_MAX);

/// Maximum size of a twin's list of the properties that were written while multi-twin changes were open. Enough for
/// several hundred paths.
pub const LATER_WRITES_BYTES_MAX: usize = 8 * 1024;

/// Byte that is prepended to a token of scope `edit` before hashing. The byte never occurs in UTF-8, so the hash
/// differs from that of every token text. Thus no node accepts an edit token as an admin
/// token.
pub const EDIT_TOKEN_HASH_PREFIX: u8 = 0xfe;

/// Maximum length of an AWS job id, the same as in AWS.
pub const JOB_ID_BYTES_MAX: usize = 64;
/// Maximum number of group credentials in a cluster. Small, since a device's login may be checked against each of them.
pub const GROUP_CREDENTIALS_MAX: usize = 8;
/// Maximum number of sites that one group credential may name: twice the number of stores in a large retail chain.
pub const GROUP_CREDENTIAL_SITES_MAX: usize = 1000;

/// Soft limit on the trace spans of one request in one process. Once it is reached, no further command of the request
/// is traced. Enough for about 20 commands of a batch, or a whole transaction.
pub const REQUEST_SPANS_SOFT_MAX: usize = 2 * TRANSACTION_TWINS_MAX;
/// Hard limit on the spans of one request in one process. Leaves room for the later steps of commands that are already
/// being traced.
pub const REQUEST_SPANS_MAX: usize = 4 * REQUEST_SPANS_SOFT_MAX;
/// Maximum number of open trace spans for the items of one queue, such as an outbox. Small, since the spans are
/// searched linearly.
pub const PENDING_SPANS_MAX: usize = 128;

/// Maximum number of properties in a gateway's note of the readings that reach no twin.
pub const REFUSED_PROPERTIES_MAX: usize = 128;
