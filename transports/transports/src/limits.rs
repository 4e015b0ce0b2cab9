//! Every bound of the transport, with its reason.

use std::time::Duration;

/// Streams that a node may have open to another on one connection: each forwarded request is one.
pub const PEER_STREAMS_MAX: u32 = 4096;
/// Bytes in flight on a stream between nodes: a few log entries of the largest size.
pub const PEER_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// Bytes in flight on all streams of a connection between nodes together.
pub const PEER_WINDOWS_BYTES: u32 = 4 * PEER_WINDOW_BYTES;
/// Bytes in flight on a stream that carries a REST request between nodes: some 12 MB/s where the nodes are 10 ms apart.
pub const REQUEST_STREAM_WINDOW_BYTES: u32 = 128 * 1024;
/// Bytes in flight on all request streams together: the sum of their windows, so that clients who do not read their answers block nobody else.
pub const REQUEST_STREAMS_WINDOW_BYTES: u32 = PEER_STREAMS_MAX * REQUEST_STREAM_WINDOW_BYTES;
/// Bytes in flight on a stream that carries a backup or an export between nodes: some 40 MB/s where the nodes are 100 ms apart.
pub const DOWNLOAD_STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// Bytes in flight on all download streams together, and so the most that a standby buffers of them. A node serves one backup and eight
/// exports at a time; the other streams are tails that clients have not read yet.
pub const DOWNLOAD_STREAMS_WINDOW_BYTES: u32 = 16 * DOWNLOAD_STREAM_WINDOW_BYTES;
/// Devices' connections that a standby may have open to the active node: all that it serves, and those that have not signed in.
pub const DEVICE_STREAMS_MAX: u32 = 16 * 1024;
/// Bytes in flight on a stream that carries a device's connection between nodes: the largest message.
pub const DEVICE_STREAM_WINDOW_BYTES: u32 = 64 * 1024;
/// Bytes in flight on all device streams together: hundreds of devices that send more than is committed still leave room for the others.
pub const DEVICE_STREAMS_WINDOW_BYTES: u32 = 32 * 1024 * 1024;
/// Bytes in flight to a device that speaks MQTT over QUIC: the largest message.
pub const DEVICE_SEND_WINDOW_BYTES: u64 = 64 * 1024;
/// Silence after which a device's QUIC connection is gone: longer than any keep-alive of MQTT, by which the node ends
/// it.
pub const DEVICE_IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Keep-alive interval of an idle link between nodes: well within a leader's lease.
pub const PEER_KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// A link between nodes that is silent for this long is dead: longer than a lease, so that a leader is lost before its links are.
pub const PEER_IDLE_TIMEOUT: Duration = Duration::from_secs(2);

use twin_core::limits::{DEPTH_MAX, NESTING_MAX};

/// Largest frame once authenticated: a full batch of small reports, or 16 full-size documents.
pub const FRAME_BYTES_MAX: usize = 1024 * 1024;
/// Longest serial number of a box: a UUID fits.
pub const SERIAL_BYTES_MAX: usize = 64;
/// Longest self-test of a waiting box: one line of a table.
pub const SELF_TEST_BYTES_MAX: usize = 200;
/// Largest frame before authentication: a hello is below 1 KiB.
pub const FRAME_BYTES_MAX_UNAUTHENTICATED: usize = 4 * 1024;
/// Most messages in one batch: one Raft entry's worth.
pub const BATCH_MESSAGES_MAX: usize = 256;
/// Most items of an attach, detach or received frame.
pub const ATTACH_ITEMS_MAX: usize = 256;
/// Largest request to a feature, with the feature's name: 32 edits of 4 KiB with their twins' ids.
pub const FEATURE_REQUEST_BYTES_MAX: usize = 160 * 1024;
/// Largest piece of a content in one response: four of them fill a stream's window.
pub const CONTENT_PIECE_BYTES_MAX: u32 = 64 * 1024;
/// Unfinished contents in a gateway's report: about a kilobyte.
pub const CONTENT_WANTS_MAX: usize = 16;
/// Gateways of a site that share contents: six times a usual store.
pub const CONTENT_GATEWAYS_MAX: usize = 64;
/// Contents that a site's gateways are told to prefetch, and likewise to pin: 2 KiB of each poll's response.
pub const CONTENT_PREFETCH_MAX: usize = 64;
/// Most twins read by one frame: as many as a batch has messages.
pub const READ_TWINS_MAX: usize = 256;
/// Most bytes of views that answer one frame; of what is beyond, the node says when to ask again. A dozen twins of full size.
pub const READ_BYTES_MAX: usize = 1024 * 1024;
/// Frames of readings that a gateway may have unanswered.
pub const READS_IN_FLIGHT_MAX: usize = 8;
/// Views that wait to be sent, of a whole node: many thousand usual answers, and gateways that do not read theirs cannot make it
/// more.
pub const VIEWS_WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;
/// When to ask again where views take more than that: the time in which a link takes a window's worth.
pub const READ_AGAIN_AFTER_MS: u64 = 10;
/// A frame of views is closed when it has this much: with the last view it is far below the largest frame, and the reader keeps
/// its buffer.
pub const VIEWS_FRAME_BYTES: usize = 48 * 1024;
/// Most twin ids interned per stream (about 6 MB of ids at their longest is refused by this and the byte bound).
pub const INTERNED_TWINS_MAX: usize = 16_384;
/// Most paths interned per stream.
pub const INTERNED_PATHS_MAX: usize = 16_384;
/// Most bytes of interned ids and paths per stream.
pub const INTERNED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Batches that a gateway may have unacknowledged on a stream.
pub const BATCHES_IN_FLIGHT_MAX: usize = 8;
/// Credit that a message costs on top of its bytes: its memory overhead while it waits on the node.
pub const MESSAGE_CREDIT_BYTES: u64 = 768;
/// Largest window of credit: more than a gateway has under way, which is [`BATCHES_IN_FLIGHT_MAX`] full batches of usual reports (about
/// 2 MiB), so that it is never what holds up a gateway whose node has room.
pub const CREDIT_WINDOW_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// However many sessions are open, a window is at least the budget divided by this: so many may speak at once as fast as they can.
pub const CREDIT_SPEAKERS: u64 = 32;
/// Smallest window, as long as the node takes anything: a few usual messages.
pub const CREDIT_WINDOW_BYTES_MIN: u64 = 4 * 1024;
/// Windows shrink where a budget of the node is fuller than this: the log is half full as a rule, and rows that wait for a checkpoint
/// come and go by the second.
pub const CREDIT_SHRINKS_PERMILLE: u64 = 750;
/// Fill of a node's budget, in thousandths, from which no credit is given: what is under way already fills the rest.
pub const CREDIT_FULL_PERMILLE: u64 = 950;
/// Fill of a node's budget, in thousandths, from which events are refused. What is above is for reports, which would
/// wait behind a storm of events otherwise.
pub const EVENTS_FULL_PERMILLE: u64 = 750;
/// Interval at which the node checks whether it can grant credit again to a stream that waits for nothing else.
pub const CREDIT_LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// A stream that got none for so long may send one batch all the same, and get `busy`.
pub const CREDIT_PROBE_AFTER: Duration = Duration::from_secs(1);
/// How long a handshake may take, from the connection to the welcome.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The heartbeat interval that the node asks for.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Devices attached through one session.
pub const SESSION_TWINS_MAX: usize = 16_384;
/// Longest agent text in a hello.
pub const AGENT_BYTES_MAX: usize = 128;
/// Longest product key.
pub const PRODUCT_KEY_BYTES_MAX: usize = 64;
/// Largest certificate of a gateway: one of RSA with 4096 bits and a few names has 2 KiB.
pub const CERTIFICATE_BYTES_MAX: usize = 8 * 1024;
/// Most certificates that a gateway shows: its own, and issuers that nobody here looks at.
pub const CERTIFICATE_CHAIN_MAX: usize = 4;
/// Most bytes of a gateway's certificate chain: what QUIC keeps for a handshake whose packets overtake each other is
/// not much more.
pub const CERTIFICATE_CHAIN_BYTES_MAX: usize = 12 * 1024;
/// Shortest RSA key in its encoding, which has a few bytes more: 2048 bits.
pub const RSA_KEY_BYTES_MIN: usize = 256;
/// Weakest signal that a gateway may report of itself, in dBm.
pub const RSSI_DBM_MIN: i16 = -200;
/// Strongest, likewise.
pub const RSSI_DBM_MAX: i16 = 50;
/// Fullest battery.
pub const BATTERY_PERCENT_MAX: u8 = 100;
/// Highest load average, in hundredths: ten thousand processes that want to run.
pub const LOAD_HUNDREDTHS_MAX: u32 = 1_000_000;
/// Largest PEM text of a gateway's certificates, or of its key.
pub const PEM_BYTES_MAX: u64 = 64 * 1024;
/// Longest credentials file of a gateway: the CA's PEM takes about 1 KiB.
pub const CREDENTIALS_BYTES_MAX: u64 = 64 * 1024;
/// Longest PEM file of a node: a CA, a chain of certificates, a key.
pub const NODE_PEM_BYTES_MAX: u64 = 256 * 1024;
/// Length prefix of a frame on a stream.
pub const FRAME_HEADER_BYTES: usize = 4;
/// Levels of a frame around a value that it carries: frame, body, list, message, list of operations, operation, with room for
/// fields that are still to come.
const FRAME_LEVELS_MAX: usize = 16;
/// Deepest nesting of a frame's MessagePack. **Invariant:** what the rules admit (a payload nests deepest) fits a frame, both
/// ways, so that no application's value can end a session. Decoding recurses this deep at most, which a 2 MiB stack takes easily.
pub const FRAME_DEPTH_MAX: usize = NESTING_MAX + FRAME_LEVELS_MAX;
const _: () = assert!(NESTING_MAX >= DEPTH_MAX + 2, "a section of a document nests in properties and in the document");
/// Largest heartbeat datagram, so that it fits QUIC's smallest packet.
pub const DATAGRAM_BYTES_MAX: usize = 1024;
/// A reader's buffer grows by this much at a time while bytes arrive.
pub const READ_CHUNK_BYTES: usize = 64 * 1024;
/// Size of an idle reader's buffer: three streams each of ten thousand gateways take 120 MB.
pub const READ_BYTES_MIN: usize = 4 * 1024;
/// A reader or writer keeps its buffer for the next frame up to this size.
pub const KEPT_BUFFER_BYTES: usize = 64 * 1024;

/// Streams that a gateway may have open at once: control, state, alarms, telemetry, readings, and as many again while they are
/// reopened.
pub const STREAMS_MAX: u32 = 10;
/// Unread bytes per stream: 5 MB/s at 50 ms round trip, far above a store's traffic.
pub const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// Unread bytes per connection: state and events that a node does not read fill two streams' windows, and the third is left for
/// alarms, readings and control.
pub const CONNECTION_WINDOW_BYTES: u32 = 768 * 1024;
/// Unacknowledged bytes that a side keeps per connection, likewise.
pub const SEND_WINDOW_BYTES: u64 = 768 * 1024;
/// Largest UDP payload that a gateway may ask to probe for: networks with jumbo frames, and loopback, carry it, and an update in it costs a good
/// part less than in five of the usual 1,452 bytes. Ten of them are handed to the system at once, which takes 64 KiB.
pub const PACKET_BYTES_MAX: u16 = 6500;
/// The smallest gain for which another probe is sent, so that two probes reach the usual 1,452 bytes.
pub const PACKET_PROBE_STEP_BYTES: u16 = 100;
/// Memory for packets that a socket has heard and nobody has read, asked of the system: a dozen full connection windows' first bursts.
pub const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Streams of a link over a byte stream: those of a QUIC connection, the link's own, and those of gateways that go through it. Each may have
/// [`STREAM_WINDOW_BYTES`] unread.
pub const MULTIPLEXED_STREAMS_MAX: usize = (STREAMS_MAX + PASSENGERS_MAX) as usize + 1;
/// Largest frame that multiplexed streams are cut into: what an alarm waits for, from each stream that has a backlog.
pub const MULTIPLEXED_BYTES_MAX: usize = 4 * 1024;
/// Bytes that lie in a TCP socket and were not sent yet: an alarm waits for them, and on 10 Mbit/s they take 26 ms.
pub const UNSENT_BYTES_MAX: u32 = 32 * 1024;
/// Other gateways that go through one: a store's, several times over. Each is a stream of its link.
pub const PASSENGERS_MAX: u32 = 32;
/// Gateways of a site that learn each other's addresses.
pub const NEIGHBOURS_MAX: usize = 64;
/// Longest address of a gateway in its LAN: a host name has at most 253 bytes, and a port 5.
pub const LAN_ADDRESS_BYTES_MAX: usize = 260;
/// Largest frame between gateways: so many neighbours with the longest names.
pub const LAN_FRAME_BYTES_MAX: usize = 32 * 1024;
/// Messages that a link over a byte stream keeps while others are written or read. Further ones are lost.
pub const STREAM_MESSAGES_MAX: usize = 8;
/// A link over a byte stream on which nothing was heard for this long is over: TCP itself would try for a quarter of an hour. A side that was
/// silent for [`KEEP_ALIVE_INTERVAL`] is asked, and has the rest of the time to answer.
pub const LINK_SILENCE_MAX: Duration = Duration::from_secs(10);
/// A gateway whose way through another one is known to be open asks the node itself after so much silence: only a fault between the two that neither
/// of them sees is found by it.
pub const OPEN_WAY_SILENCE_MAX: Duration = Duration::from_secs(5 * 60);
/// Interval at which the node checks a QUIC connection for incoming traffic; a silent one may end this much earlier than [`LINK_SILENCE_MAX`].
pub const SILENCE_LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a link whose own session is over stays for the gateways that it carries: they ask the holder several times a second how it is, and
/// move to its next link.
pub const CARRIER_LINGERS_MAX: Duration = Duration::from_secs(5);
/// Datagrams waiting to be read or sent, per connection: newer heartbeats push out older ones.
pub const DATAGRAM_BUFFER_BYTES: usize = 8 * 1024;
/// QUIC's own idle timeout. NAT and radio hiccups in stores last seconds. It begins anew with what a side sends after it heard the other last, so that
/// the node ends a connection by [`LINK_SILENCE_MAX`] before.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// A side that heard nothing for this long sends a ping: two fit into the idle timeout, and NAT bindings stay open. Longer than
/// [`HEARTBEAT_INTERVAL`], since a heartbeat and its ack say as much: of thousands of gateways pings would be most of what a node hears.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(6);
/// Round trip that a gateway assumes before it knows: a first packet that met a node in the middle of its restart is sent again
/// after three times as long, where QUIC's usual guess would cost a second. On a slower network a few hundred bytes go twice.
pub const CLIENT_INITIAL_RTT: Duration = Duration::from_millis(150);
/// First packets of connections that a node reads of one source at once; what is beyond is dropped unread. A gateway sends two or three when
/// it connects, and again what was lost.
pub const FIRST_PACKETS_AT_ONCE: u64 = 1_000;
/// First packets that a node reads of one source each second, after `FIRST_PACKETS_AT_ONCE`.
pub const FIRST_PACKETS_PER_SECOND: u64 = 1_000;
/// Further first packets that a source is allowed for each of its gateways that authenticated.
pub const FIRST_PACKETS_GIVEN_BACK: u64 = 16;
/// Connection attempts that may wait to be looked at; beyond, they are refused by QUIC itself.
pub const INCOMING_CONNECTIONS_MAX: usize = 1024;

/// Connections that have not authenticated yet, per node: about a second's handshakes. Each costs about 40 KB for at most the handshake's time.
pub const UNAUTHENTICATED_MAX: usize = 1024;
/// Unauthenticated connections of a source without sessions. Each session adds one, up to three quarters of all.
pub const SOURCE_UNAUTHENTICATED: usize = 192;
/// Idle devices that all sessions of a node attach at a time: enough to fill a round trip, while a report waits 0.2 s behind them at worst.
pub const BACKGROUND_ATTACHES_MAX: usize = 4096;
/// How long a granted quota is kept for a slow gateway. So at least 20,000 devices a second get their turn.
pub const ATTACH_QUOTA_TIMEOUT: Duration = Duration::from_millis(200);
/// With more handshakes than this under way, each quota is delayed by [`ATTACH_QUOTA_DELAY`].
pub const QUIET_HANDSHAKES_MAX: u64 = 16;
/// Leaves the CPU to handshakes, but still attaches 8,000 idle devices a second.
pub const ATTACH_QUOTA_DELAY: Duration = Duration::from_millis(500);
/// Most delays of one quota while gateways keep returning: as long as a crowd is spread.
pub const ATTACH_QUOTA_DELAYS_MAX: usize = 20;
/// How long an address counts among those that do not trust the node's certificate: its gateway tries again every half a minute at least.
pub const DISTRUST_REMEMBERED: Duration = Duration::from_secs(5 * 60);
/// Most such addresses that are remembered.
pub const DISTRUSTING_MAX: usize = 1024;
/// TCP connections that the system keeps until they are accepted: a store's gateways that return together, many times over.
pub const TCP_BACKLOG: i32 = 1024;
/// Connections that another listener of the port has handed over, and that wait to be looked at.
pub const HANDED_OVER_MAX: usize = 64;
/// How long nothing is accepted after it failed.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Attempts to get a system-chosen port that is free for TCP as well.
pub const PORT_TRIES: usize = 16;
/// Connections per node, unless its memory allows more: about 70 KB each.
pub const CONNECTIONS_MAX: usize = 12_000;
/// Requests on a control stream that may wait for their answers; beyond, the stream is not read.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 16;
/// Method calls that may wait to be written to a session.
pub const CALLS_QUEUED_MAX: usize = 64;
/// Twins of a session whose desired changes are being fetched.
pub const DESIRED_IN_FLIGHT_MAX: usize = 64;
/// Most deltas in one frame down.
pub const DESIRED_ITEMS_MAX: usize = 256;
/// Encoded deltas of a session that wait to be written; beyond, changes are noted and fetched later. A busy gateway takes this in
/// a few milliseconds, and ten thousand that take nothing hold 320 MB at the very most.
pub const DELTAS_WAITING_BYTES: usize = WRITE_BYTES;
/// Largest delta: a whole section of 32 KiB as MessagePack, or as many operations with long paths. What is larger as operations is
/// fetched, where a snapshot may say it in less.
pub const DELTA_BYTES_MAX: usize = 256 * 1024;
/// Deltas that follow a frame of deltas within this time wait for others, see `DELTAS_LINGER`.
pub const DELTAS_BUSY: Duration = Duration::from_millis(10);
/// Time for which deltas that closely follow a frame wait for others: a change by itself goes at once, and many go
/// together.
pub const DELTAS_LINGER: Duration = Duration::from_millis(2);
/// Interval at which a session tells its twins which desired versions were delivered. A version that the device reports as applied within
/// one to two intervals needs no such note: most devices follow at once, which saves a commit each.
pub const DELIVERED_INTERVAL: Duration = Duration::from_millis(500);
/// Frames are written together up to about this size.
pub const WRITE_BYTES: usize = 32 * 1024;
/// Interval between retries of a session's failed fetches.
pub const FETCH_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// When a gateway may connect again whose node has become a standby: a planned change of the active node takes milliseconds.
pub const STANDBY_RETRY_AFTER: Duration = Duration::from_millis(50);
/// The rate at which gateways that have lost their node together should reconnect: the handshakes that two cores manage.
pub const RECONNECTS_PER_SECOND: u64 = 1_250;
/// The longest time over which they are spread.
pub const RECONNECT_SPREAD_MAX: Duration = Duration::from_secs(10);
/// The gateways of a usual site, which are redirected together when it moves.
pub const SITE_SESSIONS: u64 = 10;
/// How long gateways wait at a node that has won the lead and does not serve yet: some round trips between the nodes.
pub const TAKE_OVER_WAIT_MAX: Duration = Duration::from_millis(250);
/// How long a gateway may take to read why its session ended.
pub const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping node waits for its sessions to end.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Length of the connection ids that a node makes: enough that they never meet by chance.
pub const CONNECTION_ID_BYTES: usize = 12;
/// Least interval between answers to packets of unknown connections: ten thousand gateways learn of a restart within a second,
/// and forged packets cost little. (An answer is smaller than what it answers.)
pub const STATELESS_RESET_INTERVAL_MIN: Duration = Duration::from_micros(50);
/// Open files that devices and gateways leave to others: a hundred for the disk and the other nodes, and as many requests.
pub const OPEN_FILES_KEPT: u64 = 256;

/// Nodes in one survey: the leaders of all cells, with room for clusters to grow.
pub const SURVEY_NODES_MAX: usize = 64;
