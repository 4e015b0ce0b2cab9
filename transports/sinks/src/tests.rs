//! Tests of the HTTP client against a receiver and a proxy on loopback. The host name `ops.example` is reachable only
//! through that proxy.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;
use twin_automation::{DefinitionKind, DefinitionSet, Definitions, Item, ItemContent, SinkFormat, SinkTarget};
use twin_core::clock::ManualClock;
use twin_core::numbers::WallTime;

use crate::connect::Stream;
use crate::{Delivery, Endpoint, SendError, SinkClient};

/// A test server that acts as both the proxy and the receiver behind it. It never answers a request about the twin
/// `hangs`.
struct Server {
    addr: SocketAddr,
    tls: TlsAcceptor,
    certificate: String,
    response: String,
    /// The heads of all requests, in lower case.
    heads: Mutex<Vec<String>>,
    hanging: Notify,
}

impl Server {
    async fn start(status: u16, body: &str) -> Arc<Self> {
        let own = rcgen::generate_simple_self_signed(["ops.example".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(twin_tls_client::crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Arc::new(Self {
            addr: listener.local_addr().unwrap(),
            tls: Arc::new(config.unwrap()).into(),
            certificate: own.cert.pem(),
            response: format!("HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n\r\n{body}", body.len()),
            heads: Mutex::default(),
            hanging: Notify::new(),
        });
        let shared = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(shared.clone().serve(Box::new(stream)));
            }
        });
        server
    }

    /// Answers one request, and closes the connection without a response when the next request arrives.
    async fn serve(self: Arc<Self>, stream: Box<dyn Stream>) -> std::io::Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut head = String::new();
            while stream.read_line(&mut head).await? > "\r\n".len() {}
            let head = head.to_lowercase();
            self.heads.lock().push(head.clone());
            let Some(length) = head.lines().find_map(|line| line.strip_prefix("content-length: ")) else {
                stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 Connection established\r\n\r\n").await?;
                stream = BufReader::new(Box::new(self.tls.accept(stream).await?));
                continue;
            };
            let mut body = String::new();
            (&mut stream).take(length.parse().unwrap()).read_to_string(&mut body).await?;
            if body.contains("hangs") {
                self.hanging.notify_one();
            } else {
                stream.write_all(self.response.as_bytes()).await?;
                stream.flush().await?;
            }
            return stream.read_u8().await.map(drop);
        }
    }

    /// Creates a sink client that uses this server as its proxy.
    fn client(&self, url: &str, body: Value, allowed: &str) -> Result<SinkClient, SendError> {
        let body = serde_json::from_value(body).unwrap();
        let endpoint = Endpoint::parse(url, SinkFormat::of(&body).unwrap()).unwrap().to_string();
        let target: SinkTarget = serde_json::from_value(json!([endpoint, url, "t0ken", null])).unwrap();
        let mut set = DefinitionSet::first();
        set.put(DefinitionKind::Sink, "ops".parse().unwrap(), body, Some(target)).unwrap();
        let sink = &Definitions::compile(&set).unwrap().sinks[0];
        let environment = |name: &str| name.starts_with("HTTP").then(|| format!("http://me:p%40ss@{}", self.addr));
        let clock = Arc::new(ManualClock::new(WallTime::new(0)));
        SinkClient::in_environment(sink, &[allowed.parse().unwrap()], 0, clock, &environment)
    }

    fn direct_client(&self, path: &str) -> SinkClient {
        self.client(&format!("http://{}{path}", self.addr), json!({"format": "webhook"}), &self.addr.to_string())
            .unwrap()
    }
}

const PROXY_LOGIN: &str = "proxy-authorization: basic bwu6cebzcw==";

async fn send(client: &SinkClient, twin: &str) -> Result<Option<u16>, String> {
    let item = Item::new(twin.parse().ok(), WallTime::new(0), ItemContent::Test);
    let batch = [Delivery { site: "store".parse().unwrap(), stream: 0, sequence: 0, item }];
    client.send(&batch).await.map(|sent| sent.status).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_proxy_tunnels_tls_to_an_allowed_and_trusted_receiver_only() {
    let server = Server::start(204, "").await;
    let sink = json!({"format": "webhook", "ca": server.certificate});
    let client = |url: &str, allowed: &str| server.client(url, sink.clone(), allowed);
    assert!(client("https://ops.example/hook", &server.addr.to_string()).is_err());
    assert_eq!(send(&client("https://ops.example/hook", "ops.example").unwrap(), "a").await, Ok(Some(204)));
    let [tunnel, request] = server.heads.lock().clone().try_into().unwrap();
    assert!(tunnel.starts_with("connect ops.example:443 ") && tunnel.contains(PROXY_LOGIN), "{tunnel}");
    assert!(request.starts_with("post /hook ") && request.contains("host: ops.example\r"), "{request}");
    assert!(!tunnel.contains("t0ken") && !request.contains("proxy-"), "{tunnel}{request}");

    let error = send(&client("https://other.example", "other.example").unwrap(), "a").await.unwrap_err();
    assert!(error.starts_with("TLS handshake with https://other.example failed"), "{error}");
}

#[tokio::test]
async fn a_proxy_forwards_plain_requests() {
    let server = Server::start(204, "").await;
    let client = server.client("http://ops.example:81/hook?a=b", json!({"format": "chat"}), "ops.example:81").unwrap();
    assert_eq!(send(&client, "a").await, Ok(Some(204)));
    let head = server.heads.lock().remove(0);
    assert!(head.starts_with("post http://ops.example:81/hook?a=b ") && head.contains(PROXY_LOGIN), "{head}");
}

#[tokio::test]
async fn a_proxys_error_page_is_shown_without_the_password() {
    let server = Server::start(407, "bad login me:p@ss (bWU6cEBzcw==)").await;
    let client = server.client("http://ops.example/hook", json!({"format": "chat"}), "ops.example").unwrap();
    let error = send(&client, "a").await.unwrap_err();
    assert!(error.ends_with(": bad login me:*** (***)"), "{error}");
}

#[tokio::test]
async fn each_failure_has_the_receivers_reason_without_the_sinks_secrets() {
    let said = format!("no database stores at /h/abc, 0123456789, k3y+1 or t0ken{}!", " ".repeat(1 << 20));
    for status in [400, 404, 410] {
        let client = Server::start(status, &said).await.direct_client("/h/abc/0123456789?db=stores&key=k3y%2B1");
        let error = send(&client, "a").await.unwrap_err();
        assert!(error.contains(&status.to_string()), "{error}");
        assert!(error.ends_with(": no database stores at /h/abc, ***, *** or ***"), "{error}");
    }
}

#[tokio::test]
async fn a_hanging_cancelled_or_closed_request_does_not_affect_others() {
    let server = Server::start(200, "").await;
    let client = server.direct_client("/");
    let other = async {
        server.hanging.notified().await;
        send(&client, "a").await
    };
    tokio::select! {
        result = send(&client, "hangs") => panic!("{result:?}"),
        result = other => assert_eq!(result, Ok(Some(200))),
    }
    assert_eq!(send(&client, "b").await, Ok(Some(200)));
}

#[tokio::test]
async fn a_broker_that_has_accepted_mqtt_5_is_never_asked_for_3_1_1() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let server = Server::start(200, "").await;
    let client = server.client(&format!("mqtt://{addr}"), json!({"format": "mqtt"}), &addr.to_string()).unwrap();
    // The broker sends a CONNACK only on the first connection, and closes every connection immediately, as during a
    // restart.
    let broker = async {
        let mut connack: &[u8] = &[0x20, 3, 0, 0, 0];
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut connect = [0; 9];
            stream.read_exact(&mut connect).await.unwrap();
            assert_eq!(connect[8], 5, "the protocol's level");
            stream.write_all(std::mem::take(&mut connack)).await.unwrap();
            stream.shutdown().await.unwrap();
            drop(stream.read_to_end(&mut Vec::new()).await);
        }
    };
    tokio::select! {
        () = broker => {}
        results = async { [send(&client, "a").await, send(&client, "a").await] } => assert!(results.iter().all(Result::is_err)),
    }
}

#[tokio::test]
async fn a_broker_without_mqtt_5_gets_the_message_by_3_1_1() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let server = Server::start(200, "").await;
    let client = server.client(&format!("mqtt://{addr}"), json!({"format": "mqtt"}), &addr.to_string()).unwrap();
    let broker = async {
        // The first connection gets a CONNACK that refuses MQTT 5. The second gets a successful CONNACK, and the PUBACK
        // of the first message.
        for (level, answers) in [(5, &[0x20, 2, 0, 1][..]), (4, &[0x20, 2, 0, 0, 0x40, 2, 0, 1])] {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut connect = [0; 9];
            stream.read_exact(&mut connect).await.unwrap();
            assert_eq!(connect[8], level);
            stream.write_all(answers).await.unwrap();
            drop(stream.read_to_end(&mut Vec::new()).await);
        }
    };
    tokio::select! {
        () = broker => panic!("the client has left"),
        result = send(&client, "a") => assert_eq!(result, Ok(None)),
    }
}
