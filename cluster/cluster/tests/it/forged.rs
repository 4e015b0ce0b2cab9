//! Packets with a forged source address on the peer port.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::UdpSocket;
use twin_cluster::security::SecurityEvent;
use twin_cluster::{ClusterOptions, NodeHandle};
use twin_cluster_harness::nodes::{free, peers};
use twin_core::clock::SystemClock;
use twin_storage::{Storage, StorageOptions};
use twin_testkit::until;
use twin_transports::endpoint::{client_endpoint, quic_client_config};
use twin_transports::tls::SERVER_NAME;

#[twin_sim_kernel::test(flavor = "multi_thread", worker_threads = 4)]
async fn refused_handshake_is_reported_for_a_validated_address_but_not_a_forged_one() {
    let (directory, socket) = (tempfile::tempdir().unwrap(), free());
    let refused = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&refused);
    let options = ClusterOptions {
        peers: Some(peers(directory.path(), socket, socket)),
        on_security_event: Some(Arc::new(move |event: SecurityEvent| {
            if let SecurityEvent::NodeRefused { peer, .. } = event {
                seen.lock().push(peer);
            }
        })),
        ..ClusterOptions::default()
    };
    let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
    let cluster = NodeHandle::start(storage, options, Arc::new(SystemClock::new())).await.unwrap().first_cell();

    // Capture the first packet of a gateway's handshake. The peer port refuses it, since nodes use another protocol.
    let ca = std::fs::read_to_string(directory.path().join("ca.pem")).unwrap();
    let (gateway, tls) = (client_endpoint(socket).unwrap(), quic_client_config(&ca).unwrap());
    let nobody = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let connecting = gateway.connect_with(tls.clone(), nobody.local_addr().unwrap(), SERVER_NAME).unwrap();
    let mut packet = [0; 2048];
    let length = nobody.recv(&mut packet).await.unwrap();
    drop(connecting);

    let forger = UdpSocket::bind("127.0.0.2:0").await.unwrap();
    forger.send_to(&packet[..length], socket).await.unwrap();
    assert!(gateway.connect_with(tls, socket, SERVER_NAME).unwrap().await.is_err());
    until("the gateway's address is known", || !refused.lock().is_empty()).await;
    assert_eq!(*refused.lock(), ["127.0.0.1"]);
    cluster.node().shutdown().await;
}
