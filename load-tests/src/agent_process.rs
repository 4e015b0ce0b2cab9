//! Runs `twin-agent` as a child process. Its executable must be in the same directory as this program.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use twin_node_harness::Process;
use twin_workloads::Agent;

use crate::peers::process::ending_with_us;
use crate::rest::NodeRestClient;
use crate::wait::until;

/// Timeout of a start. Allows for a debug build on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// How an agent is started.
pub(crate) struct AgentSpec {
    /// The state directory. The credentials and the log are beside it.
    state_dir: PathBuf,
    /// The nodes' addresses, separated by commas.
    nodes: String,
}

impl AgentSpec {
    /// Registers a gateway in the site, and stores the gateway's files in `dir`.
    pub(crate) fn register(
        rest: &NodeRestClient,
        (site, name): (&str, &str),
        dir: &Path,
        nodes: String,
    ) -> anyhow::Result<Self> {
        let state_dir = dir.join(name);
        rest.add_gateway(site, name, &state_dir.with_extension("json"))?;
        Ok(Self { state_dir, nodes })
    }

    /// Returns a client for the agent's API. The client stays valid across restarts.
    pub(crate) fn api(&self) -> Agent {
        Agent { socket: self.state_dir.join("agent.sock") }
    }

    /// Starts the agent, and waits until it responds. The agent is killed when the calling thread ends.
    pub(crate) fn start(&self) -> anyhow::Result<AgentProcess> {
        let program = std::env::current_exe()?.with_file_name("twin-agent");
        ensure!(program.exists(), "{} is not built: run `cargo build --bin twin-agent`", program.display());
        let log = self.state_dir.with_extension("log");
        let file = OpenOptions::new().create(true).append(true).open(&log).context("the agent's log")?;
        let mut command = ending_with_us(&Command::new(program));
        command.arg("--state-dir").arg(&self.state_dir).arg("--credentials").arg(self.state_dir.with_extension("json"));
        // Disable the content listener: by default, every agent would bind the same port on all interfaces.
        command.args(["--nodes", self.nodes.as_str(), "--content-listen="]);
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let mut process = AgentProcess { child: Process::spawn(&mut command).context("cannot start twin-agent")?, log };
        let api = self.api();
        until(&format!("the start of the agent in {}", self.state_dir.display()), START_TIMEOUT, || {
            if process.child.try_wait()?.is_none() {
                api.get("/v1/status")?;
            }
            Ok(())
        })?;
        process.check()?;
        Ok(process)
    }
}

/// A running agent, which gets SIGKILL when dropped.
pub(crate) struct AgentProcess {
    child: Process,
    log: PathBuf,
}

impl AgentProcess {
    /// Fails if the agent has exited unexpectedly.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        bail!("an agent ended with {status}; {} ends with {:?}", self.log.display(), log.lines().last());
    }
}
