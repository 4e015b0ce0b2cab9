//! Tests of a gateway that can reach the node only through a neighbour.

use std::path::Path;

use serde_json::json;
use tokio::io::{AsyncReadExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use twin_core::ids::GatewayName;
use twin_gateway::{Gateway, Lan, Options};
use twin_testkit::until;
use twin_transports::codec::{Frame, FrameReader, FrameWriter};
use twin_transports::frames::uplink::{NeighbourAnswer, Uplink};
use twin_transports::limits::LAN_FRAME_BYTES_MAX;

use crate::node::{Node, TwinBackend, within};

/// Returns options for gateway `g2` that point at `node`, and writes a `neighbours.json` that names `neighbour` as the
/// last proxy.
fn options(node: &Node, neighbour: &TcpListener, dir: &Path) -> Options {
    let address = neighbour.local_addr().unwrap().to_string();
    let known = json!({"version": 1, "neighbours": [{"name": "g1", "address": address}], "holder": "g1"});
    std::fs::write(dir.join("neighbours.json"), known.to_string()).unwrap();
    let mut options = node.options("g2", dir);
    options.lan = Some(Lan::new("127.0.0.1:0"));
    options
}

fn open(node: &Node, neighbour: &TcpListener, dir: &Path) -> Gateway {
    Gateway::open(options(node, neighbour, dir)).unwrap()
}

/// Acts as the neighbour `name`, with a healthy uplink, until the gateway asks to be relayed. Returns the gateway's
/// connection, which the caller must then relay to the node.
async fn asked_to_carry(gateway: TcpStream, name: &str) -> Option<TcpStream> {
    let (recv, send) = gateway.into_split();
    let mut reader = FrameReader::new(recv, LAN_FRAME_BYTES_MAX);
    let mut writer = FrameWriter::new(send, LAN_FRAME_BYTES_MAX);
    while let Ok(Some(Frame::NeighbourAsked(asked))) = reader.next().await {
        let answer = NeighbourAnswer {
            name: GatewayName::new(name).unwrap(),
            away_ms: None,
            uplink: Uplink::default(),
            link: 1,
            reaches_asker: None,
            beats_in_ms: None,
            is_full: false,
            passes_on: false,
        };
        writer.send(answer).await.ok()?;
        if asked.carry {
            return Some(reader.into_inner().reunite(writer.into_inner()).unwrap());
        }
    }
    None
}

#[twin_sim_kernel::test]
async fn relayed_handshake_continues_while_direct_node_discovery_is_retried() {
    let active = Node::start(TwinBackend::new(true));
    let standby = active.standby();
    let (neighbour, dir) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempdir().unwrap());
    let gateway = open(&standby, &neighbour, dir.path());
    let carrying = async {
        while let Ok((stream, _)) = neighbour.accept().await {
            let Some(mut passenger) = asked_to_carry(stream, "g1").await else { continue };
            let searches = standby.sent_on();
            until("the next search", || standby.sent_on() > searches).await;
            let mut node = TcpStream::connect(active.addr()).await.unwrap();
            // The copy ends if the gateway abandons this attempt.
            drop(copy_bidirectional(&mut passenger, &mut node).await);
        }
    };
    tokio::select! {
        () = carrying => panic!("nobody listens any more"),
        () = until("a session", || gateway.status().connected) => {}
    }
    assert_eq!(gateway.status().through.unwrap().as_str(), "g1");
}

#[twin_sim_kernel::test]
async fn gateway_listed_as_its_own_neighbour_does_not_use_itself_as_a_relay() {
    let standby = Node::start(TwinBackend::new(true)).standby();
    let (itself, dir) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempdir().unwrap());
    let _gateway = open(&standby, &itself, dir.path());
    let (stream, _) = within("a question", itself.accept()).await.unwrap();
    let mut asked = asked_to_carry(stream, "g2").await.expect("it asks to be carried");
    let read = within("the end", asked.read(&mut [0; 1])).await;
    assert_eq!(read.unwrap(), 0, "it begins a link to the node");
}

#[twin_sim_kernel::test]
async fn refusal_through_a_neighbour_appears_in_the_status() {
    let active = Node::start(TwinBackend::new(true));
    let standby = active.standby();
    let (neighbour, dir) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tempfile::tempdir().unwrap());
    let mut options = options(&standby, &neighbour, dir.path());
    options.credentials.product_key = "another".into();
    let gateway = Gateway::open(options).unwrap();
    let carrying = async {
        while let Ok((stream, _)) = neighbour.accept().await {
            let Some(mut passenger) = asked_to_carry(stream, "g1").await else { continue };
            let mut node = TcpStream::connect(active.addr()).await.unwrap();
            drop(copy_bidirectional(&mut passenger, &mut node).await);
        }
    };
    let says_so = || {
        let status = gateway.status();
        let failure = status.failure.unwrap_or_default();
        status.refusal.is_some_and(|(code, _)| code == "bad-credential")
            && failure.contains("through gateway g1: bad-credential")
    };
    tokio::select! {
        () = carrying => panic!("nobody listens any more"),
        () = until("the refusal", says_so) => {}
    }
}
