//! The limits and timeouts of the transport, with their rationale.

use std::time::Duration;

/// Streams that a node may have open to another node on one connection. Each forwarded request takes one stream.
pub const PEER_STREAMS_MAX: u32 = 4096;
/// Flow-control window of a stream between nodes: a few log entries of the maximum size.
pub static PEER_WINDOW_BYTES: Knob = Knob::new(8 * 1024 * 1024);
/// Flow-control window of a connection between nodes, shared by all its streams.
pub const PEER_WINDOWS_BYTES: u32 = 32 * 1024 * 1024;
/// Flow-control window of a stream that carries a REST request between nodes. It allows about 12 MB/s at a round-trip
/// time of 10 ms.
pub const REQUEST_STREAM_WINDOW_BYTES: u32 = 128 * 1024;
/// Combined flow-control window of all request streams. It is the sum of their windows, so that clients that do not
/// read their responses block no other client.
pub const REQUEST_STREAMS_WINDOW_BYTES: u32 = PEER_STREAMS_MAX * REQUEST_STREAM_WINDOW_BYTES;
/// Flow-control window of a stream that carries a backup or an export between nodes. It allows about 40 MB/s at a
/// round-trip time of 100 ms.
pub const DOWNLOAD_STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Combined flow-control window of all download streams, which bounds how much a standby buffers for them. A node
/// serves one backup and eight exports at a time; the other streams hold the tails of finished downloads that clients
/// have not read yet.
pub const DOWNLOAD_STREAMS_WINDOW_BYTES: u32 = 16 * DOWNLOAD_STREAM_WINDOW_BYTES;
/// Device connections that a standby may relay to the active node: enough for all authenticated devices, plus the
/// unauthenticated connections.
pub const DEVICE_STREAMS_MAX: u32 = 16 * 1024;
/// Flow-control window of a stream that carries a device's connection between nodes: enough for a whole section of a
/// twin as verbose JSON. A larger message takes several windows.
pub const DEVICE_STREAM_WINDOW_BYTES: u32 = 64 * 1024;
/// Combined flow-control window of all device streams. Even if hundreds of devices send faster than the node commits,
/// capacity remains for the other devices.
pub const DEVICE_STREAMS_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// Send window for a device that speaks MQTT over QUIC: enough for a whole section of a twin as verbose JSON.
pub const DEVICE_SEND_WINDOW_BYTES: u64 = 64 * 1024;
/// Idle timeout of a device's QUIC connection. It is longer than any MQTT keep-alive, so that the keep-alive decides
/// when the node disconnects.
pub const DEVICE_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Keep-alive interval of an idle link between nodes: well within a leader's lease.
pub const PEER_KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// Idle timeout of a link between nodes. It is longer than a leader's lease, so that the lease expires before the links
/// close.
pub const PEER_IDLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a host's next address is tried while earlier attempts are pending, as RFC 8305 recommends.
pub const CONNECT_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Maximum length of a node address: a host name has at most 253 bytes, and a port at most 5 digits.
pub const NODE_ADDRESS_BYTES_MAX: usize = 260;
/// Longest URL of an HTTP proxy, with room for a token as its password.
pub const HTTP_PROXY_URL_BYTES_MAX: usize = 4096;
/// Maximum size of the heads of an HTTP proxy's interim and final responses; a typical head is under 1 KiB.
pub const HTTP_PROXY_RESPONSE_BYTES_MAX: u64 = 16 * 1024;
/// Maximum number of headers in an HTTP proxy's response.
pub const HTTP_PROXY_HEADERS_MAX: usize = 64;

use twin_core::knob::Knob;
use twin_core::limits::{DEPTH_MAX, NESTING_MAX};

/// Maximum frame size after authentication: enough for a full batch of small reports, or for 16 full-size documents.
pub const FRAME_BYTES_MAX: usize = 1024 * 1024;
/// Longest serial number of a box: a UUID fits.
pub const SERIAL_BYTES_MAX: usize = 64;
/// Maximum length of the self-test result of a box that waits for enrolment: enough for one line of a table.
pub const SELF_TEST_BYTES_MAX: usize = 200;
/// Maximum frame size before authentication. A `Hello` frame is smaller than 1 KiB.
pub const FRAME_BYTES_MAX_UNAUTHENTICATED: usize = 4 * 1024;
/// Maximum number of messages in a batch: enough for one Raft entry.
pub const BATCH_MESSAGES_MAX: usize = 256;
/// Maximum number of items in an attach, detach or `DesiredReceived` frame.
pub const ATTACH_ITEMS_MAX: usize = 256;
/// Largest request to a feature, including the feature's name: enough for 32 edits of 4 KiB each, with their twin ids.
pub const FEATURE_REQUEST_BYTES_MAX: usize = 160 * 1024;
/// Largest piece of a content in one response. Four pieces fill a stream's flow-control window.
pub const CONTENT_PIECE_BYTES_MAX: u32 = 64 * 1024;
/// Maximum number of unfinished downloads that a gateway lists in one poll. They take about a kilobyte.
pub const CONTENT_WANTS_MAX: usize = 16;
/// Maximum number of gateways in a site that share contents: six times the number in a typical store.
pub const CONTENT_GATEWAYS_MAX: usize = 64;
/// Maximum number of contents that a site's gateways are told to prefetch. The list takes 2 KiB of each poll's
/// response. The same limit applies to pinned contents.
pub const CONTENT_PREFETCH_MAX: usize = 64;
/// Maximum number of twins in one read request. Matches the number of messages in a batch.
pub const READ_TWINS_MAX: usize = 256;
/// Maximum total size of the views in the response to one read request: enough for a dozen full-size twins. For the
/// remaining twins the node returns a retry delay.
pub const READ_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of read requests (frames) that a gateway may have in flight.
pub const READS_IN_FLIGHT_MAX: usize = 8;
/// Maximum total size of the views waiting to be sent, across the whole node: many thousands of typical responses. This
/// bounds the memory that gateways can tie up by not reading their responses.
pub const VIEWS_WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Retry delay for twins whose views would exceed [`READ_BYTES_MAX`] or [`VIEWS_WAITING_BYTES_MAX`]: about the time
/// that a link takes to send one flow-control window.
pub const READ_RETRY_AFTER_MS: u64 = 10;
/// Frame size at which no more views are added. Even with the view that crosses this size, the frame stays far below
/// the frame limit, and is usually small enough for the reader to keep its buffer.
pub const VIEWS_FRAME_BYTES: usize = 48 * 1024;
/// Maximum number of twin ids interned per stream. [`INTERNED_BYTES_MAX`] also bounds their total size.
pub const INTERNED_TWINS_MAX: usize = 16_384;
/// Maximum number of paths interned per stream.
pub const INTERNED_PATHS_MAX: usize = 16_384;
/// Maximum number of bytes of interned ids and paths per stream.
pub const INTERNED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of unacknowledged batches per stream.
pub const BATCHES_IN_FLIGHT_MAX: usize = 8;
/// Credit that a message costs on top of its bytes: its memory overhead while it waits on the node.
pub const MESSAGE_CREDIT_BYTES: u64 = 768;
/// Largest credit window. It exceeds what a gateway can have in flight, [`BATCHES_IN_FLIGHT_MAX`] full batches of
/// typical reports (about 2 MiB), so credit never limits a gateway while the node has capacity.
pub const CREDIT_WINDOW_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// A session's share of the node's command budget is at least the budget divided by this number, however many sessions
/// are open. This many sessions can therefore send at full speed at once.
pub const CREDIT_ACTIVE_SESSIONS: u64 = 32;
/// Smallest credit window while the node is not full: a few typical messages.
pub const CREDIT_WINDOW_BYTES_MIN: u64 = 4 * 1024;
/// Usage of a node's budget, in thousandths, above which credit windows shrink. The threshold is high because the log
/// is normally half full, and the volume of dirty rows that await a checkpoint fluctuates from second to second.
pub const CREDIT_SHRINKS_PERMILLE: u64 = 750;
/// Usage of a node's budget, in thousandths, at or above which no credit is granted. Messages already in flight use the
/// rest.
pub const CREDIT_FULL_PERMILLE: u64 = 950;
/// Usage of a node's budget, in thousandths, at or above which events are refused. The rest is reserved for reports,
/// which would otherwise wait behind a flood of events.
pub const EVENTS_FULL_PERMILLE: u64 = 750;
/// Interval at which the node checks whether it can grant credit to a starved stream, which has no credit and no batch
/// in flight.
pub const CREDIT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which a starved stream may send one batch although the node is full. The node may refuse the batch with
/// `busy`.
pub const CREDIT_PROBE_AFTER: Duration = Duration::from_secs(1);
/// Timeout for each of a connection's two handshakes: the TLS handshake, then the session handshake up to `Welcome`.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The heartbeat interval that the node asks for.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of devices attached through one session.
pub const SESSION_TWINS_MAX: usize = 16_384;
/// Maximum length of a hello's `agent` string.
pub const AGENT_BYTES_MAX: usize = 128;
/// Longest product key.
pub const PRODUCT_KEY_BYTES_MAX: usize = 64;
/// Largest certificate of a gateway. A certificate with a 4096-bit RSA key and a few names takes 2 KiB.
pub const CERTIFICATE_BYTES_MAX: usize = 8 * 1024;
/// Maximum number of certificates in a gateway's chain: its own, plus issuers, which the node ignores.
pub const CERTIFICATE_CHAIN_MAX: usize = 4;
/// Maximum size of a gateway's certificate chain: slightly less than QUIC's buffer for reordered handshake packets.
pub const CERTIFICATE_CHAIN_BYTES_MAX: usize = 12 * 1024;
/// Minimum encoded size of the RSA public key in a certificate, which corresponds to 2048 bits. The encoding adds a few
/// bytes to the modulus.
pub const RSA_KEY_BYTES_MIN: usize = 256;
/// Lowest signal strength that a gateway may report for itself, in dBm.
pub const RSSI_DBM_MIN: i16 = -200;
/// Highest signal strength that a gateway may report for itself, in dBm.
pub const RSSI_DBM_MAX: i16 = 50;
/// Highest battery level.
pub const BATTERY_PERCENT_MAX: u8 = 100;
/// Highest load average, in hundredths: ten thousand runnable processes.
pub const LOAD_HUNDREDTHS_MAX: u32 = 1_000_000;
/// Largest PEM text of a gateway's certificates, or of its key.
pub const PEM_BYTES_MAX: u64 = 64 * 1024;
/// Longest credentials file of a gateway: the CA's PEM takes about 1 KiB.
pub const CREDENTIALS_BYTES_MAX: u64 = 64 * 1024;
/// Maximum size of a node's PEM file, which holds a CA certificate, a certificate chain or a key.
pub const NODE_PEM_BYTES_MAX: u64 = 256 * 1024;
/// Size of the length prefix of a frame on a stream.
pub const FRAME_HEADER_BYTES: usize = 4;
/// Nesting levels that a frame adds around a value: frame, body, list, message, list of operations and operation, plus
/// a reserve for future fields.
const FRAME_LEVELS_MAX: usize = 16;
/// Deepest nesting of a frame's MessagePack. **Invariant:** every value that the document rules allow (payloads nest
/// deepest) fits a frame in both directions, so no application value can end a session. Decoding recurses at most this
/// deep, which easily fits a 2 MiB stack.
pub const FRAME_DEPTH_MAX: usize = NESTING_MAX + FRAME_LEVELS_MAX;
const _: () = assert!(NESTING_MAX >= DEPTH_MAX + 2, "a section of a document nests in properties and in the document");
/// Largest heartbeat datagram, so that it fits QUIC's smallest packet.
pub const DATAGRAM_BYTES_MAX: usize = 1024;
/// Size by which a frame reader's buffer grows at a time while a frame arrives.
pub const READ_CHUNK_BYTES: usize = 64 * 1024;
/// Size of an idle reader's buffer. For ten thousand gateways with three streams each, these buffers take 120 MB.
pub const READ_BYTES_MIN: usize = 4 * 1024;
/// Largest buffer that a reader or writer keeps for reuse with the next frame.
pub const KEPT_BUFFER_BYTES: usize = 64 * 1024;

/// Streams that a gateway may have open at once: control, state, alarms, telemetry and readings, twice over so that
/// each can be reopened.
pub const STREAMS_MAX: u32 = 10;
/// Receive window of a stream. It allows 5 MB/s at a round-trip time of 50 ms, far above a store's traffic.
pub const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// Receive window of a connection: three stream windows. If the node stops reading state and events, those streams fill
/// two, and the third remains for alarms, readings and control.
pub const CONNECTION_WINDOW_BYTES: u32 = 768 * 1024;
/// Unacknowledged bytes that a sender buffers per connection: three stream windows, like [`CONNECTION_WINDOW_BYTES`].
pub const SEND_WINDOW_BYTES: u64 = 768 * 1024;
/// Largest UDP payload that MTU discovery may probe for. Loopback and networks with jumbo frames support this size, and
/// one such packet costs much less than five packets of the usual 1,452 bytes. Ten packets are passed to the kernel in
/// one call, which is limited to 64 KiB.
pub const PACKET_BYTES_MAX: u16 = 6500;
/// Smallest increase of the packet size for which MTU discovery sends another probe, so that two probes reach the usual
/// 1,452 bytes.
pub const PACKET_PROBE_STEP_BYTES: u16 = 100;
/// Receive buffer requested for a UDP socket: enough for the first bursts of a dozen connections with full windows.
pub const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of streams on a link over a byte stream: as many as a QUIC connection has, plus the management stream
/// and one stream per proxied gateway. Each may buffer [`STREAM_WINDOW_BYTES`] of unread data.
pub const MULTIPLEXED_STREAMS_MAX: usize = (STREAMS_MAX + PROXIED_GATEWAYS_MAX) as usize + 1;
/// Largest frame of the multiplexer. An alarm waits for one such frame from each stream that has a backlog.
pub const MULTIPLEXED_BYTES_MAX: usize = 4 * 1024;
/// Maximum number of unsent bytes in a TCP socket's buffer. These bytes delay an alarm by up to 26 ms at 10 Mbit/s.
pub const UNSENT_BYTES_MAX: u32 = 32 * 1024;
/// Maximum number of gateways that connect through one proxy gateway: several times the number in a store. Each takes
/// one stream of the proxy's link.
pub const PROXIED_GATEWAYS_MAX: u32 = 32;
/// Maximum number of gateways in a site that learn each other's addresses.
pub const NEIGHBOURS_MAX: usize = 64;
/// Longest address of a gateway in its LAN: a host name has at most 253 bytes, and a port 5.
pub const LAN_ADDRESS_BYTES_MAX: usize = 260;
/// Maximum size of a frame between gateways: enough for a list of [`NEIGHBOURS_MAX`] neighbours with names of maximum
/// length.
pub const LAN_FRAME_BYTES_MAX: usize = 32 * 1024;
/// Maximum number of unreliable messages that a link over a byte stream queues in each direction. Further messages are
/// dropped.
pub const STREAM_MESSAGES_MAX: usize = 8;
/// Idle timeout of a link; TCP alone would keep retrying for a quarter of an hour. A peer that was silent for
/// [`KEEP_ALIVE_INTERVAL`] is pinged, and has the rest of the timeout to answer.
pub const LINK_SILENCE_MAX: Duration = Duration::from_secs(10);
/// Maximum time that the peer may be silent before it is pinged, while this side keeps sending messages that need no
/// answer. A proxied gateway sends such messages while its proxy reports a working link to the node, so the ping only
/// has to detect faults that nothing else reveals.
pub const OPEN_PATH_SILENCE_MAX: Duration = Duration::from_mins(5);
/// Interval at which the node checks its QUIC connections for incoming traffic. A silent connection may be closed up to
/// this much earlier than [`LINK_SILENCE_MAX`].
pub const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a proxy's link stays open for its proxied gateways after the proxy's own session has ended. These gateways
/// poll the proxy several times a second, and move to the proxy's next link.
pub const PROXY_LINGER_MAX: Duration = Duration::from_secs(5);
/// Size of a connection's buffers for datagrams that wait to be read or sent. Newer heartbeats evict older ones.
pub const DATAGRAM_BUFFER_BYTES: usize = 8 * 1024;
/// QUIC's own idle timeout, long enough for NAT and radio interruptions in stores, which last seconds. QUIC restarts
/// this timer with the first packet sent after the last packet received, so the node's check of [`LINK_SILENCE_MAX`]
/// ends a silent connection earlier.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Silence after which a side sends a ping. It is well below the idle timeout, and keeps NAT bindings open. It is
/// longer than [`HEARTBEAT_INTERVAL`], because a heartbeat and its ack already prove liveness; with thousands of
/// gateways, pings would otherwise be most of a node's traffic.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(6);
/// Round-trip time that a gateway assumes before its first measurement. A QUIC Initial packet that was lost during a
/// node's restart is retransmitted after three times this value, instead of QUIC's default of one second. On a slower
/// network, the cost is that a few hundred bytes are sent twice.
pub const CLIENT_INITIAL_RTT: Duration = Duration::from_millis(150);
/// Burst of first packets (QUIC Initial packets) that a node accepts from one source; the excess is dropped unread. A
/// gateway sends two or three when it connects, plus retransmissions.
pub const FIRST_PACKETS_BURST: u64 = 1_000;
/// First packets per second that a node accepts from one source, after the burst of `FIRST_PACKETS_BURST`.
pub const FIRST_PACKETS_PER_SECOND: u64 = 1_000;
/// Number of first packets refunded to a source's rate limit for each of its gateways that authenticates.
pub const FIRST_PACKETS_REFUND: u64 = 16;
/// Connection attempts that may wait to be accepted. QUIC itself refuses further ones.
pub const INCOMING_CONNECTIONS_MAX: usize = 1024;

/// Maximum number of unauthenticated connections per node: about one second's worth of handshakes. Each takes about 40
/// KB, and lasts at most about twice [`HANDSHAKE_TIMEOUT`].
pub const UNAUTHENTICATED_MAX: usize = 1024;
/// A node counts as overloaded when its timers fire late by more than this duration. Gateways consider a node dead at
/// five times this delay.
pub const OVERLOAD_LATENESS: Duration = Duration::from_millis(100);
/// Duration of the probe timer that measures how late timers fire. The probe runs only while connections arrive or the
/// node is overloaded.
pub const OVERLOAD_PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Number of concurrent handshakes that even an overloaded node allows, so that other load cannot lock gateways out.
pub const OVERLOAD_HANDSHAKES: usize = 16;
/// An overloaded node admits a connection at least this often, even while stalled handshakes use up
/// [`OVERLOAD_HANDSHAKES`].
pub const OVERLOAD_ADMISSION_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of unauthenticated connections from a source address that has no sessions. Each session of the source
/// allows one more, up to three quarters of the node's limit.
pub const SOURCE_UNAUTHENTICATED: usize = 192;
/// Maximum number of idle devices that a node attaches concurrently, across all sessions. It is enough to keep the node
/// busy for a round trip, yet these attaches delay a report by at most 0.2 s.
pub const BACKGROUND_ATTACHES_MAX: usize = 4096;
/// How long a granted attach quota stays reserved if its gateway does not use it. With `BACKGROUND_ATTACHES_MAX`, this
/// means that quotas for at least 20,000 devices are granted each second.
pub const ATTACH_QUOTA_TIMEOUT: Duration = Duration::from_millis(200);
/// With more handshakes than this in progress, each attach quota is delayed by at least [`ATTACH_QUOTA_DELAY`].
pub const QUIET_HANDSHAKES_MAX: u64 = 16;
/// Delay before the node grants an attach quota while many handshakes are in progress. It leaves CPU time for the
/// handshakes, but still lets 8,000 idle devices attach per second.
pub const ATTACH_QUOTA_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of times that one attach quota is delayed while gateways keep reconnecting. The delays add up to
/// [`RECONNECT_SPREAD_MAX`].
pub const ATTACH_QUOTA_DELAYS_MAX: usize = 20;
/// How long the node remembers an address that refused its certificate. A gateway retries at least every half minute,
/// which renews the entry.
pub const DISTRUST_REMEMBERED: Duration = Duration::from_mins(5);
/// Maximum number of remembered addresses that refused the node's certificate.
pub const DISTRUSTING_MAX: usize = 1024;
/// Listen backlog of the TCP socket: many times the number of a store's gateways, which reconnect together.
pub const TCP_BACKLOG: i32 = 1024;
/// Maximum number of connections queued for the accept loop after the REST listener on the same port has handed them
/// over. Links that proxy gateways relay have a queue of the same size.
pub const HANDED_OVER_MAX: usize = 64;
/// Pause after accepting a TCP connection has failed.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of attempts to get an OS-assigned UDP port whose number is also free for TCP.
pub const PORT_TRIES: usize = 16;
/// Default limit on gateway connections per node; a node with more memory uses a higher limit. Each connection takes
/// about 70 KB.
pub const CONNECTIONS_MAX: usize = 12_000;
/// Maximum number of unanswered requests on a control stream. At this limit the node stops reading the stream.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 16;
/// Maximum number of method calls queued for writing to a session. Notices, surveys and `AttachWanted` frames share
/// these slots.
pub const CALLS_QUEUED_MAX: usize = 64;
/// Maximum number of twins per session whose desired changes are fetched concurrently.
pub const DESIRED_IN_FLIGHT_MAX: usize = 64;
/// Maximum number of deltas in one frame to a gateway.
pub const DESIRED_ITEMS_MAX: usize = 256;
/// Maximum total size of the encoded deltas queued for writing to a session. Beyond this, a changed twin is only
/// marked, and its delta is fetched later. A busy gateway reads this much in a few milliseconds, and ten thousand
/// gateways that read nothing tie up about 320 MB of small deltas.
pub const DELTAS_WAITING_BYTES: usize = WRITE_BYTES;
/// Maximum encoded size of a delta: enough for a whole section of 32 KiB as MessagePack, or as operations with long
/// paths. If a change's operations are larger, the session fetches the twin's delta instead, since a snapshot may be
/// smaller.
pub const DELTA_BYTES_MAX: usize = 256 * 1024;
/// Period after sending a frame of deltas during which new deltas are delayed for batching; see `DELTAS_LINGER`.
pub const DELTAS_BUSY: Duration = Duration::from_millis(10);
/// During a burst, how long deltas are delayed so that further deltas can join their frame. An isolated change is sent
/// at once.
pub const DELTAS_LINGER: Duration = Duration::from_millis(2);
/// Interval at which a session records in its twins which desired versions were delivered. A version that the device
/// reports as applied within one to two intervals needs no such record. Most devices apply a change at once, so the
/// delay usually saves one commit per change.
pub const DELIVERED_INTERVAL: Duration = Duration::from_millis(500);
/// Approximate maximum number of bytes of frames that are coalesced into one write.
pub const WRITE_BYTES: usize = 32 * 1024;
/// Interval at which a session retries its failed reads of desired changes.
pub const FETCH_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Retry delay for a gateway whose node has become a standby. It is short because a planned change of the active node
/// takes milliseconds.
pub const STANDBY_RETRY_AFTER: Duration = Duration::from_millis(50);
/// The rate at which gateways should reconnect after all have lost their node at once: the handshake rate that two
/// cores sustain.
pub const RECONNECTS_PER_SECOND: u64 = 1_250;
/// Longest period over which reconnects are spread.
pub const RECONNECT_SPREAD_MAX: Duration = Duration::from_secs(10);
/// Number of gateways in a typical site, which are redirected together when the site moves.
pub const SITE_SESSIONS: u64 = 10;
/// Maximum time that connecting gateways wait at a node that has won the election but is not serving yet: a few round
/// trips between the nodes.
pub const TAKE_OVER_WAIT_MAX: Duration = Duration::from_millis(250);
/// How long the node waits for a gateway to read the reason why its session ended.
pub const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping node waits for its sessions to end.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Length of the QUIC connection ids that a node generates: long enough to rule out collisions.
pub const CONNECTION_ID_BYTES: usize = 12;
/// Minimum interval between stateless resets. At this rate, ten thousand gateways learn of a restart within a second,
/// and answering forged packets costs little. (A reset is smaller than the packet that triggers it.)
pub const STATELESS_RESET_INTERVAL_MIN: Duration = Duration::from_micros(50);
/// File descriptors that connections of devices and gateways may not use: about a hundred for the disk and other nodes,
/// and as many for REST requests.
pub const OPEN_FILES_RESERVED: u64 = 256;

/// Maximum number of nodes in one survey of round-trip times: the leaders of all cells, with a margin for clusters to
/// grow.
pub const SURVEY_NODES_MAX: usize = 64;
