//! Sends notifications by systemd's protocol: datagrams to the socket that `NOTIFY_SOCKET` names.
//!
//! The crate `sd-notify` opens a socket for each message, so the watchdog would kill a node that has run out of file
//! descriptors. It also supports no abstract sockets, and its sends can block without a timeout.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::time::Duration;

/// Sends notifications to systemd. The socket stays open, so that sending also works when the process has run out of
/// file descriptors.
#[derive(Debug)]
pub struct NotifySocket(Option<(UnixDatagram, SocketAddr)>);

impl NotifySocket {
    /// Reads `NOTIFY_SOCKET`. If the variable is unset or unusable, notifications are disabled; an unusable value also
    /// logs a warning.
    ///
    /// A send blocks for up to `send_timeout` while the supervisor's queue is full. With a zero timeout, it never
    /// blocks.
    pub fn from_environment(send_timeout: Duration) -> Self {
        let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return Self(None) };
        let opened = address(name.as_bytes()).and_then(|address| {
            let socket = UnixDatagram::unbound()?;
            if send_timeout.is_zero() {
                socket.set_nonblocking(true)?;
            } else {
                socket.set_write_timeout(Some(send_timeout))?;
            }
            Ok((socket, address))
        });
        if let Err(error) = &opened {
            tracing::warn!(?name, %error, "cannot use NOTIFY_SOCKET; systemd notifications are disabled");
        }
        Self(opened.ok())
    }

    /// Whether notifications are sent.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Sends a state such as `READY=1`. A failure to send is only logged.
    pub fn notify(&self, state: &str) {
        let Some((socket, address)) = &self.0 else { return };
        if let Err(error) = socket.send_to_addr(state.as_bytes(), address) {
            tracing::warn!(%error, state, "failed to notify systemd");
        }
    }
}

/// Parses the socket's address: an absolute path, or `@` followed by a name in Linux's abstract namespace.
fn address(name: &[u8]) -> io::Result<SocketAddr> {
    match name {
        [b'/', ..] => SocketAddr::from_pathname(Path::new(std::ffi::OsStr::from_bytes(name))),
        #[cfg(target_os = "linux")]
        [b'@', rest @ ..] if !rest.is_empty() => {
            <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(rest)
        }
        _ => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "expected an absolute path or an abstract socket name starting with @",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_has_a_path_or_an_abstract_name() {
        assert!(address(b"/run/systemd/notify").is_ok());
        assert!(address(b"@name").is_ok());
        for name in [&b""[..], b"@", b"run/notify", b"vsock:2:1234", b"/a\0b"] {
            assert!(address(name).is_err(), "{name:?}");
        }
    }
}
