//! Links over byte streams: TCP on loopback, a socket pair, and a relay that can be stalled.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use twin_core::ids::{GatewayName, SiteId};
use twin_testkit::until;
use twin_transports::auth::{Credentials, GatewaySecret};
use twin_transports::codec::{FrameReader, FrameWriter};
use twin_transports::entropy::SystemEntropy;
use twin_transports::frames::session::{Credit, Open, StreamClass};
use twin_transports::limits::{FRAME_BYTES_MAX, HEARTBEAT_INTERVAL, LINK_SILENCE_MAX, OPEN_PATH_SILENCE_MAX};
use twin_transports::link::{ByteStream, HandshakeFailure, Link, LinkError, RecvStream, SendStream, set_tcp_options};
use twin_transports::refuse::{RefusalCode, SessionRefusal};
use twin_transports::tls::{NodeCertificates, SERVER_NAME, STANDBY_ALPN};

use crate::server::WAIT;

type Control = (FrameReader<RecvStream>, FrameWriter<SendStream>);

struct Node {
    certificates: NodeCertificates,
    _dir: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { certificates: NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap(), _dir: dir }
    }

    fn credentials(&self) -> Credentials {
        Credentials {
            site: SiteId::new("s").unwrap(),
            name: GatewayName::new("g").unwrap(),
            product_key: "pk".into(),
            identity: GatewaySecret::generate(&SystemEntropy::new()).unwrap().into(),
            ca: self.certificates.ca_pem(),
            server_name: SERVER_NAME.into(),
            file: None,
        }
    }

    fn tls(&self) -> rustls::ServerConfig {
        self.certificates.quic_server_config().unwrap()
    }

    /// Connects a link, and returns the node's end and the gateway's.
    async fn link(&self, (to_gateway, to_node): (impl ByteStream, impl ByteStream)) -> (Link, Link) {
        let address = ([127, 0, 0, 1], 1).into();
        let credentials = self.credentials();
        let node = Link::accept_on(to_gateway, address, Arc::new(self.tls()));
        let gateway = Link::connect_on(to_node, address, &credentials);
        let (node, gateway) = tokio::join!(node, gateway);
        (node.unwrap(), gateway.unwrap())
    }
}

/// Finishes setting up both links as the session handshake would, and returns the node's and the gateway's ends of the
/// control stream.
async fn welcomed(node: &Link, gateway: &Link) -> (Control, Control) {
    let (mut writer, reader) = gateway.open(StreamClass::Control).await.unwrap();
    writer.flush().await.unwrap();
    let (send, recv) = node.accept().await.unwrap();
    let (mut recv, send) = (FrameReader::new(recv, FRAME_BYTES_MAX), FrameWriter::new(send, FRAME_BYTES_MAX));
    assert_eq!(recv.next().await.unwrap(), Some(Open { class: StreamClass::Control }.into()));
    let (at_node, at_gateway) = tokio::join!(node.welcomed(recv, send), gateway.welcomed(reader, writer));
    (at_node.unwrap(), at_gateway.unwrap())
}

async fn tcp() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (accepted, connected) = tokio::join!(listener.accept(), TcpStream::connect(listener.local_addr().unwrap()));
    let (accepted, connected) = (accepted.unwrap().0, connected.unwrap());
    set_tcp_options(&accepted).unwrap();
    set_tcp_options(&connected).unwrap();
    (accepted, connected)
}

/// A relay that forwards the gateway's bytes only up to an allowance, and all of the node's bytes.
struct Relay {
    allowed: watch::Sender<u64>,
    carried: Arc<AtomicU64>,
}

impl Relay {
    fn between(
        gateway: impl AsyncRead + AsyncWrite + Send + 'static,
        node: impl AsyncRead + AsyncWrite + Send + 'static,
    ) -> Self {
        let (allowed, mut may) = watch::channel(u64::MAX);
        let carried = Arc::new(AtomicU64::new(0));
        let (counted, (mut from_gateway, mut to_gateway)) = (carried.clone(), tokio::io::split(gateway));
        let (mut from_node, mut to_node) = tokio::io::split(node);
        tokio::spawn(async move { tokio::io::copy(&mut from_node, &mut to_gateway).await });
        tokio::spawn(async move {
            let mut bytes = [0; 1024];
            loop {
                let Ok(read @ 1..) = from_gateway.read(&mut bytes).await else { return };
                let so_far = counted.load(Ordering::SeqCst);
                if may.wait_for(|allowed| *allowed > so_far).await.is_err() {
                    return;
                }
                if to_node.write_all(&bytes[..read]).await.is_err() {
                    return;
                }
                counted.fetch_add(read as u64, Ordering::SeqCst);
            }
        });
        Self { allowed, carried }
    }

    /// Lets the relay forward this many more bytes from the gateway.
    fn allow(&self, bytes: u64) {
        self.allowed.send_replace(self.carried.load(Ordering::SeqCst) + bytes);
    }
}

#[twin_sim_kernel::test]
async fn streams_messages_and_refusals_work_over_tcp_and_a_socket_pair() {
    let node = Node::new();
    check(node.link(tcp().await).await).await;
    check(node.link(UnixStream::pair().unwrap()).await).await;
}

async fn check((node, gateway): (Link, Link)) {
    assert_eq!(node.export().unwrap(), gateway.export().unwrap());
    let ((_from, _to), (mut control, _writer)) = welcomed(&node, &gateway).await;
    let (mut writer, mut reader) = gateway.open(StreamClass::State).await.unwrap();
    writer.send(Credit { total: 7 }).await.unwrap();
    let (send, recv) = timeout(WAIT, node.accept()).await.unwrap().unwrap();
    let (mut recv, mut send) = (FrameReader::new(recv, FRAME_BYTES_MAX), FrameWriter::new(send, FRAME_BYTES_MAX));
    assert_eq!(recv.next().await.unwrap(), Some(Open { class: StreamClass::State }.into()));
    assert_eq!(recv.next().await.unwrap(), Some(Credit { total: 7 }.into()));
    send.send(Credit { total: 8 }).await.unwrap();
    assert_eq!(reader.next().await.unwrap(), Some(Credit { total: 8 }.into()));
    writer.get_mut().finish().await.unwrap();
    assert_eq!(timeout(WAIT, recv.next()).await.unwrap().unwrap(), None);

    gateway.send_message(Bytes::from_static(b"\x92\x07\x90")).unwrap();
    assert_eq!(timeout(WAIT, node.read_message()).await.unwrap().unwrap(), b"\x92\x07\x90"[..]);
    until("the message was answered", || gateway.round_trip() > Duration::ZERO).await;

    let refusal = SessionRefusal::new(RefusalCode::Revoked, "the gateway was removed");
    node.refuse(&refusal);
    assert_eq!(timeout(WAIT, gateway.closed()).await.unwrap(), LinkError::Refused(refusal.to_frame()));
    assert_eq!(timeout(WAIT, control.next()).await.unwrap().unwrap(), None);
    timeout(WAIT, node.gone()).await.unwrap();
    assert!(gateway.open(StreamClass::State).await.is_err() && node.read_message().await.is_err());
}

#[twin_sim_kernel::test]
async fn before_the_welcome_there_is_one_stream() {
    let node = Node::new();
    let (node, gateway) = node.link(tcp().await).await;
    let _control = gateway.open(StreamClass::Control).await.unwrap();
    assert!(gateway.open(StreamClass::State).await.is_err());
    let _control = node.accept().await.unwrap();
    assert!(node.accept().now_or_never().is_none());
}

#[twin_sim_kernel::test]
async fn data_written_before_the_close_arrives() {
    const BYTES: usize = 200_000;
    let node = Node::new();
    let (node, gateway) = node.link(tcp().await).await;
    let _controls = welcomed(&node, &gateway).await;
    let (mut writer, reader) = gateway.open(StreamClass::State).await.unwrap();
    writer.flush().await.unwrap();
    let (mut send, _recv) = node.accept().await.unwrap();
    send.write_all(&vec![7; BYTES]).await.unwrap();
    send.finish().await.unwrap();
    node.close("");
    timeout(WAIT, gateway.closed()).await.unwrap();
    let mut read = Vec::new();
    timeout(WAIT, reader.into_inner().read_to_end(&mut read)).await.unwrap().unwrap();
    assert_eq!(read.len(), BYTES);
}

/// The data queued ahead of an alarm is bounded, however much the other streams have to send. Here the alarm must
/// arrive before the relay has forwarded one full stream window.
#[tokio::test]
async fn an_alarm_overtakes_the_backlog_of_other_streams() {
    const CARRIED_MEANWHILE: u64 = 160 * 1024;
    let node = Node::new();
    let listener = TcpSocket::new_v4().unwrap();
    // Keep the relay's own buffer small: the test is about what the gateway queues.
    listener.set_recv_buffer_size(8 * 1024).unwrap();
    listener.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = listener.listen(1).unwrap();
    let (relayed, connected) = tokio::join!(listener.accept(), TcpStream::connect(listener.local_addr().unwrap()));
    let ((relayed, _), connected) = (relayed.unwrap(), connected.unwrap());
    set_tcp_options(&connected).unwrap();
    let (accepted, to_node) = tcp().await;
    let relay = Relay::between(relayed, to_node);
    let (node, gateway) = node.link((accepted, connected)).await;
    let _controls = welcomed(&node, &gateway).await;

    relay.allow(0);
    let written = Arc::new(AtomicU64::new(0));
    for class in [StreamClass::State, StreamClass::Telemetry] {
        let (writer, _reader) = gateway.open(class).await.unwrap();
        let (mut send, written) = (writer.into_inner(), written.clone());
        tokio::spawn(async move {
            while let Ok(more) = send.write(&[0; 16 * 1024]).await {
                written.fetch_add(more as u64, Ordering::SeqCst);
            }
        });
    }
    // Wait until both writers are blocked. If the loop exits too early, the test still passes, since less data is then
    // queued ahead of the alarm.
    let mut before = u64::MAX;
    while std::mem::replace(&mut before, written.load(Ordering::SeqCst)) != before || before == 0 {
        sleep_until(Instant::now() + Duration::from_millis(300)).await;
    }
    let (mut writer, _reader) = gateway.open(StreamClass::Alarms).await.unwrap();
    writer.send(Credit { total: 1 }).await.unwrap();
    relay.allow(CARRIED_MEANWHILE);
    let alarm = async {
        loop {
            let (_send, mut recv) = node.accept().await.unwrap();
            let mut first = [0; 8];
            recv.read_exact(&mut first).await.unwrap();
            if first != [0; 8] {
                return;
            }
            tokio::spawn(async move { tokio::io::copy(&mut recv, &mut tokio::io::sink()).await });
        }
    };
    timeout(WAIT, alarm).await.expect("the alarm waits for the backlog");
}

#[tokio::test(start_paused = true)]
async fn a_cut_link_times_out_in_ten_seconds_but_an_idle_link_stays_open() {
    let node = Node::new();
    let ((gateway, far), (near, accepted)) = (tokio::io::duplex(64 * 1024), tokio::io::duplex(64 * 1024));
    let relay = Relay::between(far, near);
    let (node, gateway) = node.link((accepted, gateway)).await;
    let _controls = welcomed(&node, &gateway).await;
    sleep_until(Instant::now() + 10 * LINK_SILENCE_MAX).await;
    assert_eq!((node.close_reason(), gateway.close_reason()), (None, None));
    relay.allow(0);
    let cut_at = Instant::now();
    let error = node.closed().await;
    assert!(error.to_string().contains("no data received"), "{error}");
    assert!(cut_at.elapsed() <= LINK_SILENCE_MAX + Duration::from_secs(1), "{:?}", cut_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn messages_that_need_no_answer_postpone_the_keep_alive_ping() {
    let node = Node::new();
    let (node, gateway) = node.link(tokio::io::duplex(64 * 1024)).await;
    let _controls = welcomed(&node, &gateway).await;
    until("both were answered", || [&node, &gateway].iter().all(|link| link.round_trip() > Duration::ZERO)).await;
    let (begun, said) = (Instant::now(), node.path().sent);
    while node.path().sent == said {
        assert!(begun.elapsed() <= OPEN_PATH_SILENCE_MAX, "it never asks");
        gateway.send_unanswered(Bytes::from_static(b"\x92\x07\x90")).unwrap();
        node.read_message().await.unwrap();
        sleep_until(Instant::now() + HEARTBEAT_INTERVAL).await;
    }
    assert!(begun.elapsed() + 2 * HEARTBEAT_INTERVAL >= OPEN_PATH_SILENCE_MAX, "{:?}", begun.elapsed());
    assert_eq!((node.close_reason(), gateway.close_reason()), (None, None));
}

#[twin_sim_kernel::test]
async fn handshake_failures_identify_a_standby_and_an_untrusted_ca() {
    let (node, other) = (Node::new(), Node::new());
    let address = ([127, 0, 0, 1], 1).into();
    let mut standby = node.tls();
    standby.alpn_protocols = vec![STANDBY_ALPN.to_vec()];
    for (tls, credentials, is_standby) in
        [(standby, node.credentials(), true), (node.tls(), other.credentials(), false)]
    {
        let (accepted, connected) = tcp().await;
        let at_node = Link::accept_on(accepted, address, Arc::new(tls));
        let at_gateway = Link::connect_on(connected, address, &credentials);
        let (at_node, at_gateway) = tokio::join!(at_node, at_gateway);
        match (at_node.unwrap_err(), at_gateway.unwrap_err()) {
            (HandshakeFailure::Standby, HandshakeFailure::Standby) if is_standby => {}
            (HandshakeFailure::Refused(_), HandshakeFailure::NotTrusted(_)) if !is_standby => {}
            other => panic!("{other:?}"),
        }
    }
}
