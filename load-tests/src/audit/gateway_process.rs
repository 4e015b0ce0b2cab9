//! Runs a gateway as a child process, and reads its journal.

use std::fs::OpenOptions;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use rustix::process::{Pid, Signal, kill_process};
use twin_workloads::Device;

use crate::audit::journal::AckJournalReader;
use crate::audit::worker::WorkerDrainReport;

/// The configuration of each gateway.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GatewayProcessConfig {
    /// Number of devices behind the gateway.
    pub(crate) devices: u32,
    /// Time from one report of a device to the next; zero means as fast as possible.
    pub(crate) every: Duration,
    /// Whether the gateway connects to the site's other gateways over a LAN.
    pub(crate) on_lan: bool,
    /// The gateway reaches the nodes over links that can be cut.
    pub(crate) can_be_cut: bool,
    /// The size of each twin's tags, in kilobytes.
    pub(crate) tags_kb: u8,
}

/// A gateway of the audit, running or killed.
pub(crate) struct GatewayProcess {
    /// The prefix of the gateway's device ids.
    prefix: String,
    devices: &'static [Device],
    dir: PathBuf,
    node: String,
    kind: GatewayProcessConfig,
    child: Option<Child>,
    said: Option<mpsc::Receiver<String>>,
    journal: AckJournalReader,
}

impl GatewayProcess {
    /// Creates a gateway, without starting it. Its `credentials.json` is in `dir`. `node` holds the nodes' addresses,
    /// separated by commas.
    pub(crate) fn new(
        dir: PathBuf,
        prefix: String,
        devices: &'static [Device],
        node: String,
        kind: GatewayProcessConfig,
    ) -> Self {
        let journal = AckJournalReader::new(dir.join("journal"));
        Self { prefix, devices, dir, node, kind, child: None, said: None, journal }
    }

    pub(crate) fn start(&mut self) -> anyhow::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.dir.join("log"))?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["gateway-worker", "--node", &self.node, "--prefix", &self.prefix])
            .args(["--devices", &self.kind.devices.to_string()])
            .args(["--every-ms", &(self.kind.every.as_secs_f64() * 1000.0).to_string()])
            .arg("--credentials")
            .arg(self.dir.join("credentials.json"))
            .arg("--state-dir")
            .arg(self.dir.join("outbox"))
            .arg("--journal")
            .arg(self.dir.join("journal"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log);
        if self.kind.on_lan {
            command.args(["--lan", "127.0.0.1:0"]);
        }

        let mut child = command.spawn().context("cannot start a gateway")?;
        let stdout = child.stdout.take().context("the gateway's stdout")?;
        let (sender, said) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                // The receiver may have been dropped.
                let _ = sender.send(line);
            }
        });

        self.child = Some(child);
        self.said = Some(said);
        Ok(())
    }

    /// Sends a signal to the process, to pause or resume it.
    pub(crate) fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let child = self.child.as_ref().context("a gateway that does not run")?;
        kill_process(Pid::from_child(child), signal).context("a signal for a gateway")
    }

    /// Kills the process with SIGKILL, and waits for it to exit.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().context("kill a gateway")?;
            child.wait()?;
        }
        Ok(())
    }

    /// Reads the journal's new lines. Fails if the gateway has exited unexpectedly.
    pub(crate) fn catch_up(&mut self) -> anyhow::Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            return Err(anyhow!("a gateway ended by itself ({status}); see {}", self.dir.join("log").display()));
        }
        self.read_journal()
    }

    fn read_journal(&mut self) -> anyhow::Result<()> {
        self.journal.catch_up(|device, step| _ = self.devices.get(device).inspect(|device| device.record(step)))
    }

    /// Tells the gateway to stop reporting.
    pub(crate) fn begin_drain(&mut self) -> anyhow::Result<()> {
        let stdin =
            self.child.as_mut().and_then(|child| child.stdin.as_mut()).context("a gateway that does not run")?;
        stdin.write_all(b"drain\n").context("tell a gateway to drain")
    }

    /// Waits until the gateway's outbox is empty.
    pub(crate) fn drained(&mut self, timeout: Duration) -> anyhow::Result<WorkerDrainReport> {
        let said = self.said.as_ref().context("a gateway that does not run")?;
        let line = said.recv_timeout(timeout).map_err(|_| {
            anyhow!("a gateway is not drained after {timeout:?}; see {}", self.dir.join("log").display())
        })?;
        self.read_journal()?;
        serde_json::from_str(&line).with_context(|| format!("not what a worker says: {line}"))
    }
}

impl Drop for GatewayProcess {
    fn drop(&mut self) {
        // A failure cannot be handled during drop.
        let _ = self.kill();
    }
}
