//! `twin-agent status` and `twin-agent token`

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;

use anyhow::{Context as _, ensure};

use crate::cli::TokenArgs;
use crate::limits::REQUEST_TIMEOUT;

/// Prints the running agent's status, and returns whether its self-test passes.
pub(crate) fn print_status(socket: &Path) -> anyhow::Result<bool> {
    let status = ask(socket, "GET /v1/status")?;
    println!("{status:#}");
    Ok(status["selfTest"]["ok"] == true)
}

/// Blocks or unblocks a token on the running agent.
pub(crate) fn block_token(TokenArgs { name, local }: &TokenArgs, is_blocked: bool) -> anyhow::Result<bool> {
    let (method, done) = if is_blocked { ("PUT", "blocked") } else { ("DELETE", "unblocked") };
    let answer = ask(&local.socket_to_connect(), &format!("{method} /v1/blocked-tokens/{name}"))?;
    ensure!(answer["blocked"] == is_blocked, "{}", answer["detail"].as_str().unwrap_or("unexpected response"));
    println!("token {name}: {done} on this box");
    Ok(true)
}

fn ask(socket: &Path, request: &str) -> anyhow::Result<serde_json::Value> {
    let hint = "the agent opens its socket only after the box is enrolled; see the agent's log";
    let no_agent = || format!("no agent answers on {} ({hint})", socket.display());
    let mut stream = UnixStream::connect(socket).with_context(no_agent)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(format!("{request} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(serde_json::from_str(response.split_once("\r\n\r\n").context("the response has no body")?.1)?)
}
