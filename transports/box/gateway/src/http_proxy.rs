//! An HTTP proxy, through which a gateway reaches the nodes with `CONNECT`.
//!
//! The proxy is an explicit setting, and is never bypassed. `HTTPS_PROXY` is not read: it is often set for other
//! programs, and would silently stop a box from using QUIC.

use std::fmt;
use std::io::{Error, Result as IoResult};
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::limits::{HTTP_PROXY_HEADERS_MAX, HTTP_PROXY_RESPONSE_BYTES_MAX, HTTP_PROXY_URL_BYTES_MAX};
use crate::nodes::is_node;

/// An HTTP proxy, parsed from `http://[USER:PASSWORD@]HOST:PORT`. The user and the password may be percent-encoded, and
/// are sent with Basic authentication. TLS still ends at the node. `Display` and `Debug` show only the host and the
/// port.
///
/// ```
/// let proxy: twin_gateway::HttpProxy = "http://store-1:secret@proxy.example:3128".parse()?;
/// assert_eq!(proxy.to_string(), "proxy.example:3128");
/// # Ok::<_, twin_gateway::HttpProxyError>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct HttpProxy {
    address: String,
    /// The `Proxy-Authorization` header with its line break; empty if the URL has no user and password.
    authorization: String,
}

/// The URL of an [`HttpProxy`] is invalid. The error omits the URL, which may contain a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an HTTP proxy must be http://[USER:PASSWORD@]HOST:PORT, in at most {HTTP_PROXY_URL_BYTES_MAX} bytes")]
#[non_exhaustive]
pub struct HttpProxyError;

impl FromStr for HttpProxy {
    type Err = HttpProxyError;

    fn from_str(url: &str) -> Result<Self, Self::Err> {
        let rest = url
            .trim()
            .strip_prefix("http://")
            .filter(|_| url.len() <= HTTP_PROXY_URL_BYTES_MAX)
            .ok_or(HttpProxyError)?;
        let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let address = address.strip_suffix('/').unwrap_or(address);
        if !is_node(address) || !(login.is_empty() || login.contains(':')) {
            return Err(HttpProxyError);
        }

        let login = STANDARD.encode(percent_decode_str(login).collect::<Vec<u8>>());
        let authorization = if login.is_empty() { login } else { format!("Proxy-Authorization: Basic {login}\r\n") };
        Ok(Self { address: address.to_owned(), authorization })
    }
}

impl HttpProxy {
    /// Opens a tunnel to a node's `host:port`. The proxy resolves the name, since a store behind a proxy may have no
    /// public DNS. The caller sets the timeout.
    pub(crate) async fn tunnel(&self, node: &str) -> IoResult<TcpStream> {
        // Validate the address, because it is inserted into the request.
        if !is_node(node) {
            return Err(Error::other("the node's address must be host:port"));
        }

        let unreachable = |error| Error::other(format!("the proxy is unreachable: {error}"));
        let mut stream = TcpStream::connect(&self.address).await.map_err(unreachable)?;
        let request = format!("CONNECT {node} HTTP/1.1\r\nHost: {node}\r\n{}\r\n", self.authorization);
        stream.write_all(request.as_bytes()).await?;

        // The error omits the proxy's response text, since an error page may echo the request.
        let status = read_status(&mut stream).await?;
        let hint = match status {
            200..300 => return Ok(stream),
            401 | 407 => "check the proxy's user and password",
            403 | 405 => "allow CONNECT to the node's host and port",
            _ => "check that the proxy can reach the node",
        };
        Err(Error::other(format!("the proxy refused with status {status}: {hint}")))
    }
}

/// Reads the response's status line and headers. No tunnel data is consumed, because the node sends nothing before the
/// gateway's TLS hello.
async fn read_status(stream: &mut TcpStream) -> IoResult<u16> {
    let mut head = Vec::new();
    let mut stream = stream.take(HTTP_PROXY_RESPONSE_BYTES_MAX);
    while stream.read_buf(&mut head).await? > 0 {
        let mut headers = [httparse::EMPTY_HEADER; HTTP_PROXY_HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        match (response.parse(&head), response.code) {
            (Ok(httparse::Status::Partial), _) => {}
            (Ok(httparse::Status::Complete(_)), Some(status)) | (Err(_), Some(status @ 300..)) => return Ok(status),
            _ => break,
        }
    }
    Err(Error::other("the proxy sent no valid HTTP response"))
}

impl fmt::Display for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

impl fmt::Debug for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpProxy").field("address", &self.address).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn a_password_may_be_raw_or_percent_encoded_and_is_never_shown() {
        for url in ["http://u:p@s/s#%@proxy:3128", "http://u:p%40s%2Fs%23%25@proxy:3128/\n"] {
            let proxy: HttpProxy = url.parse().unwrap();
            assert_eq!(proxy.authorization, format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode("u:p@s/s#%")));
            assert_eq!(format!("{proxy} {proxy:?}"), r#"proxy:3128 HttpProxy { address: "proxy:3128", .. }"#);
        }
        assert_eq!("http://[::1]:3128".parse::<HttpProxy>().unwrap().authorization, "");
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
            assert_eq!(url.parse::<HttpProxy>(), Err(HttpProxyError), "{url}");
        }
    }

    /// Requests a tunnel to `node` from a mock proxy that sends `response` and keeps the connection open. Returns the
    /// error message.
    async fn failure(node: &str, response: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy: HttpProxy = format!("http://u:secret@{}", listener.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            drop(stream.write_all(response.as_bytes()).await);
            std::future::pending::<()>().await;
        });
        proxy.tunnel(node).await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn odd_responses_fail_at_once_and_are_not_quoted() {
        let echo = "HTTP/1.0 403 u:secret\r\nbroken header\r\n\r\nu:secret".to_owned();
        assert_eq!(
            failure("n1:8443", echo).await,
            "the proxy refused with status 403: allow CONNECT to the node's host and port"
        );
        for response in ["SSH-2.0-OpenSSH\r\n".to_owned(), format!("HTTP/1.1 200 OK\r\nX: {}", "x".repeat(100_000))] {
            assert_eq!(failure("n1:8443", response).await, "the proxy sent no valid HTTP response");
        }
        assert_eq!(failure("n1\r\nX:8443", String::new()).await, "the node's address must be host:port");
    }
}
