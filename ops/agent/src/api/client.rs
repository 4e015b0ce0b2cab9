//! `twin-agent status`

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::Context as _;

use crate::limits::REQUEST_TIMEOUT;

/// Prints the running agent's status, and returns whether its self-test passes.
pub(crate) fn print_status(socket: &Path) -> anyhow::Result<bool> {
    let mut stream =
        UnixStream::connect(socket).with_context(|| format!("no agent answers on {}", socket.display()))?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET /v1/status HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let status: serde_json::Value =
        serde_json::from_str(response.split_once("\r\n\r\n").context("the response has no body")?.1)?;
    println!("{status:#}");
    Ok(status["selfTest"]["ok"] == true)
}
