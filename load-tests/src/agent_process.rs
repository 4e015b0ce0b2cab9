//! `twin-agent` in a process of its own, and its local API. The program must be built beside this one.

use std::fs::OpenOptions;
use std::io::BufRead as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use twin_node_harness::Process;
use twin_node_harness::http::{Request, unix};

use crate::peers::process::ending_with_us;
use crate::rest::NodeRestClient;

/// Timeout of a wait. Generous: a debug build on a busy machine, whose gateway backs off for up to 30 s.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// Pause between two attempts of a wait.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout of a request. An edit waits up to 5 s for the cluster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Repeats an attempt until it succeeds. At the deadline, the error names `what` and the last failure.
pub(crate) fn wait_for<T>(what: &str, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if begun.elapsed() > WAIT_MAX => bail!("waited {WAIT_MAX:?} for {what}: {error:#}"),
            Err(_) => std::thread::sleep(RETRY_INTERVAL),
        }
    }
}

/// How an agent is started.
pub(crate) struct AgentSpec {
    /// The state directory. The credentials and the log are beside it.
    state_dir: PathBuf,
    /// The nodes' addresses, separated by commas.
    nodes: String,
}

impl AgentSpec {
    /// Registers a gateway of the site, whose files go into `dir`.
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

    /// The agent's API, which stays valid across restarts.
    pub(crate) fn api(&self) -> AgentApi {
        AgentApi { socket: self.state_dir.join("agent.sock") }
    }

    /// Starts the agent with these environment variables, and waits until it answers. It is killed when the calling thread ends.
    pub(crate) fn start(&self, environment: &[(&str, &str)]) -> anyhow::Result<AgentProcess> {
        self.start_until(environment, "/v1/status")
    }

    /// Starts the agent likewise, and waits until it serves this path.
    pub(crate) fn start_until(&self, environment: &[(&str, &str)], path: &str) -> anyhow::Result<AgentProcess> {
        let program = std::env::current_exe()?.with_file_name("twin-agent");
        ensure!(program.exists(), "{} is not built", program.display());
        let log = self.state_dir.with_extension("log");
        let file = OpenOptions::new().create(true).append(true).open(&log).context("the agent's log")?;
        let mut command = ending_with_us(&Command::new(program));
        command.arg("--state-dir").arg(&self.state_dir).arg("--credentials").arg(self.state_dir.with_extension("json"));
        // By default every agent would serve contents on the same port of all interfaces.
        command.args(["--nodes", self.nodes.as_str(), "--content-listen="]).envs(environment.iter().copied());
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file);
        let mut process = AgentProcess { child: Process::spawn(&mut command).context("cannot start twin-agent")?, log };
        let api = self.api();
        wait_for(&format!("the start of the agent in {}", self.state_dir.display()), || {
            if process.child.try_wait()?.is_none() {
                api.get(path)?;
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
    /// Fails if the agent has ended by itself.
    pub(crate) fn check(&mut self) -> anyhow::Result<()> {
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        bail!("an agent ended with {status}; {} ends with {:?}", self.log.display(), log.lines().last());
    }

    /// The process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }
}

/// A response of the local API.
#[derive(Debug)]
pub(crate) struct AgentResponse {
    pub(crate) status: u16,
    /// The status line and the headers.
    pub(crate) head: String,
    /// Null if there is none.
    pub(crate) body: Value,
}

/// A client of an agent's Unix socket.
#[derive(Clone)]
pub(crate) struct AgentApi {
    socket: PathBuf,
}

impl AgentApi {
    /// Sends a request such as `PUT /v1/twins/a`, and returns the response whatever its status. `key`: sent as `Idempotency-Key`.
    pub(crate) fn send(&self, request: &str, body: Option<&Value>, key: Option<&str>) -> anyhow::Result<AgentResponse> {
        let stream = unix(&self.socket, REQUEST_TIMEOUT).with_context(|| self.socket.display().to_string())?;
        let mut message = Request::http_1_0(request).body(body.map(Value::to_string).unwrap_or_default());
        if let Some(key) = key {
            message = message.header("Idempotency-Key", key);
        }
        let response = message.send(stream).with_context(|| format!("the response to {request}"))?;
        let body = if response.body.is_empty() { Value::Null } else { serde_json::from_slice(&response.body)? };
        Ok(AgentResponse { status: response.status, head: response.head, body })
    }

    /// Sends a request that must succeed, and returns the response's body.
    pub(crate) fn call(&self, request: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let response = self.send(request, body, None)?;
        ensure!(response.status < 300, "{request}: {} {}", response.status, response.body);
        Ok(response.body)
    }

    /// Reads a resource.
    pub(crate) fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.call(&format!("GET {path}"), None)
    }

    /// Reads a local twin.
    pub(crate) fn twin(&self, id: &str) -> anyhow::Result<Value> {
        self.get(&format!("/v1/twins/{id}"))
    }

    /// Reads the event stream until it has sent `desired` this many times.
    pub(crate) fn read_desired(&self, twins: usize) -> anyhow::Result<()> {
        let events = Request::http_1_0("GET /v1/events").open(unix(&self.socket, REQUEST_TIMEOUT)?)?;
        // The agent sends a comment once it has nothing else to send.
        let lines = events.lines().map_while(Result::ok).take_while(|line| line != ":");
        let sent = lines.filter(|line| line.starts_with("data: ")).take(twins).count();
        ensure!(sent == twins, "the agent sent {sent} of {twins} twins");
        Ok(())
    }

    /// Serves a device. Returns once all local twins are saved.
    pub(crate) fn serve(&self, id: &str) -> anyhow::Result<()> {
        self.call(&format!("PUT /v1/twins/{id}"), None).map(drop)
    }

    /// Waits until the cluster has all edits and reports of the agent.
    pub(crate) fn wait_until_drained(&self) -> anyhow::Result<()> {
        wait_for("a box to reconnect and send its edits and reports", || {
            let status = self.get("/v1/status")?;
            ensure!(status["connected"] == true && status["pendingEdits"] == 0 && status["backlog"] == 0, "{status}");
            Ok(())
        })
    }
}
