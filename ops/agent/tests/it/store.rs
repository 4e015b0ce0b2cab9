//! A test fixture: a node with the site `s1`, and the agent of its box `bs-1`.

use std::io::BufReader;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use twin_client::{Client, ConvergenceState, Enrolment, Options, SiteSettings, Twin, Update};
use twin_node::{NodeOptions, RunnerCommand};
pub(crate) use twin_node_harness::Process;
use twin_node_harness::http::{self, Request, unix};
use twin_node_harness::{BlockingNode, client_of};
use twin_testkit::blocking::{until, wait_for};
use twin_testkit::ports::free_local;

pub(crate) const AGENT: &str = env!("CARGO_BIN_EXE_twin-agent");
pub(crate) const BOX: &str = "bs-1@s1";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request to the local API of the agent with this state directory. Returns the status and the JSON body.
pub(crate) fn ask_agent(state_dir: &Path, request: &str, body: &str) -> (u16, Value) {
    let stream = unix(state_dir.join("agent.sock"), TIMEOUT).unwrap();
    Request::http_1_0(request).body(body).send(stream).unwrap().status_and_json()
}

/// A node and an agent. The fields are dropped in order: the agent, the node, and then their directory.
pub(crate) struct AgentSite {
    agent: Option<Process>,
    node: Option<BlockingNode>,
    pub(crate) quic: SocketAddr,
    flags: Vec<String>,
    pub(crate) dir: TempDir,
}

impl AgentSite {
    /// Starts the node and the agent, and waits until the box's twin reports its first self-test.
    pub(crate) fn start(flags: &[&str]) -> Self {
        let (flags, dir) = (flags.iter().map(ToString::to_string).collect(), tempfile::tempdir().unwrap());
        let mut store = Self { agent: None, node: None, quic: free_local(), flags, dir };
        store.start_node();
        let mut open = SiteSettings::default();
        open.enrolment = Some(Enrolment::Open);
        store.client().put_site("s1", &open).unwrap();
        store.add_gateway("bs-1");
        store.restart_agent();
        store.until_reported(BOX, |reported| reported["selfTest"].is_object());
        store
    }

    pub(crate) fn start_node(&mut self) {
        // The agent binary also provides the runner subcommand.
        let runner = RunnerCommand::new(AGENT);
        let options = NodeOptions { quic: self.quic, runner, ..NodeOptions::local(self.dir.path().join("data")) };
        self.node = Some(BlockingNode::start(options));
    }

    pub(crate) fn stop_node(&mut self) {
        self.node = None;
    }

    /// Kills the agent, if it runs.
    pub(crate) fn stop_agent(&mut self) {
        self.agent = None;
    }

    /// Stops the agent with SIGTERM, as systemd does, so that it saves its twins and its outbox.
    pub(crate) fn terminate_agent(&mut self) {
        self.terminate_agent_during(|_| {});
    }

    /// Like [`Self::terminate_agent`], and calls `meanwhile` after the signal.
    pub(crate) fn terminate_agent_during(&mut self, meanwhile: impl FnOnce(&Self)) {
        let mut agent = self.agent.take().unwrap();
        agent.signal("-TERM");
        meanwhile(self);
        assert!(until("the agent's exit", || agent.try_wait().unwrap()).success());
    }

    pub(crate) fn restart_agent(&mut self) {
        self.stop_agent();
        self.agent = Some(self.start_agent("bs-1", "state", "127.0.0.1:0", &self.flags));
    }

    pub(crate) fn restart_agent_with(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(ToString::to_string).collect();
        self.restart_agent();
    }

    /// Adds a gateway to the site, and starts its agent with a state directory of the same name.
    pub(crate) fn add_box(&self, name: &str, content_listen: &str) -> Process {
        self.add_gateway(name);
        self.start_agent(name, name, content_listen, &[])
    }

    /// Adds a gateway to the site, and writes its credentials to `NAME.json`.
    pub(crate) fn add_gateway(&self, name: &str) {
        let credentials = self.client().add_gateway("s1", name).unwrap();
        std::fs::write(self.dir.path().join(format!("{name}.json")), credentials).unwrap();
    }

    fn start_agent(&self, name: &str, state_dir: &str, content_listen: &str, flags: &[String]) -> Process {
        let mut command = Command::new(AGENT);
        command.args(["--credentials", &format!("{name}.json"), "--state-dir", state_dir]);
        command.args(["--nodes", &self.quic.to_string(), "--content-listen", content_listen]);
        command.env("NOTIFY_SOCKET", self.dir.path().join("notify.sock"));
        let mut agent = Process::start(command.args(flags).current_dir(self.dir.path()).env("RUST_LOG", "error"));
        assert!(agent.line().contains(r#""event":"ready""#));
        agent
    }

    pub(crate) fn client(&self) -> Client {
        let node = self.node.as_ref().unwrap();
        let mut options = Options::new(node.http_url().parse().unwrap(), node.admin_token());
        options.retry_for = TIMEOUT;
        options.connect_timeout = TIMEOUT;
        options.answer_timeout = TIMEOUT;
        Client::new(options).unwrap()
    }

    /// Returns a raw HTTP client for the node's REST API.
    pub(crate) fn rest(&self) -> http::Client {
        client_of(self.node.as_ref().unwrap())
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("state/agent.sock")
    }

    /// Sends a request such as `GET /v1/status` to the local API.
    pub(crate) fn send(&self, request: &str, body: &str) -> BufReader<UnixStream> {
        BufReader::new(Request::http_1_0(request).body(body).write(unix(self.socket(), TIMEOUT).unwrap()).unwrap())
    }

    /// Sends a request to the local API, and returns the response's status and JSON body.
    pub(crate) fn ask(&self, request: &str, body: &str) -> (u16, Value) {
        ask_agent(&self.dir.path().join("state"), request, body)
    }

    /// Patches `desired`, once the twin exists.
    pub(crate) fn desire(&self, id: &str, desired: Value) {
        until(id, || self.client().twin(id).unwrap());
        self.client().patch_twin(id, &Update::desired(desired)).unwrap();
    }

    #[track_caller]
    fn until_twin(&self, id: &str, mut accept: impl FnMut(&Twin) -> bool) -> Twin {
        let client = self.client();
        wait_for(id, || client.twin(id).unwrap(), |twin| twin.as_ref().is_some_and(&mut accept)).unwrap()
    }

    /// Waits until `accept` returns true for the twin's `reported` section, and returns the section without its
    /// metadata.
    #[track_caller]
    pub(crate) fn until_reported(&self, id: &str, mut accept: impl FnMut(&Value) -> bool) -> Value {
        let mut reported = self.until_twin(id, |twin| accept(&twin.properties.reported)).properties.reported;
        reported.as_object_mut().unwrap().retain(|key, _| !key.starts_with('$'));
        reported
    }

    /// Waits until a property at or below `path` has this state, and returns the reason.
    #[track_caller]
    pub(crate) fn until_state(&self, id: &str, path: &str, state: ConvergenceState) -> String {
        let reason = |twin: &Twin| {
            let found = twin.convergence.iter().find(|(key, found)| key.starts_with(path) && found.state == state);
            found.map(|(_, found)| found.reason.clone().unwrap_or_default())
        };
        reason(&self.until_twin(id, |twin| reason(twin).is_some())).unwrap()
    }
}
