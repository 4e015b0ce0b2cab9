//! Finds and starts a peer's process, waits until it is ready, and kills it on drop.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tokio::net::TcpStream;
use twin_node_harness::Process;

/// Timeout for a started peer to accept connections.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// Directories with servers that are not in every user's PATH.
const MORE_PATHS: [&str; 3] = ["/usr/sbin", "/usr/local/sbin", "/sbin"];

/// A child process that is killed on drop. If `setpriv` is installed, it also ends when the harness is killed.
#[derive(Debug)]
pub(crate) struct PeerProcess {
    child: Process,
}

impl PeerProcess {
    /// Starts the process, and waits until `addr` accepts connections. Its output goes to the file `log` in `dir`.
    pub(crate) async fn start(command: &Command, dir: &Path, addr: SocketAddr) -> anyhow::Result<Self> {
        let log = dir.join("log");
        let file = File::create(&log)?;
        let mut command = ending_with_us(command);
        command.current_dir(dir).stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let child = Process::spawn(&mut command)
            .with_context(|| format!("cannot start {}", command.get_program().display()))?;
        let mut process = Self { child };
        let begun = Instant::now();
        while TcpStream::connect(addr).await.is_err() {
            let ended = process.child.try_wait()?;
            if ended.is_some() || begun.elapsed() > START_TIMEOUT {
                let said = std::fs::read_to_string(&log).unwrap_or_default();
                bail!("{} does not serve at {addr} ({ended:?}): {said}", command.get_program().display());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(process)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }
}

/// Wraps the command so that the kernel kills it when the starting thread ends, since a peer cannot otherwise notice
/// that the harness has died. `setpriv` is part of util-linux, which every Debian has. Without it, a killed run may
/// leave a peer behind.
pub(crate) fn ending_with_us(command: &Command) -> Command {
    let program = command.get_program();
    let mut ending = match find("setpriv") {
        Some(setpriv) => {
            let mut ending = Command::new(setpriv);
            ending.args(["--pdeathsig", "KILL", "--"]).arg(program);
            ending
        }
        None => Command::new(program),
    };
    ending.args(command.get_args());
    ending
}

/// The path of a program, if it is installed.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(MORE_PATHS.iter().map(PathBuf::from));
    directories.map(|directory| directory.join(program)).find(|file| file.is_file())
}

/// The version that the program reports.
pub(crate) fn version(program: &Path) -> String {
    let output = Command::new(program).arg("--version").stdin(Stdio::null()).output();
    let text = output.map_or_default(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    version_in(&text).unwrap_or("unknown version").to_owned()
}

/// Returns the first word that looks like a version: digits with dots.
fn version_in(text: &str) -> Option<&str> {
    let words = text.split_whitespace().map(|word| word.trim_start_matches("v="));
    words.into_iter().find(|word| word.contains('.') && word.starts_with(|first: char| first.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[test]
    fn versions_are_parsed_from_program_output() {
        assert_eq!(version_in("Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0"), Some("7.0.15"));
        assert_eq!(version_in("etcd Version: 3.4.23\nGit SHA: x"), Some("3.4.23"));
        assert_eq!(version_in("mosquitto version 2.0.11\n\nmosquitto is an MQTT v5.0/v3.1.1 broker"), Some("2.0.11"));
    }

    #[test]
    fn a_peer_ends_with_the_thread_that_started_it() {
        if find("setpriv").is_none() {
            return twin_visible_skip::skipped(
                "peers that end with a run that is killed: setpriv (util-linux) is missing",
            );
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let addr = listener.local_addr().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let deadline = Instant::now() + START_TIMEOUT;
        let until = |holds: &dyn Fn() -> bool| {
            while !holds() {
                assert!(Instant::now() < deadline, "the peer did not start, or did not exit");
                std::thread::sleep(Duration::from_millis(5));
            }
        };
        let about = |pid: u32, file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
        let pid = std::thread::scope(|scope| {
            let started = scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                let mut command = Command::new("/bin/sleep");
                command.arg("600");
                let peer = runtime.block_on(PeerProcess::start(&command, dir.path(), addr)).unwrap();
                let pid = peer.pid();
                until(&|| about(pid, "comm").trim() == "sleep");
                // Simulate a killed harness, which never drops the peer.
                std::mem::forget(peer);
                pid
            });
            started.join().unwrap()
        });
        // The child is never reaped either, so it remains as a zombie.
        until(&|| about(pid, "stat").contains(") Z "));
    }

    #[tokio::test]
    async fn early_exit_is_an_error_that_includes_the_output() {
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "echo no such option"]);
        let error = PeerProcess::start(&command, dir.path(), twin_ports::reserve().unwrap()).await.unwrap_err();
        assert!(error.to_string().contains("no such option"), "{error}");
    }
}
