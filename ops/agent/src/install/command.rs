//! Runs a program without a shell, and with a timeout.

use std::io;
use std::mem::DropGuard;
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;
use twin_gateway::TwinId;

use super::attempts::InstallError;
use super::files::ScratchFile;
use super::output::OutputFile;
use super::settings::Installer;

/// Runs an installer's command on a verified file. The agent's environment is cleared, since it may hold the broker's
/// password.
pub(super) async fn install(
    installer: &Installer,
    twin: &TwinId,
    version: &str,
    file: &ScratchFile,
    directory: &Path,
) -> Result<(), InstallError> {
    let Some((program, arguments)) = installer.command.split_first() else {
        return Err(InstallError::Failed("the installer has no command".to_owned()));
    };
    let not_started = |error| InstallError::NotStarted(format!("cannot start {program}: {error}"));
    let mut command = Command::new(program);
    command.args(arguments).arg(std::path::absolute(file.path()).map_err(not_started)?);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("TWIN_ID", twin.as_str()).env("TWIN_VERSION", version);
    // Suspend needrestart: after `apt-get`, it would wait for the agent to restart, while the agent waits for this
    // command.
    command.env("NEEDRESTART_SUSPEND", "1");
    let outcome = run(command, installer, directory, 0, |pid| file.lend_to(pid)).await.map_err(not_started)?;
    outcome.map_err(|why| InstallError::Failed(format!("the installer {why}")))
}

/// Runs the command, and succeeds if it exits with the code `success`. Its output goes to the installer's log in
/// `directory`.
///
/// # Errors
/// The outer error means that the program did not start.
pub(super) async fn run(
    mut command: Command,
    installer: &Installer,
    directory: &Path,
    success: i32,
    started: impl FnOnce(u32),
) -> io::Result<Result<(), String>> {
    let (output, pipe) = OutputFile::create(&directory.join(format!("{}.log", installer.name)))?;
    let mut child = command.stdin(Stdio::null()).stdout(pipe.try_clone()?).stderr(pipe).process_group(0).spawn()?;

    if let Some(pid) = child.id() {
        started(pid);
    }
    // Closes this process's ends of the pipe.
    drop(command);

    // Kill the program and its children unless it exits, even if this future is dropped. They may be gone already.
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let mut group = DropGuard::new(group, |group| _ = group.map(|group| kill_process_group(group, Signal::KILL)));
    let ended = tokio::time::timeout(installer.timeout(), child.wait()).await;
    group.take_if(|_| ended.is_ok());

    let why = match ended {
        Ok(Ok(status)) if status.code() == Some(success) => return Ok(Ok(())),
        Ok(Ok(status)) => format!("ended with {status}"),
        Ok(Err(error)) => format!("was lost: {error}"),
        Err(_) => format!("timed out after {} s", installer.timeout().as_secs()),
    };

    drop(group);
    drop(child.wait().await);
    let end = output.end().await;
    Ok(Err(if end.is_empty() { why } else { format!("{why}: {end}") }))
}
