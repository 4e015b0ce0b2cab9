//! Tests of the HTTP proxy's URL, and of tunnels through a mock proxy.

use std::assert_matches;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use twin_transports::http_proxy::{HttpProxy, HttpProxyError};
use twin_transports::limits::HTTP_PROXY_URL_BYTES_MAX;

#[test]
fn a_password_may_be_raw_or_percent_encoded_and_is_never_shown() {
    for url in ["http://u:p@s/s#%@proxy:3128", "http://u:p%40s%2Fs%23%25@proxy:3128/\n"] {
        let proxy: HttpProxy = url.parse().unwrap();
        assert_eq!(proxy.authorization(), Some(format!("Basic {}", STANDARD.encode("u:p@s/s#%"))));
        assert_eq!(format!("{proxy} {proxy:?}"), r#"proxy:3128 HttpProxy { address: "proxy:3128", .. }"#);
    }
    assert_eq!("http://[::1]:3128".parse::<HttpProxy>().unwrap().authorization(), None);
}

#[test]
fn ambiguous_urls_are_refused() {
    let long = format!("http://u:{}@proxy:1", "p".repeat(HTTP_PROXY_URL_BYTES_MAX));
    for url in [
        "proxy:3128",
        "https://proxy:3128",
        "socks5://proxy:1080",
        "http://proxy",
        "http://u@proxy:1",
        "http://proxy:1/a.pac",
        &long,
    ] {
        assert_matches!(url.parse::<HttpProxy>(), Err(HttpProxyError { .. }), "{url}");
    }
}

/// Requests a tunnel to `node` from a mock proxy that sends `response` and keeps the connection open. Returns the
/// error message, if any.
async fn tunnel(node: &str, response: String) -> Result<(), String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy: HttpProxy = format!("http://u:secret@{}", listener.local_addr().unwrap()).parse().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        drop(stream.write_all(response.as_bytes()).await);
        std::future::pending::<()>().await;
    });
    proxy.tunnel(node).await.map(drop).map_err(|error| error.to_string())
}

async fn failure(node: &str, response: String) -> String {
    tunnel(node, response).await.unwrap_err()
}

#[tokio::test]
async fn interim_responses_are_skipped_up_to_the_size_limit() {
    let interim = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n";
    assert_eq!(tunnel("n1:8443", format!("{interim}HTTP/1.1 200 OK\r\n\r\n")).await, Ok(()));
    for status in [101, 407] {
        let error = failure("n1:8443", format!("{interim}HTTP/1.1 {status} No\r\n\r\n")).await;
        assert!(error.starts_with(&format!("the proxy refused with status {status}")), "{error}");
    }
    assert_eq!(failure("n1:8443", interim.repeat(1000)).await, "the proxy sent no valid HTTP response");
}

#[tokio::test]
async fn odd_responses_fail_at_once_and_are_not_quoted() {
    let echo = "HTTP/1.0 403 u:secret\r\nbroken header\r\n\r\nu:secret".to_owned();
    assert_eq!(
        failure("n1:8443", echo).await,
        "the proxy refused with status 403: allow CONNECT to this host and port"
    );
    for response in ["SSH-2.0-OpenSSH\r\n".to_owned(), format!("HTTP/1.1 200 OK\r\nX: {}", "x".repeat(100_000))] {
        assert_eq!(failure("n1:8443", response).await, "the proxy sent no valid HTTP response");
    }
    assert_eq!(failure("n1\r\nX:8443", String::new()).await, "the address must be host:port");
}
