//! Runs the agent's own updates from `versions/`.
//!
//! The program that the package installed is the launcher. It runs a new version on trial, as a child process, which
//! exits with [`CONFIRMED`] once it has reconnected. The launcher then replaces itself (`exec`) with the newest
//! confirmed version, or runs the agent itself if there is none.
//!
//! **Invariant:** a version on trial migrates no file, so the previous version can still open the state directory,
//! including all reports accepted during the trial. A version may migrate files at its next start, which is after the
//! confirmation.
//!
//! A confirmed version is started again instead of left running as a child, so that systemd's watchdog monitors the
//! agent itself.

use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use twin_gateway_content::names_in;
use twin_query::order_versions;

use super::attempts::{Attempt, StateFile, create_directory};
use super::command;
use super::files::check_room;
use super::settings::Installer;
use crate::watchdog::{SYSTEMD, keep_unit_alive};

/// The exit code of a version on trial that has reconnected. Packaged launchers rely on this code and on the two
/// environment variables below, so never change them.
pub(crate) const CONFIRMED: u8 = 75;
/// The environment variable that is set for a version on trial.
const TRIAL: &str = "TWIN_AGENT_TRIAL";
/// The environment variable that gives a launched version the path of the packaged program.
const LAUNCHER: &str = "TWIN_AGENT_LAUNCHER";

/// Returns whether this process is a new version that has not been confirmed.
pub(crate) fn is_on_trial() -> bool {
    std::env::var_os(TRIAL).is_some()
}

/// The contents of `installs/versions.json`: the confirmed and the staged version of the agent.
#[derive(Default, Serialize, Deserialize)]
struct Versions {
    confirmed: Option<SignedProgram>,
    /// The staged version that awaits its trial.
    next: Option<SignedProgram>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SignedProgram {
    /// The content's id, which is its name in `versions/`.
    pub(super) file: String,
    pub(super) signature: String,
}

impl Versions {
    /// Removes all files but the confirmed version.
    fn remove_unused(&self, directory: &Path) {
        let confirmed = self.confirmed.as_ref().map(|program| program.file.as_str());
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            if entry.file_name().to_str() != confirmed {
                drop(std::fs::remove_file(entry.path()));
            }
        }
    }
}

/// Copies a verified version out of the cache, for the launcher's next start. A failure leaves no file. Does blocking
/// I/O.
pub(super) fn stage(state_dir: &Path, next: SignedProgram, cached: &Path, reserve_bytes: u64) -> Result<(), String> {
    let directory = state_dir.join("versions");
    let file = StateFile::named(state_dir, "versions");
    let target = directory.join(&next.file);
    let versions = Versions { next: Some(next), ..file.read()?.unwrap_or_default() };
    let copy = || {
        create_directory(&directory)?;
        check_room(&directory, cached.metadata()?.len(), reserve_bytes)?;
        // Copy and rename, since the target may be the running executable, which cannot be overwritten in place.
        let part = directory.join("part");
        std::fs::copy(cached, &part)?;
        std::fs::set_permissions(&part, std::fs::Permissions::from_mode(0o700))?;
        std::fs::File::open(&part)?.sync_all()?;
        std::fs::rename(part, &target)?;
        std::fs::File::open(&directory)?.sync_all()
    };
    copy()
        .map_err(|error| format!("cannot copy the new version to {}: {error}", directory.display()))
        .and_then(|()| file.write(&versions))
        .inspect_err(|_| versions.remove_unused(&directory))
}

/// The program that the package installed, which launches updated versions of the agent.
pub(crate) struct Launcher {
    path: PathBuf,
    is_this_process: bool,
}

impl Launcher {
    pub(crate) fn find() -> std::io::Result<Self> {
        match std::env::var_os(LAUNCHER) {
            Some(path) => Ok(Self { path: path.into(), is_this_process: false }),
            None => Ok(Self { path: std::env::current_exe()?, is_this_process: true }),
        }
    }

    /// Replaces this process by the launcher. Returns only with an error.
    pub(crate) fn restart(&self) -> std::io::Error {
        std::process::Command::new(&self.path).args(std::env::args_os().skip(1)).env_remove(LAUNCHER).exec()
    }

    /// Runs the trial of a staged version, and replaces this process with the confirmed version. Returns only when this
    /// program must run the agent itself, or is stopping. Shutdown waits for the trial, since interrupting it would
    /// reject a good version.
    pub(crate) async fn launch(&self, installers: &[Installer], state_dir: &Path, is_stopping: impl FnOnce() -> bool) {
        if is_on_trial() {
            // Tie the trial's lifetime to the launcher. Without a supervisor, nothing else would end the trial if the
            // launcher is killed.
            let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
        }
        if let Some(installer) = installers.iter().find(|installer| installer.is_agent && self.is_this_process)
            && let Err(error) = self.launch_with(installer, state_dir, is_stopping).await
        {
            tracing::error!(error, "cannot run the updated agent; running the packaged version");
        }
    }

    async fn launch_with(
        &self,
        installer: &Installer,
        state_dir: &Path,
        is_stopping: impl FnOnce() -> bool,
    ) -> Result<(), String> {
        let file = StateFile::named(state_dir, "versions");
        let mut versions: Versions = file.read()?.unwrap_or_default();
        let directory = state_dir.join("versions");

        let command_of = |program: &SignedProgram| {
            let path = directory.join(&program.file);
            let version = installer.verify(&path, &program.signature)?;
            let packaged = env!("CARGO_PKG_VERSION");
            if order_versions(&version, packaged).is_none_or(std::cmp::Ordering::is_lt) {
                return Err(format!("version {version} is older than the packaged version {packaged}"));
            }
            let mut command = std::process::Command::new(path);
            command.args(std::env::args_os().skip(1)).env(LAUNCHER, &self.path);
            Ok(command)
        };

        let mut failure = None;
        // Remove the staged version from `versions.json` before its trial, so that the trial is not repeated after a
        // power cut. A failed write, as on a full disk, fails only the trial: the confirmed version must still run.
        if let Some(next) = versions.next.take() {
            let tried = async {
                file.write(&versions)?;
                run_trial(command_of(&next)?, installer, state_dir).await
            };
            let tried = tried.await;
            tracing::info!(file = next.file, outcome = ?tried, "the trial of a new version has ended");
            let confirmed = Versions { confirmed: Some(next), next: None };
            match tried.and_then(|()| file.write(&confirmed)) {
                Ok(()) => versions = confirmed,
                Err(error) => failure = Some(error),
            }
        }

        let confirmed = versions.confirmed.as_ref().map(|program| program.file.as_str());
        if let Err(error) = note_outcome(&StateFile::of_attempt(state_dir, installer, None), confirmed, failure) {
            tracing::error!(error, "failed to store the outcome of the agent's update");
        }

        versions.remove_unused(&directory);
        let command = versions.confirmed.as_ref().map(command_of).transpose()?;
        command.filter(|_| !is_stopping()).map_or(Ok(()), |mut command| Err(command.exec().to_string()))
    }
}

async fn run_trial(mut command: std::process::Command, installer: &Installer, state_dir: &Path) -> Result<(), String> {
    command.env(TRIAL, "1").env_remove("NOTIFY_SOCKET");
    SYSTEMD.notify("READY=1");
    keep_unit_alive(command::run(command.into(), installer, &state_dir.join("installs"), CONFIRMED.into(), drop))
        .await
        .unwrap_or_else(|error| Err(format!("cannot be started: {error}")))
        .map_err(|why| format!("the new version did not reconnect: it {why}"))
}

/// Records the trial's outcome in the attempt file, where the attempt was stored as interrupted.
fn note_outcome(file: &StateFile, confirmed: Option<&str>, failure: Option<String>) -> Result<(), String> {
    let Some(attempt) = file.read::<Attempt>()?.filter(|attempt| attempt.error.is_some()) else { return Ok(()) };
    let is_confirmed = names_in(&attempt.value).any(|id| Some(id.to_string().as_str()) == confirmed);
    if failure.is_some() || is_confirmed {
        file.write(&Attempt { error: failure, ..attempt })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_leaves_the_outbox_its_room_and_a_failed_one_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        let cached = dir.path().join("cached");
        std::fs::write(&cached, "a program").unwrap();
        let stage = |reserve_bytes| {
            let staged = stage(
                dir.path(),
                SignedProgram { file: "new".to_owned(), signature: String::new() },
                &cached,
                reserve_bytes,
            );
            (staged.is_ok(), dir.path().join("versions").read_dir().unwrap().count())
        };
        assert_eq!(stage(u64::MAX), (false, 0));
        assert_eq!(stage(0), (true, 1));
        std::fs::create_dir(dir.path().join("installs/versions.json.new")).unwrap();
        assert_eq!(stage(0), (false, 0), "the list of versions cannot be written");
    }
}
