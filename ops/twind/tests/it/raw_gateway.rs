//! A gateway that speaks the wire protocol directly. It sends raw bytes, so tests can record them, replay them on any
//! connection, and violate the protocol.

use std::assert_matches;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use quinn::{Connection, Endpoint, RecvStream, SendStream};
use serde_json::json;
use tokio::time::timeout;
use twin_core::ids::TwinId;
use twin_core::numbers::{AttachmentNo, Boot, OutboxId, Stay, Version};
use twin_core::refusal::Refusal;
use twin_transports::auth::{Credentials, export, proof_input};
use twin_transports::codec::{Frame, FrameReader, encode};
use twin_transports::endpoint::{client_endpoint, connect};
use twin_transports::frames::batch::BatchAck;
use twin_transports::frames::device::{Attach, AttachItem};
use twin_transports::frames::session::{Hello, Open, Proof, Refused, StreamClass};
use twin_transports::limits::FRAME_BYTES_MAX;

use crate::process::Twind;

/// The timeout for receiving a frame.
const WAIT: Duration = Duration::from_secs(60);

/// Creates the site with open enrolment, adds a gateway to it, and returns the gateway's credentials.
pub fn credentials(node: &Twind, site: &str, name: &str) -> Credentials {
    assert!(node.request("PUT", &format!("sites/{site}"), Some(json!({"enrolment": "open"}))).0 < 300);
    let made = node.expect(201, "POST", &format!("sites/{site}/gateways"), Some(json!({"name": name})));
    Credentials::from_json(&made.to_string()).unwrap()
}

/// Encodes a frame as it is sent on the wire.
pub fn bytes_of(frame: impl Into<Frame>) -> Vec<u8> {
    let mut out = BytesMut::new();
    encode(&frame.into(), FRAME_BYTES_MAX, &mut out).unwrap();
    out.to_vec()
}

pub fn quic_addr(node: &Twind) -> SocketAddr {
    node.ready["quic"].as_str().unwrap().parse().unwrap()
}

/// A bidirectional QUIC stream to the node.
pub struct Stream {
    send: SendStream,
    reader: FrameReader<RecvStream>,
}

impl Stream {
    pub async fn open(connection: &Connection) -> Self {
        let (send, recv) = connection.open_bi().await.unwrap();
        Self { send, reader: FrameReader::new(recv, FRAME_BYTES_MAX) }
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        self.send.write_all(bytes).await.unwrap();
    }

    pub async fn next(&mut self) -> Frame {
        timeout(WAIT, self.reader.next()).await.expect("a frame in time").unwrap().expect("a frame before the end")
    }

    /// Waits for the next acknowledgement, skipping credit frames.
    pub async fn ack(&mut self) -> BatchAck {
        loop {
            match self.next().await {
                Frame::BatchAck(ack) => return ack,
                Frame::Credit(_) => {}
                other => panic!("not an ack: {other:?}"),
            }
        }
    }

    /// Skips frames until the `Refused` that ends the session, and returns it.
    pub async fn refused(&mut self) -> Refused {
        loop {
            if let Frame::Refused(refused) = self.next().await {
                return refused;
            }
        }
    }
}

/// A gateway's QUIC connection and its control stream.
pub struct RawGateway {
    pub connection: Connection,
    pub control: Stream,
    _endpoint: Endpoint,
}

/// The `Hello` of a gateway's first boot, with an outbox id derived from `outbox`.
pub fn hello(credentials: &Credentials, outbox: u8) -> Hello {
    Hello { agent: "by hand".into(), ..Hello::new(credentials, [7; 16], OutboxId([outbox; 16]), Boot::new(1), [2; 16]) }
}

impl RawGateway {
    /// Connects and opens the control stream, without sending a frame.
    pub async fn connect(node: &Twind, credentials: &Credentials) -> Self {
        let addr = quic_addr(node);
        let endpoint = client_endpoint(addr).unwrap();
        let connection = connect(&endpoint, addr, credentials).await.unwrap();
        let control = Stream::open(&connection).await;
        Self { connection, control, _endpoint: endpoint }
    }

    /// Opens an authenticated session. Also returns the bytes that it sent in the handshake.
    pub async fn open(node: &Twind, credentials: &Credentials, hello: &Hello) -> (Self, Vec<u8>) {
        let mut gateway = Self::connect(node, credentials).await;
        let mut sent = [bytes_of(Open { class: StreamClass::Control }), bytes_of(hello.clone())].concat();
        gateway.control.send(&sent).await;
        let Frame::Challenge(challenge) = gateway.control.next().await else { panic!("not a challenge") };
        let exporter = export(&gateway.connection).unwrap();
        let signature = credentials.identity.sign(&proof_input(hello, &challenge, &exporter)).unwrap();
        let proof = bytes_of(Proof { signature });
        gateway.control.send(&proof).await;
        assert_matches!(gateway.control.next().await, Frame::Welcome(_));
        sent.extend(proof);
        (gateway, sent)
    }

    pub async fn attach(&mut self, twin: &TwinId, stay: Stay, saw: u64) -> Result<AttachmentNo, Refusal> {
        let item = AttachItem { twin: twin.clone(), stay, saw: AttachmentNo::new(saw), knows: Version::new(0) };
        self.control.send(&bytes_of(Attach { request: 1, items: vec![item], urgent: false, background: false })).await;
        loop {
            if let Frame::AttachResults(mut answer) = self.control.next().await {
                return answer.results.remove(0);
            }
        }
    }

    /// Opens a new stream and sends `bytes` on it.
    pub async fn stream_of(&self, bytes: &[u8]) -> Stream {
        let mut stream = Stream::open(&self.connection).await;
        stream.send(bytes).await;
        stream
    }
}
