//! The socket options of links over TCP.

use std::io;

use tokio::net::TcpStream;

/// Sets the options that both sides use on a TCP connection. It disables Nagle's algorithm and, on Linux, limits the
/// socket's unsent bytes, so that an alarm does not wait behind a long queue.
pub fn set_tcp_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    socket2::SockRef::from(stream).set_tcp_notsent_lowat(crate::limits::UNSENT_BYTES_MAX)?;
    Ok(())
}
