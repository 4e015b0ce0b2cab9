//! The target of a connection attempt.

use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use tokio::net::TcpStream;
use twin_transports::http_proxy::HttpProxy;
use twin_transports::link::set_tcp_options;

/// Where a gateway connects to reach a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum NodeAddress {
    /// An IP address and port.
    Socket(SocketAddr),
    /// A `host:port` that an HTTP proxy resolves and connects to.
    Tunnel { node: String, proxy: Arc<HttpProxy> },
}

impl NodeAddress {
    /// Resolves a node's `host:port`. If a proxy is set, returns only the tunnel address, so that no connection
    /// bypasses the proxy.
    pub(crate) async fn resolve(node: String, proxy: Option<Arc<HttpProxy>>) -> io::Result<Vec<Self>> {
        match proxy {
            Some(proxy) => Ok(vec![Self::Tunnel { node, proxy }]),
            None => Ok(tokio::net::lookup_host(node).await?.map(Self::Socket).collect()),
        }
    }

    /// Opens a TCP connection that leads to the node. The caller sets the timeout.
    pub(crate) async fn connect_tcp(&self) -> io::Result<TcpStream> {
        let stream = match self {
            Self::Socket(address) => TcpStream::connect(address).await?,
            Self::Tunnel { node, proxy } => proxy.tunnel(node).await?,
        };
        set_tcp_options(&stream)?;
        Ok(stream)
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(address) => address.fmt(f),
            Self::Tunnel { node, proxy } => write!(f, "{node} through the HTTP proxy {proxy}"),
        }
    }
}
