//! Runs a node as a child process, which can be timed, killed and restarted with the same directory and ports.

use std::fs::{File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{ChildStderr, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use rustix::process::{Pid, Signal, kill_process};
use twin_node_harness::Process;

use crate::cli::PlantedBugArg;
use crate::member::ClusterMemberArgs;
use crate::node::{CHATTER, STOP};
use crate::rest::NodeRestClient;

/// Timeout for a node to become ready. A debug build on a busy machine needs several seconds.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of a graceful stop, which closes the sessions and writes a last checkpoint.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The default memory budget of a node, which a scenario or `TWIND_MEMORY` can override. It is small because several
/// nodes share the machine.
pub(crate) const MEMORY_BYTES: u64 = 512 * 1024 * 1024;

/// How a node is started.
#[derive(Clone, Debug)]
pub(crate) struct NodeSpec {
    /// The `twind` binary to run; `None` runs this binary's `node` subcommand instead.
    pub(crate) twind: Option<PathBuf>,
    /// The node's data directory.
    pub(crate) data_dir: PathBuf,
    /// The node's log file.
    pub(crate) log: PathBuf,
    /// The HTTP address; port 0 at the first start.
    pub(crate) http: SocketAddr,
    /// The QUIC address; port 0 at the first start.
    pub(crate) quic: SocketAddr,
    /// The MQTT address, with port 0 at the first start; `None` disables MQTT.
    pub(crate) mqtt: Option<SocketAddr>,
    /// The node's cluster options; empty for a standalone node.
    pub(crate) member: ClusterMemberArgs,
    /// The address of a webhook or mail receiver that the node's sinks are allowed to connect to.
    pub(crate) sink_host: Option<SocketAddr>,
    /// The bug to plant in the node.
    pub(crate) plant: Option<PlantedBugArg>,
    /// The node's memory budget, in bytes. Passed as `TWIND_MEMORY`, which releases without `--memory` ignore.
    pub(crate) memory_bytes: Option<u64>,
}

impl NodeSpec {
    /// Creates a specification for a node on loopback, whose ports are chosen at its first start.
    pub(crate) fn new(twind: Option<PathBuf>, data_dir: PathBuf) -> Self {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let log = data_dir.with_extension("log");
        let member = ClusterMemberArgs::default();
        Self {
            twind,
            data_dir,
            log,
            http: any,
            quic: any,
            mqtt: None,
            member,
            sink_host: None,
            plant: None,
            memory_bytes: None,
        }
    }

    /// Spawns the node and waits until it is ready. Port 0 is replaced by a reserved port, so that a restart can bind
    /// the same port.
    pub(crate) fn start(&mut self) -> anyhow::Result<NodeProcess> {
        for address in [&mut self.http, &mut self.quic].into_iter().chain(&mut self.mqtt) {
            twin_ports::reserve_if_unset(address)?;
        }

        let (program, subcommand) = match &self.twind {
            Some(twind) => (twind.clone(), "dev"),
            None => (std::env::current_exe()?, "node"),
        };
        let mut command = Command::new(program);
        command.arg(subcommand);
        if self.memory_bytes.is_some() || std::env::var_os("TWIND_MEMORY").is_none() {
            command.env("TWIND_MEMORY", self.memory_bytes.unwrap_or(MEMORY_BYTES).to_string());
        }
        command.arg("--data-dir").arg(&self.data_dir);
        command.arg("--http").arg(self.http.to_string()).arg("--quic").arg(self.quic.to_string());
        if let Some(mqtt) = self.mqtt {
            command.arg("--mqtt").arg(mqtt.to_string());
        }
        if self.twind.is_some() && self.plant.is_some() {
            bail!("only this binary's own node can be given a bug, not twind");
        }
        self.member.append_to(&mut command);
        if let Some(host) = self.sink_host {
            command.arg("--sink-hosts").arg(host.to_string());
        }
        if let Some(plant) = self.plant {
            command.arg("--plant").arg(plant.name());
        }

        let log = OpenOptions::new().create(true).append(true).open(&self.log).context("the node's log")?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        if self.member.peer.is_none() {
            command.stderr(log.try_clone().context("the node's log")?);
        } else {
            command.stderr(Stdio::piped());
            // Use a separate process group: if the harness dies while the node is paused, the kernel then sends SIGHUP
            // to the orphaned group, which ends the node.
            command.process_group(0);
        }

        let spawned_at = Instant::now();
        let mut child = Process::spawn(&mut command)
            .with_context(|| format!("cannot start {}", command.get_program().display()))?;
        let is_unread = Arc::<AtomicBool>::default();
        if let Some(stderr) = child.stderr.take() {
            let is_unread = Arc::clone(&is_unread);
            std::thread::spawn(move || keep_log(stderr, log, &is_unread));
        }

        child.ready_line(READY_TIMEOUT).map_err(|error| {
            // Quote the log, since it may be deleted with the run's directory.
            let log = std::fs::read_to_string(&self.log).unwrap_or_default();
            anyhow!(
                "the node did not start: {error}; the end of its log: {:?}",
                log.lines().last().unwrap_or("(nothing)")
            )
        })?;
        Ok(NodeProcess { child, is_twind: self.twind.is_some(), ready_after: spawned_at.elapsed(), is_unread })
    }

    /// Returns a REST client of the started node.
    pub(crate) fn rest(&self) -> anyhow::Result<NodeRestClient> {
        let token = std::fs::read_to_string(self.data_dir.join("admin.token")).context("the node's admin token")?;
        NodeRestClient::new(self.http, token.trim())
    }
}

/// A running node; killed when dropped.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    /// Whether the process is an external `twind` binary, which reads no commands from its standard input.
    is_twind: bool,
    child: Process,
    ready_after: Duration,
    /// While set, the harness does not read the node's standard error, which carries its log.
    is_unread: Arc<AtomicBool>,
}

impl NodeProcess {
    /// Process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// The time from the spawn to the ready line.
    pub(crate) fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// Returns whether the process is still running.
    pub(crate) fn runs(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Stops the node gracefully, and waits until it has written its last checkpoint and exited.
    pub(crate) fn stop(mut self) -> anyhow::Result<()> {
        if self.is_twind {
            kill_process(Pid::from_child(&self.child), Signal::TERM).context("stop the node")?;
        } else {
            self.tell(STOP)?;
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            match self.child.try_wait().context("wait for the stopping node")? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => bail!("the node ended with {status} when it was told to stop"),
                None if Instant::now() > deadline => bail!("the node does not stop within {STOP_TIMEOUT:?}"),
                None => std::thread::sleep(Duration::from_millis(2)),
            }
        }
    }

    /// Writes a command to the node's standard input. Only this binary's own node reads commands.
    pub(crate) fn tell(&mut self, word: &str) -> anyhow::Result<()> {
        writeln!(self.child.stdin.as_mut().context("the node's stdin")?, "{word}").context("telling the node something")
    }

    /// Starts (`true`) or ends (`false`) the fault in which the node logs heavily while nothing reads its standard
    /// error.
    pub(crate) fn leave_unread(&mut self, is_unread: bool) -> anyhow::Result<()> {
        self.is_unread.store(is_unread, Ordering::Relaxed);
        self.tell(CHATTER[usize::from(!is_unread)])
    }

    /// Pauses the process with SIGSTOP.
    pub(crate) fn pause(&self) -> anyhow::Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::STOP).context("pause the node")
    }

    /// Resumes the process with SIGCONT.
    pub(crate) fn resume(&self) -> anyhow::Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::CONT).context("wake the node")
    }

    /// Kills the process with SIGKILL, and waits for it to exit.
    pub(crate) fn kill(mut self) -> anyhow::Result<()> {
        self.child.kill_and_wait().context("kill the node")
    }
}

/// Copies a node's standard error into its log file, except while `is_unread` is set.
fn keep_log(mut stderr: ChildStderr, mut log: File, is_unread: &AtomicBool) {
    let mut bytes = [0; 4096];
    loop {
        if is_unread.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(2));
            continue;
        }
        match stderr.read(&mut bytes) {
            // Ignore write errors, so that the node keeps running.
            Ok(len) if len > 0 => drop(log.write_all(&bytes[..len])),
            _ => return,
        }
    }
}
