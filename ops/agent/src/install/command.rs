//! Runs a program without a shell, with a timeout, and keeps the end of its output.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::time::{Instant, sleep_until};
use twin_gateway::TwinId;

use super::settings::Installer;
use crate::limits::OUTPUT_END_CHARS;

const READ_BYTES: usize = 4096;
/// Reads that empty a pipe of Linux's default size.
const PIPE_READS: usize = 16;

/// Kills a program and its children, unless it has ended by itself.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // The group may be gone already.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Runs an installer's command on a verified file. The agent's own variables stay out, since they may hold the broker's password.
pub(super) async fn install(installer: &Installer, twin: &TwinId, version: &str, file: &Path) -> Result<(), String> {
    let (program, arguments) = installer.command.split_first().ok_or("the installer has no command")?;
    let mut command = Command::new(program);
    command.args(arguments).arg(std::path::absolute(file).map_err(|error| error.to_string())?);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("TWIN_ID", twin.as_str()).env("TWIN_VERSION", version);
    run(command, installer.timeout(), 0).await.map_err(|why| format!("the installer {why}"))
}

/// Succeeds if the program exits with the code `success`. Its output is copied to standard error.
pub(super) async fn run(command: Command, timeout: Duration, success: i32) -> Result<(), String> {
    let spawn = |mut command: Command| -> io::Result<_> {
        let (reader, writer) = io::pipe()?;
        let child = command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer).process_group(0).spawn()?;
        Ok((child, pipe::Receiver::from_owned_fd(reader.into())?))
    };
    let (mut child, mut output) = spawn(command).map_err(|error| format!("cannot be started: {error}"))?;
    let mut group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let mut end = Vec::new();
    let mut keep = |bytes: &[u8]| {
        drop(io::stderr().write_all(bytes));
        end.extend_from_slice(bytes);
        end.drain(..end.len().saturating_sub(READ_BYTES));
    };
    let mut buffer = vec![0; READ_BYTES];
    let mut is_open = true;
    let deadline = Instant::now() + timeout;
    let failure = loop {
        tokio::select! {
            read = output.read(&mut buffer), if is_open => match read {
                Ok(read @ 1..) => keep(&buffer[..read]),
                _ => is_open = false,
            },
            status = child.wait() => {
                group.0 = None;
                match status {
                    Ok(status) if status.code() == Some(success) => break None,
                    Ok(status) => break Some(format!("ended with {status}")),
                    Err(error) => break Some(format!("was lost: {error}")),
                }
            }
            () = sleep_until(deadline) => break Some(format!("timed out after {} s", timeout.as_secs())),
        }
    };
    drop(group);
    drop(child.wait().await);
    // A daemon that the program has started may keep the pipe open.
    for _ in 0..PIPE_READS {
        let Ok(read @ 1..) = rustix::io::read(&output, &mut buffer[..]) else { break };
        keep(&buffer[..read]);
    }
    let end = String::from_utf8_lossy(&end);
    let end = end.trim();
    let end = &end[end.char_indices().rev().nth(OUTPUT_END_CHARS).map_or(0, |(at, _)| at)..];
    failure.map_or(Ok(()), |why| Err(if end.is_empty() { why } else { format!("{why}: {end}") }))
}
