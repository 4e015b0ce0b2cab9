//! The MQTT server's limits, each with its rationale.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Largest packet before authentication. A CONNECT needs only a name, a token and a description of the client's
/// software.
pub const PACKET_BYTES_MAX_UNAUTHENTICATED: usize = 4 * 1024;
/// Maximum size of a packet from an AWS client, in bytes. Fits a twin section of 32 KiB, with a margin for verbose
/// JSON.
pub const PACKET_BYTES_MAX: usize = 64 * 1024;
/// Largest packet from a device: a message of 256 KiB, which Azure's SDKs may send, plus the topic, which holds the
/// message's properties.
pub const MESSAGE_PACKET_BYTES_MAX: usize = 272 * 1024;
/// Memory budget that all devices share for packets above [`PACKET_BYTES_MAX`]: enough for about 120 maximum-size
/// packets. Reading another such packet pauses until the budget has space for it.
pub const LARGE_PACKETS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum size of an oversized message that is read, discarded and refused, so that the device does not resend it. A
/// larger message closes the connection, as does any oversized message under MQTT 5, whose clients know the limit.
pub const SKIPPED_BYTES_MAX: usize = 1024 * 1024;
/// Maximum topic length of an oversized message, in bytes. The topic is kept while the payload is discarded.
pub const SKIPPED_TOPIC_BYTES_MAX: usize = 4 * 1024;
/// Size of a connection's read buffer, and of a single read.
pub const READ_BYTES: usize = 2 * 1024;
/// Largest head of a WebSocket upgrade request: the usual limit of HTTP servers. AWS's signatures take up to 2 KiB.
pub const HTTP_HEAD_BYTES_MAX: usize = 8 * 1024;
/// Maximum number of headers in a WebSocket upgrade request. Browsers and proxies send about twenty.
pub const HTTP_HEADERS_MAX: usize = 64;
/// Largest payload of a WebSocket ping, pong or close frame, by RFC 6455.
pub const CONTROL_BYTES_MAX: u64 = 125;
/// Maximum number of pongs queued for a WebSocket client. At this limit, reading pauses until they are written.
pub const PONGS_MAX: usize = 8;
/// Maximum payload of an outgoing WebSocket frame, limited because each frame is copied. A larger packet is split into
/// several frames.
pub const WRITTEN_FRAME_BYTES_MAX: usize = 16 * 1024;
/// Maximum number of unauthenticated connections. Beyond this, the oldest connection of the source address with the
/// most connections is closed.
pub const UNAUTHENTICATED_MAX: usize = 512;
/// Maximum number of connections waiting for one of the [`UNAUTHENTICATED_MAX`] slots; about as many as are admitted in
/// one second. Further connections stay in the kernel's backlog, or must retry.
pub const WAITING_MAX: usize = 4 * UNAUTHENTICATED_MAX;
/// Minimum time that an unauthenticated connection keeps its slot before it may be evicted in favour of a waiting
/// connection. Allows for two round trips of 100 ms, plus TLS.
///
/// With [`UNAUTHENTICATED_MAX`] slots, a restarted node therefore admits at least 2,000 devices a second. An attacker
/// must open 2,000 idle connections a second to keep devices waiting.
pub const SIGN_IN_MIN: Duration = Duration::from_millis(250);
/// Timeout for the TLS handshake and authentication together.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between checks for stored wills that are due.
pub const WILLS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time that devices have to reconnect to a new leader before their wills are published. After a power cut, a store's
/// network recovers later than the node.
pub const WILLS_AFTER: Duration = Duration::from_secs(300);
/// Maximum number of unread bytes that are scanned for a DISCONNECT packet after a connection has closed. Exceeds
/// Linux's default socket buffer size.
pub const UNREAD_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of connected clients. Each takes about 64 KiB with TLS.
pub const DEVICES_MAX: usize = 12_000;
/// Maximum keep-alive interval, the same as Azure's. Also used for a device that requests a longer interval, or none.
pub const KEEP_ALIVE_MAX: Duration = Duration::from_secs(1767);
/// Minimum keep-alive interval of an AWS client. As at AWS, a shorter interval is raised to this value.
pub const CLIENT_KEEP_ALIVE_MIN: Duration = Duration::from_secs(30);
/// Timeout for a write to a client, and for each read of a packet that holds a share of [`LARGE_PACKETS_BYTES_MAX`].
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of QoS 1 messages awaiting a client's PUBACK, the same as AWS's in-flight limit. Further desired
/// changes wait, and may be combined into one.
pub const UNCONFIRMED_MAX: u16 = 100;
/// Once this time has passed since a QoS 0 message was sent, any packet from the device counts as its acknowledgement.
/// No packet spends this long in transit, so the packet proves that the connection was still alive when the message was
/// sent.
pub const QOS0_CONFIRM_DELAY: Duration = Duration::from_secs(1);
/// Timeout for connections to close, when the node stops or a QUIC session has ended.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// If a device's connection is replaced twice within this time, the audit log records a conflict. A device that merely
/// lost its network replaces its connection once.
pub const CONFLICT_WINDOW: Duration = Duration::from_secs(60);
/// How long a command is retried while the node is busy. After this time the connection is closed, and the device
/// resends its message.
pub const RETRY_FOR: Duration = Duration::from_secs(30);
/// Longest reason string that is sent to an MQTT 5 client.
pub const REASON_CHARS_MAX: usize = 512;
/// Allowed length of an imported key, in bytes. The same as in Azure IoT Hub.
pub const KEY_BYTES: RangeInclusive<usize> = 16..=64;
/// Maximum number of topic filters in one SUBSCRIBE. Also applies to an UNSUBSCRIBE, except from an AWS client.
pub const FILTERS_MAX: usize = 8;
/// How long an AWS client's persistent session outlives its connection under MQTT 3, where a client cannot request a
/// session expiry interval. Matches AWS's default.
pub const CLIENT_SESSION_LIFE: Duration = Duration::from_secs(3600);
/// Maximum session expiry interval that an AWS client may request with MQTT 5. Matches AWS's limit.
pub const CLIENT_SESSION_LIFE_MAX: Duration = Duration::from_hours(7 * 24);
/// Interval at which a connected AWS client's session is renewed. The stored expiry time has this much margin, so
/// nothing needs to be written when the connection breaks.
pub const CLIENT_SESSION_RENEW_INTERVAL: Duration = Duration::from_mins(15);
/// Interval at which expired sessions of AWS clients are deleted.
pub const CLIENT_SESSION_SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum length of a client id that can have a persistent session. Matches AWS's limit for all client ids.
pub const CLIENT_ID_BYTES_MAX: usize = 128;
/// Maximum number of connections per AWS certificate. A whole fleet may share a certificate, but must leave slots for
/// other clients. Beyond this, the oldest connection is closed.
pub const CERTIFICATE_CLIENTS_MAX: usize = DEVICES_MAX / 4;
/// Maximum number of topic filters per AWS client connection. Matches AWS's limit.
pub const CLIENT_FILTERS_MAX: usize = 50;
/// Maximum length of an AWS client's topic or filter. Matches AWS's limit.
pub const CLIENT_TOPIC_BYTES_MAX: usize = 256;
/// Maximum length of a shadow's name. Matches AWS's limit.
pub const SHADOW_NAME_BYTES_MAX: usize = 64;
/// Maximum number of attempts to commit an AWS job's status, or a shadow update with an expected version. An attempt is
/// repeated only if another client wrote the twin between the read and the write.
pub const CONDITIONAL_WRITE_ATTEMPTS_MAX: usize = 8;
/// Maximum lifetime of a connection to the provisioning service. A device needs only to register and to poll for the
/// result.
pub const PROVISIONING_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum length of the `clientToken` in an AWS client's request. Matches AWS's limit.
pub const CLIENT_TOKEN_BYTES_MAX: usize = 64;
/// Length of the listen backlog, set to Linux's default maximum because a whole fleet connects at once after a node
/// restarts.
pub const BACKLOG: u32 = 4096;
/// Memory budget for caching the state last sent to each AWS client for each subscribed thing. Enough for a thousand
/// maximum-size twins, or for the maximum number of clients with typical twins. Once the budget is used up,
/// subscriptions to further things are refused.
pub const LAST_SENT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum number of updates of `desired` that are queued individually for a connected device. Beyond this, the device
/// gets one combined update.
pub const UPDATES_MAX: usize = 16;
/// Memory budget for the queued `desired` updates of all devices. Enough for a hundred updates of whole sections, or
/// for full queues of typical updates.
pub const UPDATES_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Interval at which the logins of connected devices are checked again. A device stays connected at most this long
/// after its token expires or it is disabled.
pub const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Number of logins that are checked before the task yields: a few hundred microseconds of work.
pub const LOGIN_CHECK_BATCH: usize = 100;
/// Interval at which the count of refused clients is logged.
pub const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Delay before an AWS client's session retries attaching a thing, after finding that the client is not the device of
/// any thing, that the thing has no twin in the site, or that another gateway serves the thing. During the delay, the
/// certificate's registration may change, or that gateway may detach the thing.
pub(crate) const ATTACH_AGAIN_AFTER: Duration = Duration::from_secs(30);
/// Maximum number of devices whose unacknowledged change a node remembers, for the DUP flag. Twice the devices that can
/// be connected, since devices that never reconnect count too.
pub(crate) const REDELIVERY_DEVICES_MAX: usize = 24_000;
