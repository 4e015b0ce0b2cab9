//! Validates a `host:port`, and connects to it by any of the host's IP addresses.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::timeout;

use crate::limits::{CONNECT_ATTEMPT_DELAY, NODE_ADDRESS_BYTES_MAX};

/// Resolves `target`, and returns the first connection that `connect` makes to any of its addresses, or else the last
/// error. The caller sets the timeout.
///
/// As in Happy Eyeballs (RFC 8305), the next attempt starts when an attempt fails, or after [`CONNECT_ATTEMPT_DELAY`]
/// while the earlier attempts continue. So a silent address does not use up the timeout.
pub async fn connect_any<T, F: Future<Output = io::Result<T>>>(
    target: impl ToSocketAddrs,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut addresses = lookup_host(target).await?;
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the name does not resolve to an address");

    loop {
        attempts.extend(addresses.next().map(&connect));
        match timeout(CONNECT_ATTEMPT_DELAY, attempts.next()).await {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) => return Err(last_error),
            Err(_still_connecting) => {}
        }
    }
}

/// Opens a TCP connection with [`connect_any`], and sets `TCP_NODELAY`.
pub async fn connect_tcp(target: &str) -> io::Result<TcpStream> {
    let stream = connect_any(target, TcpStream::connect).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns whether `address` is a single valid `host:port`.
pub fn is_address(address: &str) -> bool {
    !address.contains(',') && check_address(address).is_ok()
}

/// Checks the syntax of a `host:port`. The error says what is wrong.
pub fn check_address(address: &str) -> Result<(), &'static str> {
    if address.is_empty() {
        return Err("the address is empty");
    }
    if address.len() > NODE_ADDRESS_BYTES_MAX {
        return Err("the address is too long");
    }
    if address.contains('/') {
        return Err("the address looks like a URL or a path");
    }
    if address.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err("the address contains whitespace");
    }

    let port = if let Ok(address) = address.parse::<SocketAddr>() {
        Some(address.port())
    } else {
        let (host, port) = address.rsplit_once(':').ok_or("the port is missing")?;
        if host.is_empty() {
            return Err("the host is missing");
        }
        // An IPv6 host without brackets is accepted if everything before the last colon is a valid address.
        if host.contains([':', '[', ']']) && host.parse::<Ipv6Addr>().is_err() {
            return Err("write an IPv6 address as [::1]:8443");
        }
        port.parse().ok()
    };

    port.filter(|port| *port > 0).map(drop).ok_or("the port must be a number from 1 to 65535")
}
