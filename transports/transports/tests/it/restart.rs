//! Tests of a node that is killed and restarted.

use std::assert_matches;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quinn::ConnectionError;
use tokio::net::UdpSocket;
use twin_testkit::ports::free_local;
use twin_transports::auth::Credentials;
use twin_transports::endpoint::{client_endpoint, connect};
use twin_transports::server::{GatewayServer, ServerOptions};
use twin_transports::tls::{NodeCertificates, SERVER_NAME};

use crate::backend::Recorder;
use crate::server::WAIT;

/// Runs a server on its own runtime, so that it can be stopped abruptly.
fn serve(certificates: &NodeCertificates, addr: SocketAddr) -> (tokio::runtime::Runtime, SocketAddr, Credentials) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let inside = runtime.enter();
    let mut options = ServerOptions::new(addr, certificates.quic_server_config().unwrap());
    options.reset_key = Some(certificates.reset_key());
    let backend = Recorder::new();
    let mut credentials = backend.add_gateway("store", "gateway");
    credentials.ca = certificates.ca_pem();
    let server = GatewayServer::bind(options, backend).unwrap();
    let addr = server.handle().local_addr();
    runtime.spawn(server.run());
    drop(inside);
    (runtime, addr, credentials)
}

/// Forwards packets to the node and back while the returned flag is set. Clearing the flag simulates killing the node.
/// Shutting down its runtime is not enough, since that may still close its connections cleanly.
async fn path_to(node: SocketAddr) -> (SocketAddr, Arc<AtomicBool>) {
    let (front, back) = (
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap(),
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap(),
    );
    let (addr, open) = (front.local_addr().unwrap(), Arc::new(AtomicBool::new(true)));
    let its_open = Arc::clone(&open);
    tokio::spawn(async move {
        let (mut up, mut down, mut gateway) = (vec![0; 65_536], vec![0; 65_536], None);
        loop {
            // Ignore send and receive errors, such as for a closed port: UDP may lose packets.
            tokio::select! {
                received = front.recv_from(&mut up) => if let Ok((length, from)) = received {
                    gateway = Some(from);
                    if its_open.load(Ordering::SeqCst) {
                        let _ = back.send_to(&up[..length], node).await;
                    }
                },
                received = back.recv(&mut down) => if let (Ok(length), Some(gateway)) = (received, gateway)
                    && its_open.load(Ordering::SeqCst)
                {
                    let _ = front.send_to(&down[..length], gateway).await;
                },
            }
        }
    });
    (addr, open)
}

#[twin_sim_kernel::test]
async fn a_restarted_node_resets_the_connections_of_the_killed_process() {
    let dir = tempfile::tempdir().unwrap();
    let load = || NodeCertificates::load_or_create(dir.path(), SERVER_NAME, &[]).unwrap();
    let (first, addr, credentials) = serve(&load(), free_local());
    let (path, open) = path_to(addr).await;
    let endpoint = client_endpoint(path).unwrap();
    let connection = connect(&endpoint, path, &credentials).await.unwrap();
    let (mut send, _receive) = connection.open_bi().await.unwrap();
    send.write_all(b"something").await.unwrap();

    // Simulate a kill: no further packet from the node arrives, and its port is released.
    open.store(false, Ordering::SeqCst);
    tokio::task::spawn_blocking(move || first.shutdown_timeout(WAIT)).await.unwrap();
    let (second, _, _) = serve(&load(), addr);
    // Write while packets are still being dropped, so that no stateless reset can arrive before the write.
    send.write_all(b"more").await.unwrap();
    open.store(true, Ordering::SeqCst);
    // The connection must end by a stateless reset, not by its idle timeout.
    let ended = tokio::time::timeout(WAIT, connection.closed()).await;
    assert_matches!(ended, Ok(ConnectionError::Reset));
    second.shutdown_background();
}
