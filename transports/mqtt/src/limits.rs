//! Every bound of MQTT devices, with its reason.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Largest packet of a device that has not signed in: a CONNECT has a name, a token and a description of its software.
pub const PACKET_BYTES_MAX_UNAUTHENTICATED: usize = 4 * 1024;
/// Largest packet of a client of AWS's shadows: a section of 32 KiB, written generously.
pub const PACKET_BYTES_MAX: usize = 64 * 1024;
/// Largest packet of a device: a message of 256 KiB, as Azure's SDKs send, and its topic, in which the message's properties are.
pub const MESSAGE_PACKET_BYTES_MAX: usize = 272 * 1024;
/// Room for what is larger than [`PACKET_BYTES_MAX`], of all devices together: some 120 at a time. Others are read on when there is room.
pub const LARGE_PACKETS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Largest message that is read to its end and refused, which ends it for the device; past it the connection ends.
pub const SKIPPED_BYTES_MAX: usize = 1024 * 1024;
/// Longest topic of such a message.
pub const SKIPPED_TOPIC_BYTES_MAX: usize = 4 * 1024;
/// Reserved for what comes next on a connection.
pub const READ_BYTES: usize = 2 * 1024;
/// Head of the request that opens a WebSocket: what servers usually take. AWS's signatures have up to 2 KiB.
pub const HTTP_HEAD_BYTES_MAX: usize = 8 * 1024;
/// Most headers in the request that opens a WebSocket: browsers and proxies send some twenty.
pub const HTTP_HEADERS_MAX: usize = 64;
/// Payload of a ping, pong or close. WebSockets' bound.
pub const CONTROL_BYTES_MAX: u64 = 125;
/// Pings that are answered before the client has taken an answer.
pub const PONGS_MAX: usize = 8;
/// Largest frame that a WebSocket is sent, as each is copied: more of a packet goes in the next one.
pub const WRITTEN_FRAME_BYTES_MAX: usize = 16 * 1024;
/// Connections that have not signed in; past it the oldest of the source that has most of them goes.
pub const UNAUTHENTICATED_MAX: usize = 512;
/// Connections that wait for such a place: what is let in within a second. Those behind them the system keeps, or asks to come again.
pub const WAITING_MAX: usize = 4 * UNAUTHENTICATED_MAX;
/// Time that an unauthenticated connection keeps its slot before it may be evicted for a waiting one: two round trips of 100 ms, and TLS.
/// So a restarted node admits 2,000 devices a second that come at once, and it takes as many silent connections to keep others waiting.
pub const SIGN_IN_MIN: Duration = Duration::from_millis(250);
/// How long TLS and signing in may take together.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks for stored wills that are due.
pub const WILLS_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Time that devices have to come back once a node has become the active one, before their wills are published: after a power cut a store's network is back
/// later than the node.
pub const WILLS_AFTER: Duration = Duration::from_secs(300);
/// Unread bytes of an ended connection that are searched for a DISCONNECT: more than Linux buffers for a socket by default.
pub const UNREAD_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Devices at once: about 64 KiB each with TLS.
pub const DEVICES_MAX: usize = 12_000;
/// Longest keep-alive; a device that asks for a longer one, or none, has this. Azure's is the same.
pub const KEEP_ALIVE_MAX: Duration = Duration::from_secs(1767);
/// Shortest keep-alive of a client of AWS's shadows, which AWS counts in place of a shorter one.
pub const CLIENT_KEEP_ALIVE_MIN: Duration = Duration::from_secs(30);
/// How long a device may take to read what it is sent.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Desired changes that a device has yet to confirm: as many messages as AWS has under way to a client. Past it changes wait, and come as one.
pub const UNCONFIRMED_MAX: u16 = 100;
/// A packet that a device sends this long after a QoS 0 message to it cannot have been in flight before: no packet takes longer.
pub const HEARD_AFTER: Duration = Duration::from_secs(1);
/// How long devices may take to leave when the node stops.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections of one device that take each other's place within this time stand in the audit log: one device that lost its network does so once.
pub const CONFLICT_WINDOW: Duration = Duration::from_secs(60);
/// How long a message is tried again while the node is busy; then the connection ends, and the device sends it again.
pub const RETRY_FOR: Duration = Duration::from_secs(30);
/// Longest reason in words that a client of MQTT 5 is given.
pub const REASON_CHARS_MAX: usize = 512;
/// Bytes of a key that was made elsewhere, as Azure IoT Hub has them.
pub const KEY_BYTES: RangeInclusive<usize> = 16..=64;
/// Topic filters of one SUBSCRIBE or UNSUBSCRIBE.
pub const FILTERS_MAX: usize = 8;
/// Life of an AWS client's session beyond its connection, where the client does not say it. AWS's default.
pub const CLIENT_SESSION_LIFE: Duration = Duration::from_secs(3600);
/// Longest time that a client of MQTT 5 may ask for. AWS's bound.
pub const CLIENT_SESSION_LIFE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// The end of a session is put off so often while its client is connected, and by so much more: nothing is written when a connection breaks.
pub const CLIENT_SESSION_PUT_OFF: Duration = Duration::from_secs(15 * 60);
/// Interval at which sessions are removed that have ended.
pub const CLIENT_SESSIONS_SWEPT: Duration = Duration::from_secs(60);
/// Longest client id that has a session. AWS's bound of all client ids.
pub const CLIENT_ID_BYTES_MAX: usize = 128;
/// Connections of AWS clients with one certificate, which a whole fleet may share: there is room for others. Past it the oldest goes.
pub const CERTIFICATE_CLIENTS_MAX: usize = DEVICES_MAX / 4;
/// Topic filters of a connection of an AWS client. AWS's bound.
pub const CLIENT_FILTERS_MAX: usize = 50;
/// Longest topic or filter of an AWS client. AWS's limit.
pub const CLIENT_TOPIC_BYTES_MAX: usize = 256;
/// Longest name of a shadow. AWS's limit.
pub const SHADOW_NAME_BYTES_MAX: usize = 64;
/// Attempts to commit a job's status. One fails only if another client has written the twin between the read and the write.
pub const JOB_UPDATE_ATTEMPTS_MAX: usize = 8;
/// Lifetime of a connection to the provisioning service, which needs only one request.
pub const PROVISIONING_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest `clientToken` of a request to an AWS shadow. AWS's bound.
pub const CLIENT_TOKEN_BYTES_MAX: usize = 64;
/// Waiting for the system to accept; a fleet comes at once when a node restarts. Linux keeps no more unless it is set otherwise.
pub const BACKLOG: u32 = 4096;
/// Total bytes kept of the last states that AWS shadow clients were sent of their subscribed things: a thousand of the largest, or as many
/// usual ones as are allowed. Past it, no more things can be subscribed to.
pub const HEARD_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Updates of `desired` that a connected device has yet to hear as they were made; past it, the device hears them as one.
pub const UPDATES_MAX: usize = 16;
/// Memory for such updates of all devices, in sum: a hundred that change whole sections, and of usual ones as many as there may be.
pub const UPDATES_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Interval at which connected devices are checked again for admission: an expired token or a disabled device stays valid this long at most.
pub const ADMISSIONS_EVERY: Duration = Duration::from_secs(5);
/// Devices whose admission is checked before other tasks have their turn: some hundred microseconds.
pub const ADMISSIONS_AT_ONCE: usize = 100;
/// Interval at which the count of refused clients is logged.
pub const TOLD_EVERY: Duration = Duration::from_secs(60);

/// Pause before an AWS client that is no thing's device is checked again. Its certificate may have been registered anew.
pub(crate) const ATTACH_AGAIN_AFTER: Duration = Duration::from_secs(30);
