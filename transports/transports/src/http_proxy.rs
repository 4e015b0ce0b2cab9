//! An HTTP proxy, through which gateways reach the nodes, and sinks reach their receivers.

use std::fmt;
use std::io::{Error, Result as IoResult};
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use httparse::Status;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::connector::{connect_tcp, is_address};
use crate::limits::{HTTP_PROXY_HEADERS_MAX, HTTP_PROXY_RESPONSE_BYTES_MAX, HTTP_PROXY_URL_BYTES_MAX};

/// An HTTP proxy, parsed from `http://[USER:PASSWORD@]HOST:PORT`. The user and the password may be percent-encoded, and
/// are sent with Basic authentication. `Display` and `Debug` show only the host and the port.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct HttpProxy {
    address: String,
    /// `USER:PASSWORD`, percent-decoded; empty if the URL has no login.
    login: Vec<u8>,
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
        let address = address.trim_suffix('/');
        if !is_address(address) || !(login.is_empty() || login.contains(':')) {
            return Err(HttpProxyError);
        }

        Ok(Self { address: address.to_owned(), login: percent_decode_str(login).collect() })
    }
}

impl HttpProxy {
    /// Returns the value of the `Proxy-Authorization` header, if the URL has a login.
    pub fn authorization(&self) -> Option<String> {
        (!self.login.is_empty()).then(|| format!("Basic {}", STANDARD.encode(&self.login)))
    }

    /// Returns the encoded login and the password, which a caller must mask if it shows the proxy's responses.
    pub fn secrets(&self) -> [String; 2] {
        let login = String::from_utf8_lossy(&self.login);
        [STANDARD.encode(&self.login), login.split_once(':').unwrap_or_default().1.to_owned()]
    }

    /// Opens a tunnel to `target`, a `host:port` that waits for the client to speak first, as a TLS server does. The
    /// proxy resolves the name, since a network behind a proxy may have no public DNS. The caller sets the timeout.
    pub async fn tunnel(&self, target: &str) -> IoResult<TcpStream> {
        // Validate the address, because it is inserted into the request.
        if !is_address(target) {
            return Err(Error::other("the address must be host:port"));
        }

        let unreachable = |error| Error::other(format!("the proxy is unreachable: {error}"));
        let mut stream = connect_tcp(&self.address).await.map_err(unreachable)?;
        let login = self.authorization().map_or_default(|value| format!("Proxy-Authorization: {value}\r\n"));
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{login}\r\n");
        stream.write_all(request.as_bytes()).await?;

        // The error omits the proxy's response text, since an error page may echo the request.
        let status = read_status(&mut stream).await?;
        let hint = match status {
            200..300 => return Ok(stream),
            401 | 407 => "check the proxy's user and password",
            403 | 405 => "allow CONNECT to this host and port",
            _ => "check that the proxy can reach this host",
        };
        Err(Error::other(format!("the proxy refused with status {status}: {hint}")))
    }
}

/// Reads the status line and headers of the final response, and skips interim responses (RFC 9110, section 15.2). No
/// tunnel data is consumed, because the server sends nothing before the client's TLS hello.
async fn read_status(stream: &mut TcpStream) -> IoResult<u16> {
    let mut head = Vec::new();
    let mut stream = stream.take(HTTP_PROXY_RESPONSE_BYTES_MAX);
    loop {
        let mut headers = [httparse::EMPTY_HEADER; HTTP_PROXY_HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        match (response.parse(&head), response.code) {
            // Status 101 is final: the connection then no longer speaks HTTP.
            (Ok(Status::Complete(length)), Some(100 | 102..200)) => drop(head.drain(..length)),
            (Ok(Status::Complete(_)), Some(status)) | (Err(_), Some(status @ 300..)) => return Ok(status),
            (Ok(Status::Partial), _) if stream.read_buf(&mut head).await? > 0 => {}
            _ => return Err(Error::other("the proxy sent no valid HTTP response")),
        }
    }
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
