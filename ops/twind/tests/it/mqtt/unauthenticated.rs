//! Tests the limits on unauthenticated connections.

use std::net::Ipv4Addr;
use std::sync::Barrier;

use super::Node;
use super::client::{Client, tls, trusting};

#[test]
fn idle_tcp_connections_do_not_lock_out_devices() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let key = node.register("lamp-7");
    let connect = || std::net::TcpStream::connect((&*node.host, 8883)).unwrap();
    // Open more connections than the limit for unauthenticated ones.
    let crowd: Vec<_> = (0..700).map(|_| connect()).collect();
    let mut device = Client::signed_in(&node, "lamp-7", &key, true);
    device.publish("twins/lamp-7/reported", r#"{"t":1}"#);
    drop(crowd);
}

#[test]
fn idle_tls_connections_do_not_lock_out_devices() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    let key = node.register("lamp-7");
    // Open more connections than the limit for unauthenticated ones, from two addresses.
    let agree = |from: u8| -> Vec<_> {
        let agreed = (0..350).map(|_| {
            let mut stream = tls(Ipv4Addr::new(127, 201, 0, from), &node, trusting(&node), (8883, "mqtt"));
            // Errors are ignored, because the handshake fails if the node evicts the connection.
            let _ = stream.conn.complete_io(&mut stream.sock);
            stream
        });
        agreed.collect()
    };
    let crowd =
        std::thread::scope(|scope| [1, 2].map(|from| scope.spawn(move || agree(from))).map(|one| one.join().unwrap()));
    let mut device = Client::signed_in(&node, "lamp-7", &key, true);
    device.publish("twins/lamp-7/reported", r#"{"t":1}"#);
    drop(crowd);
}

#[test]
#[ignore = "a siege: `.ci/run long` runs it"]
fn fleet_that_reconnects_at_once_after_a_restart_is_admitted() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path());
    // More devices than the limit for unauthenticated connections.
    let keys: Vec<String> = (0..600).map(|device| node.register(&format!("lamp-{device}"))).collect();
    let (node, together) = (node.kill_and_start(), Barrier::new(keys.len() + 1));
    std::thread::scope(|scope| {
        for (device, key) in keys.iter().enumerate() {
            let (node, together, id) = (&node, &together, format!("lamp-{device}"));
            let from = Ipv4Addr::new(127, 200, (device / 250) as u8, 1 + (device % 250) as u8);
            scope.spawn(move || {
                together.wait();
                let connect_device = || {
                    let mut client = Client::connect_from(from, node);
                    client.try_sign_in("any", &id, key, true).map(|_| client)
                };
                let _client = std::iter::repeat_with(connect_device).take(60).flatten().next();
                // Stay connected until all devices have connected and the metric has been read.
                together.wait();
                together.wait();
            });
        }
        together.wait();
        together.wait();
        let connected = node.twind.metric("twinmesh_mqtt_devices");
        together.wait();
        assert_eq!(connected, 600);
    });
}

#[twin_sim_kernel::test]
fn connection_without_a_valid_connect_is_closed() {
    let node = Node::temporary();
    let key = node.register("lamp-7");
    // A CONNECT that declares 256 MiB, a PUBLISH, and an HTTP request.
    for said in [&[0x10, 0xFF, 0xFF, 0xFF, 0x7F][..], &[0x30, 3, 0, 1, b'a'], b"GET / HTTP/1.1\r\n\r\n"] {
        let mut client = Client::connect(&node);
        client.write(said);
        assert_eq!(client.read(), None, "{said:?}");
    }
    let mut client = Client::connect(&node);
    assert_eq!(client.sign_in("lamp-8", &key, true), [0, 5]);
    assert_eq!(client.read(), None);
    // An idle connection is closed after a timeout.
    assert_eq!(Client::connect(&node).read(), None);
}
