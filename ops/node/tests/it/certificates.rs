//! Reloading certificates without a restart.

use std::net::TcpStream;

use rustls::{ClientConnection, StreamOwned};
use twin_node::{CertificateFiles, Node, NodeOptions};
use twin_node_harness::{client_of, start_node};
use twin_transports::tls::NodeCertificates;

use crate::http::{Endpoint, Request};

/// A TLS connection to the REST API that is kept alive.
struct Tls(StreamOwned<ClientConnection, TcpStream>);

impl Tls {
    fn open(node: &Node, ca: &str) -> Self {
        Self(Endpoint::new(node.http_url(), ca).unwrap().handshake("localhost").unwrap())
    }

    /// The certificate that the node presented.
    fn shown(&self) -> Vec<u8> {
        self.0.conn.peer_certificates().unwrap()[0].to_vec()
    }

    /// Sends a request on this connection, and returns status and body.
    fn ask(&mut self, method: &str, path: &str, token: &str) -> (u16, String) {
        let response = Request::api(method, path, token).body("").keep_alive().send(&mut self.0).unwrap();
        (response.status, response.text().into_owned())
    }
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn reload_gives_new_connections_the_new_certificate_and_keeps_open_ones() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::local(dir.path());
    options.http = ([0, 0, 0, 0], 0).into();
    let node = start_node(options).await;
    let token = node.admin_token().to_owned();
    let ca = node.ca_pem();
    let mut open = Tls::open(&node, &ca);
    assert_eq!(open.ask("GET", "nodes", &token).0, 200);
    let (status, body) = open.ask("POST", "certificates:reload", &token);
    assert_eq!(status, 200, "{body}");
    assert!(body.contains("\"caChanged\":false"), "{body}");
    assert_eq!(open.ask("GET", "nodes", &token).0, 200, "the open connection goes on");
    let mut new = Tls::open(&node, &ca);
    assert_eq!(new.shown(), open.shown(), "nothing changed, so whoever pins it sees the same");
    // Switch to another CA, and then back.
    let other = tempfile::tempdir().unwrap();
    NodeCertificates::load_or_create(other.path(), "localhost", &[]).unwrap();
    let own = tempfile::tempdir().unwrap();
    let swap = |from: &std::path::Path, to: &std::path::Path| {
        for file in ["ca.pem", "ca.key"] {
            std::fs::copy(from.join(file), to.join(file)).unwrap();
        }
    };
    swap(dir.path(), own.path());
    swap(other.path(), dir.path());
    let (status, body) = new.ask("POST", "certificates:reload", &token);
    assert_eq!((status, body.contains("\"caChanged\":true")), (200, true), "{body}");
    let others_ca = std::fs::read_to_string(other.path().join("ca.pem")).unwrap();
    assert_ne!(Tls::open(&node, &others_ca).shown(), open.shown());
    assert_eq!(open.ask("GET", "nodes", &token).0, 200, "the open connection goes on");
    swap(own.path(), dir.path());
    assert_eq!(new.ask("POST", "certificates:reload", &token).0, 200);
    let mut new = Tls::open(&node, &ca);

    // Invalid or missing files are refused, and the current certificate stays in use.
    let key = dir.path().join("ca.key");
    let kept = std::fs::read(&key).unwrap();
    std::fs::write(&key, "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n").unwrap();
    let (status, body) = new.ask("POST", "certificates:reload", &token);
    assert_eq!((status, body.contains("bad-certificate")), (409, true), "{body}");
    assert_eq!(Tls::open(&node, &ca).shown(), new.shown());
    std::fs::remove_file(&key).unwrap();
    assert_eq!(new.ask("POST", "certificates:reload", &token).0, 409);
    std::fs::rename(dir.path().join("ca.pem"), dir.path().join("away")).unwrap();
    let (status, body) = new.ask("POST", "certificates:reload", &token);
    assert_eq!((status, body.contains("missing")), (409, true), "{body}");
    assert!(!key.exists(), "no new CA is made");
    std::fs::write(&key, kept).unwrap();
    std::fs::rename(dir.path().join("away"), dir.path().join("ca.pem")).unwrap();
    assert_eq!(new.ask("POST", "certificates:reload", &token).0, 200);
    let logged = new.ask("GET", "audit?kind=changes", &token).1;
    assert_eq!(logged.matches("bad-certificate").count(), 3, "{logged}");
    // The audit entry has the same reason that the client got.
    assert_eq!(logged.matches("ca.pem is missing").count(), 1, "{logged}");
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn ca_replaced_by_a_reload_is_accepted_by_backups_and_restarts() {
    let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let node = start_node(NodeOptions::local(dir.path())).await;
    NodeCertificates::load_or_create(other.path(), "localhost", &[]).unwrap();
    for file in ["ca.pem", "ca.key"] {
        std::fs::copy(other.path().join(file), dir.path().join(file)).unwrap();
    }
    // A backup is refused before the reload: gateways would not trust a node restored with these CA files.
    let refused = client_of(&node).send("POST", "backup", &[], None);
    assert_eq!(refused.problem(409), "bad-certificate");
    let detail = refused.json()["detail"].to_string();
    assert!(detail.contains("ca.key do not match the CA that this node uses"), "{detail}");
    assert!(node.reload_certificates("signal").await.unwrap().ca_changed);
    assert_eq!(client_of(&node).open("POST", "backup").status, 200);
    let ca = node.ca_pem();
    node.shutdown().await;
    let node = start_node(NodeOptions::local(dir.path())).await;
    assert_eq!(node.ca_pem(), ca);
    node.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn external_certificate_is_reloaded_and_a_mismatched_key_is_refused() {
    let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    // The CA certificates of two other nodes stand in for externally issued certificates.
    let theirs = |name: &str| {
        let folder = elsewhere.path().join(name);
        std::fs::create_dir(&folder).unwrap();
        NodeCertificates::load_or_create(&folder, "localhost", &[]).unwrap();
        let read = |file: &str| std::fs::read_to_string(folder.join(file)).unwrap();
        (read("ca.pem"), read("ca.key"))
    };
    let (first, second) = (theirs("first"), theirs("second"));
    let files = CertificateFiles { chain: elsewhere.path().join("rest.pem"), key: elsewhere.path().join("rest.key") };
    let write = |chain: &str, key: &str| {
        std::fs::write(&files.chain, chain).unwrap();
        std::fs::write(&files.key, key).unwrap();
    };
    write(&first.0, &first.1);
    let mut options = NodeOptions::local(dir.path());
    options.http = ([0, 0, 0, 0], 0).into();
    options.rest_certificate = Some(files.clone());
    let node = start_node(options.clone()).await;
    let shown = node.reload_certificates("signal").await.unwrap();
    write(&second.0, &second.1);
    let changed = node.reload_certificates("signal").await.unwrap();
    assert_ne!(changed.rest_sha256, shown.rest_sha256);
    assert_ne!(changed.quic_sha256, changed.rest_sha256, "gateways see the node's own");
    write(&second.0, &first.1);
    let refused = node.reload_certificates("signal").await.unwrap_err().to_string();
    assert!(refused.contains("rest.key") && refused.contains("keeping the current certificate"), "{refused}");
    write("no PEM", &first.1);
    assert!(node.reload_certificates("signal").await.is_err());
    node.shutdown().await;
    assert!(Node::start(options).await.is_err(), "and no node starts with it");
}
