//! Runs `twind serve` for a test: as a real process, or as a simulated one in a simulated test.

use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use twin_client::{ApiPath, Ca, Client, EventConnection, Method, Options};
use twin_node_harness::Process;
use twin_node_harness::http::{Endpoint, Request, Response};
use twin_testkit::blocking::until;
use twin_testkit::ports::free_local;
use twin_visible_skip::skipped;

use crate::simulated_node::SimulatedNode;

/// The default timeout for requests and connections.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The path of this build's `twind` binary.
pub fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_twind"))
}

/// The folder with the previous release's programs. If it is missing, reports the test as skipped and returns `None`.
pub fn released_programs() -> Option<PathBuf> {
    let folder = std::env::var_os("TWINMESH_RELEASED").map(PathBuf::from).filter(|folder| folder.is_dir());
    if folder.is_none() {
        skipped("the previous release: TWINMESH_RELEASED names no folder that `.ci/released` has built it in");
    }
    folder
}

pub fn twind(args: &[&str]) -> Command {
    command_of(program(), args)
}

/// Starts a node that must fail, and returns its one-line error message.
pub fn start_error(dir: &Path, more: &[&str]) -> String {
    let args = ["dev", "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--log", "error", "--data-dir"];
    let output = twind(&args).arg(dir).args(more).output().unwrap();
    assert!(!output.status.success() && output.stdout.is_empty());
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(message.lines().count(), 1, "{message}");
    message
}

/// Builds a command for `program` without the environment variables that would configure it, and with a fixed memory
/// budget.
pub fn command_of(program: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(args).env_remove("RUST_LOG").env("TWIND_MEMORY", "320MiB");
    without_traces(&mut command);
    for name in ["TWIND_STATE_KEY", "TWIND_STATE_KEY_FILE", "CREDENTIALS_DIRECTORY"] {
        command.env_remove(name);
    }
    for name in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "TWIND_DATA_DIR", "TWIND_HTTP", "TWIND_QUIC"] {
        command.env_remove(name);
    }
    command
}

/// Removes the inherited `OTEL_` variables from the command's environment.
pub fn without_traces(command: &mut Command) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"OTEL_")) {
        command.env_remove(name);
    }
}

enum Child {
    Real(Process),
    Simulated(SimulatedNode),
}

pub struct Twind {
    child: Child,
    ca_pem: String,
    pub ready: Value,
    pub token: String,
    pub door: Endpoint,
    /// The data directory of a temporary node, which outlives the process.
    pub temporary: Option<TempDir>,
}

impl Twind {
    /// Subscribes to the node's event stream.
    pub fn events(&self) -> impl Iterator<Item = Value> + use<> {
        let client = self.client_with_timeout(2 * TIMEOUT);
        let mut connection = EventConnection::open(&client, ApiPath::new("events"), None).unwrap();
        std::iter::from_fn(move || connection.next_event().ok()).filter_map(|event| event.json().ok())
    }

    pub fn pid(&self) -> u32 {
        let Child::Real(child) = &self.child else { panic!("a simulated node has no process id") };
        child.id()
    }

    /// A client of this node, without retries.
    pub fn client(&self) -> Client {
        self.client_with_timeout(TIMEOUT)
    }

    fn client_with_timeout(&self, timeout: Duration) -> Client {
        let url = format!("{}://{}", if self.door.is_tls() { "https" } else { "http" }, self.door.addr);
        let mut options = Options::new(url.parse().unwrap(), self.token.as_str());
        options.ca = self.door.is_tls().then(|| Ca::from_pem(self.ca_pem.as_bytes()).unwrap());
        options.retry_for = Duration::ZERO;
        options.connect_timeout = timeout;
        options.answer_timeout = timeout;
        options.stream_silence_max = timeout;
        Client::new(options).unwrap()
    }

    /// Starts a node and waits for its ready line. Its QUIC port is reserved, so it can restart on the same address.
    pub fn start(data_dir: &Path) -> Self {
        Self::start_with(data_dir, &[])
    }

    /// Starts a node in a directory of its own.
    pub fn temporary() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = Self::start(dir.path());
        Self { temporary: Some(dir), ..node }
    }

    pub fn start_with(data_dir: &Path, more: &[&str]) -> Self {
        Self::start_at(data_dir, &free_local().to_string(), more)
    }

    /// Starts a node on the given QUIC address, such as one that gateways already know.
    pub fn start_at(data_dir: &Path, quic: &str, more: &[&str]) -> Self {
        Self::start_program(program(), data_dir, quic, more, Stdio::null())
    }

    /// Starts the `twind` binary at `program` on the QUIC address `quic`, logging to `log`.
    pub fn start_program(program: &Path, data_dir: &Path, quic: &str, more: &[&str], log: impl Into<Stdio>) -> Self {
        until(&format!("{quic} is free"), || UdpSocket::bind(quic).map(drop));
        Self::run(Self::serve(program, data_dir, quic, more, log.into()), data_dir)
    }

    /// Starts a node whose log goes to a pipe that is never read.
    pub fn start_with_unread_log(data_dir: &Path, more: &[&str]) -> Self {
        Self::spawn(data_dir, more, Stdio::piped(), &[])
    }

    /// Starts a node that logs to `log`.
    pub fn start_logging(data_dir: &Path, log: std::fs::File) -> Self {
        Self::start_logging_with_env(data_dir, log, &[])
    }

    /// Starts a node that logs to `log`, with additional environment variables.
    pub fn start_logging_with_env(data_dir: &Path, log: std::fs::File, variables: &[(&str, &OsStr)]) -> Self {
        Self::spawn(data_dir, &[], log.into(), variables)
    }

    /// Starts a node with additional environment variables.
    pub fn start_with_env(data_dir: &Path, variables: &[(&str, &OsStr)]) -> Self {
        Self::spawn(data_dir, &[], Stdio::null(), variables)
    }

    /// Starts a node with `--encrypt-state`, whose key comes from the environment variable `name`.
    pub fn start_with_key_in_env(data_dir: &Path, name: &str, value: &OsStr) -> Self {
        Self::spawn(data_dir, &["--encrypt-state"], Stdio::null(), &[(name, value)])
    }

    fn spawn(data_dir: &Path, more: &[&str], stderr: Stdio, variables: &[(&str, &OsStr)]) -> Self {
        let mut command = Self::serve(program(), data_dir, &free_local().to_string(), more, stderr);
        command.envs(variables.iter().copied());
        Self::run(command, data_dir)
    }

    fn serve(program: &Path, data_dir: &Path, quic: &str, more: &[&str], stderr: Stdio) -> Command {
        let dir = data_dir.to_str().unwrap();
        let http = if more.contains(&"--http") { &[][..] } else { &["--http", "127.0.0.1:0"] };
        let mut command = command_of(program, &["serve", "--data-dir", dir, "--quic", quic]);
        command.args(http).args(more).stderr(stderr);
        command
    }

    /// Runs a node's command, and waits for its ready line. `data_dir` must be the command's data directory.
    pub fn run(mut command: Command, data_dir: &Path) -> Self {
        let (child, ready) = if twin_sim_kernel::is_simulated() {
            let (node, ready) = SimulatedNode::start(&command, data_dir);
            (Child::Simulated(node), ready)
        } else {
            let mut child = Process::start(&mut command);
            let ready = child.ready_line(Duration::MAX).unwrap();
            (Child::Real(child), ready)
        };
        // A node that joined a cluster has no `admin.token`.
        let token = std::fs::read_to_string(data_dir.join("admin.token")).unwrap_or_default().trim().to_owned();
        let ca_pem = std::fs::read_to_string(data_dir.join("ca.pem")).unwrap();
        let door = Endpoint::new(ready["http"].as_str().unwrap(), &ca_pem).unwrap();
        Self { child, ca_pem, ready, token, door, temporary: None }
    }

    pub fn signal(&self, signal: &str) {
        match &self.child {
            Child::Real(child) => child.signal(signal),
            Child::Simulated(node) => node.signal(signal),
        }
    }

    /// Sends several signals in quick succession.
    pub fn signals(&self, signals: &[&str]) {
        let script: Vec<String> = signals.iter().map(|signal| format!("kill {signal} {}", self.pid())).collect();
        assert!(Command::new("sh").args(["-c", &script.join(";")]).status().unwrap().success());
    }

    /// Sends a request on a new connection.
    pub fn send(&self, request: Request) -> Response {
        request.send(self.door.connect(TIMEOUT).unwrap()).unwrap()
    }

    /// Sends a `GET` without a token, for a path such as `/readyz`.
    pub fn get(&self, path: &str) -> Response {
        self.send(Request::new(format!("GET {path}")))
    }

    /// Sends arbitrary text, which need not be valid HTTP, and returns the response.
    pub fn raw(&self, request: &str) -> String {
        let mut stream = self.door.connect(TIMEOUT).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    /// Waits for the process to exit. Returns its status, and its stdout after the ready line.
    pub fn wait(mut self) -> (ExitStatus, String) {
        let child = match &mut self.child {
            Child::Real(child) => child,
            Child::Simulated(node) => return (until("the node exits", || node.status()), String::new()),
        };
        let status = until("the process exits", || child.try_wait().unwrap());
        let mut rest = String::new();
        child.output().read_to_string(&mut rest).unwrap();
        (status, rest)
    }

    pub fn kill(mut self) {
        self.kill_in_place();
    }

    /// Kills the process, and waits until its files and ports are free.
    pub fn kill_in_place(&mut self) {
        match &mut self.child {
            Child::Real(child) => child.kill_and_wait().unwrap(),
            Child::Simulated(node) => node.kill(),
        }
    }

    /// The value of a metric in `/metrics`. `name` includes the labels.
    pub fn metric(&self, name: &str) -> u64 {
        self.get("/metrics").metric(name)
    }

    pub fn resident_bytes(&self) -> u64 {
        self.memory_bytes("VmRSS")
    }

    /// Reads a memory field, such as `VmRSS`, from `/proc/PID/status`, and returns it in bytes.
    pub fn memory_bytes(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
    }

    /// Sends a request to a path below `/api/v1/`, and returns the status and the JSON body.
    pub fn request(&self, method: &str, path: &str, body: Option<Value>) -> (u16, Value) {
        self.request_with(method, path, body, "Accept: application/json")
    }

    /// Like `request`, but checks the status, and returns only the body.
    #[track_caller]
    pub fn expect(&self, status: u16, method: &str, path: &str, body: Option<Value>) -> Value {
        let (found, body) = self.request(method, path, body);
        assert_eq!(found, status, "{method} {path}: {body}");
        body
    }

    /// Like `request`, with an additional header in the form `Name: value`.
    pub fn request_with(&self, method: &str, path: &str, body: Option<Value>, header: &str) -> (u16, Value) {
        let method: Method = method.parse().unwrap();
        let body = body.filter(|_| method != Method::GET).map_or_default(|body| body.to_string());
        let (name, value) = header.split_once(": ").unwrap();
        let request = twin_client::Request::new(method, ApiPath::new(path))
            .json(body)
            .header("connection", "close")
            .header(name, value);
        let answer = self.client().exchange(&request).unwrap();
        (answer.status.as_u16(), answer.json().unwrap_or_default())
    }
}
