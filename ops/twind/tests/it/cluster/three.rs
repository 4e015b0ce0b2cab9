//! The three-node cluster that tests run against.

use std::assert_matches;
use std::cell::Cell;
use std::fs::File;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_gateway::Credentials;
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_local;
use twin_wires::TestNetwork;

use crate::process::{Twind, program, twind};
use crate::simulator::built;

/// A timeout longer than any election on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Waits for a process to exit with an error by itself, and returns its stderr.
pub fn wait_for_failure(mut process: Child) -> String {
    let begun = Instant::now();
    while process.try_wait().unwrap().is_none() {
        if begun.elapsed() > TIMEOUT {
            process.kill().unwrap();
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    let output = process.wait_with_output().unwrap();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    said
}

/// Sends a request, and retries on 503 and 504, since a busy machine causes spurious elections. The request may
/// therefore take effect more than once.
pub fn answer(node: &Twind, method: &str, path: &str, body: Option<Value>) -> (u16, Value) {
    let ask = || node.request(method, path, body.clone());
    wait_for("an active node answers", ask, |(status, _)| !matches!(status, 503 | 504))
}

/// Invites a node to the single-node cluster of `first`. Returns the address to join, and the path of a file with a new
/// join token.
pub fn invitation_of(first: &Twind, folder: &Path) -> (String, String) {
    let nodes = || first.request("GET", "nodes", None).1;
    let nodes = wait_for("the node's peer address is known", nodes, |nodes| nodes["nodes"][0]["peer"].is_string());
    let token = folder.join("join.token");
    let made = first.expect(201, "POST", "nodes:invite", Some(json!({})));
    std::fs::write(&token, made["token"].as_str().unwrap()).unwrap();
    (nodes["nodes"][0]["peer"].as_str().unwrap().to_owned(), token.to_str().unwrap().to_owned())
}

/// Runs `twinctl` against a node and returns its output; the token is written into `folder`.
pub fn twinctl(folder: &Path, node: &Twind, arguments: &[&str]) -> String {
    let token = folder.join("token");
    std::fs::write(&token, &node.token).unwrap();
    let mut twinctl = Command::new(built("twinctl"));
    twinctl.args(arguments).args(["--url", node.ready["http"].as_str().unwrap(), "--token-file"]).arg(token);
    let output = twinctl.output().unwrap();
    String::from_utf8(output.stdout).unwrap() + &String::from_utf8(output.stderr).unwrap()
}

/// A free local address, for a node that must know its address before it starts.
pub fn free_udp() -> SocketAddr {
    free_local()
}

/// A free peer address for a node, and the test network's address that forwards to it.
fn free_wire(wires: &TestNetwork) -> (SocketAddr, SocketAddr) {
    let peer = free_udp();
    (peer, wires.to(peer).unwrap())
}

fn log_beside(data_dir: &Path) -> File {
    File::options().create(true).append(true).open(data_dir.with_extension("log")).unwrap()
}

/// A node of the cluster, with the settings needed to restart it.
pub struct Member {
    pub name: String,
    /// The `twind` program to run at the next start.
    pub program: PathBuf,
    process: Option<Twind>,
    pub data_dir: PathBuf,
    /// The node's listen addresses, which are kept across restarts.
    pub http: String,
    pub quic: String,
    /// The address on which the node listens for peers.
    pub peer: SocketAddr,
    /// The advertised peer address, which the test network forwards to `peer`.
    pub wire: SocketAddr,
}

impl Member {
    /// Starts a node. `at` holds its peer listen address and its advertised peer address.
    pub fn start_at(at: (SocketAddr, SocketAddr), name: &str, data_dir: PathBuf, token: &str, more: &[&str]) -> Self {
        Self::start_program(program(), at, name, data_dir, token, more)
    }

    fn start_program(
        program: &Path,
        (peer, wire): (SocketAddr, SocketAddr),
        name: &str,
        data_dir: PathBuf,
        token: &str,
        more: &[&str],
    ) -> Self {
        let (own, told) = (peer.to_string(), wire.to_string());
        let (http, quic) = (free_local().to_string(), free_local().to_string());
        let args = [&["--node-name", name, "--peer", &own, "--advertise-peer", &told, "--http", &http], more].concat();
        let mut process = Twind::start_program(program, &data_dir, &quic, &args, log_beside(&data_dir));
        if !token.is_empty() {
            token.clone_into(&mut process.token);
        }
        Self {
            name: name.to_owned(),
            program: program.to_owned(),
            process: Some(process),
            data_dir,
            http,
            quic,
            peer,
            wire,
        }
    }

    pub fn process(&self) -> &Twind {
        self.process.as_ref().unwrap()
    }

    pub fn kill(&mut self) {
        self.process.take().unwrap().kill();
    }

    /// The node's log, across all restarts.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.data_dir.with_extension("log")).unwrap()
    }

    /// Waits until the node's own replica has `value` at `path`. A standby may lag behind acknowledged writes.
    pub fn wait_for_replicated(&self, path: &str, value: &Value) {
        let read = || self.process().request("GET", &format!("{path}?consistency=stale"), None);
        wait_for("the node's replica has the write", read, |(status, copied)| *status == 200 && copied == value);
    }

    /// Stops the node with SIGTERM, and asserts that it exits successfully.
    pub fn stop(&mut self) {
        let process = self.process.take().unwrap();
        process.signal("-TERM");
        let (status, _) = process.wait();
        assert!(status.success(), "{}: {status}", self.name);
    }

    /// Waits for the node to exit by itself, and returns its exit code.
    pub fn wait_for_exit(mut self) -> Option<i32> {
        self.process.take().unwrap().wait().0.code()
    }

    fn until_its_ports_are_free(&self) {
        let is_free = || {
            let udp = [&self.quic, &self.peer.to_string()].iter().all(|addr| UdpSocket::bind(addr).is_ok());
            udp && TcpListener::bind(&self.http).is_ok()
        };
        wait_for("the node's ports are free", is_free, |is_free| *is_free);
    }

    /// Respawns the node with its data directory and addresses, without waiting for it to be ready. Use this when the
    /// start is expected to fail.
    pub fn spawn_again(&self) -> Child {
        self.until_its_ports_are_free();
        let (peer, wire) = (self.peer.to_string(), self.wire.to_string());
        let mut serve = twind(&["serve", "--node-name", &self.name, "--http", &self.http, "--quic", &self.quic]);
        serve.args(["--peer", &peer, "--advertise-peer", &wire, "--data-dir"]).arg(&self.data_dir);
        serve.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Gives the node new peer addresses for its next start.
    pub fn change_address(&mut self, wires: &TestNetwork) {
        (self.peer, self.wire) = free_wire(wires);
    }

    /// Restarts the node with its data directory and addresses.
    pub fn start_again(&mut self, token: &str) {
        self.start_again_with(token, &[]);
    }

    /// Restarts the node with additional options.
    pub fn start_again_with(&mut self, token: &str, more: &[&str]) {
        self.until_its_ports_are_free();
        let (peer, wire) = (self.peer.to_string(), self.wire.to_string());
        let args = ["--node-name", &self.name, "--peer", &peer, "--advertise-peer", &wire, "--http", &self.http];
        let args = [&args, more].concat();
        let mut process =
            Twind::start_program(&self.program, &self.data_dir, &self.quic, &args, log_beside(&self.data_dir));
        token.clone_into(&mut process.token);
        self.process = Some(process);
    }
}

/// The nodes `n1`, `n2` and `n3`.
pub struct Three {
    pub folder: tempfile::TempDir,
    pub wires: TestNetwork,
    pub token: String,
    pub members: Vec<Member>,
}

impl Three {
    /// Starts three nodes, and waits until all are voters.
    pub fn start() -> Self {
        Self::start_on(None)
    }

    /// Starts the three nodes, with the first one's data directory at `first` if given.
    pub fn start_on(first: Option<PathBuf>) -> Self {
        Self::start_with(first, &[])
    }

    /// Starts three voters, passing the additional `options` to each.
    pub fn start_with(first: Option<PathBuf>, options: &[&str]) -> Self {
        Self::start_program(program(), first, options)
    }

    /// Starts three voters that run the `twind` binary at `program`.
    pub fn start_program(program: &Path, first: Option<PathBuf>, options: &[&str]) -> Self {
        twin_testkit::acquire_cluster_slot();
        let (folder, wires) = (tempfile::tempdir().unwrap(), TestNetwork::new().unwrap());
        let first = first.unwrap_or_else(|| folder.path().join("n1"));
        let founder = Member::start_program(program, free_wire(&wires), "n1", first, "", options);
        let token = founder.process().token.clone();
        let mut three = Self { folder, wires, token, members: vec![founder] };
        for name in ["n2", "n3"] {
            let (at, file) = three.invitation(name);
            let more = [&["--join", &at, "--join-token-file", &file], options].concat();
            let (wire, data_dir) = (free_wire(&three.wires), three.folder.path().join(name));
            let member = Member::start_program(program, wire, name, data_dir, &three.token, &more);
            three.members.push(member);
        }
        three.wait_until_healthy();
        three
    }

    /// Invites a node. Returns the address to join, and the path of a file with a new join token.
    pub fn invitation(&self, name: &str) -> (String, String) {
        let (status, made) = answer(self.any(), "POST", "nodes:invite", Some(json!({})));
        assert_eq!(status, 201, "{made}");
        let file = self.folder.path().join(format!("{name}.token"));
        std::fs::write(&file, made["token"].as_str().unwrap()).unwrap();
        (self.members[0].wire.to_string(), file.to_str().unwrap().to_owned())
    }

    /// Adds a gateway to the site `store`, and enables open enrolment for the site. Retries across spurious elections.
    pub fn admit_gateway(&self, name: &str) -> Credentials {
        let site = answer(self.any(), "PUT", "sites/store", Some(json!({"enrolment": "open"})));
        assert_matches!(site.0, 200 | 201, "{site:?}");
        // An attempt whose response was lost may have created the gateway, so each attempt uses a new name.
        let attempts = Cell::new(0);
        let admit = || {
            let name = format!("{name}-{}", attempts.replace(attempts.get() + 1));
            self.any().request("POST", "sites/store/gateways", Some(json!({ "name": name })))
        };
        let (_, credentials) = wait_for("a gateway is admitted", admit, |(status, _)| *status == 201);
        Credentials::from_json(&credentials.to_string()).unwrap()
    }

    /// The first running node.
    pub fn any(&self) -> &Twind {
        self.members.iter().find_map(|member| member.process.as_ref()).unwrap()
    }

    /// Waits until writes would survive the loss of a node.
    pub fn wait_until_healthy(&self) -> Value {
        let nodes = || self.any().request("GET", "nodes", None);
        wait_for("all three nodes vote and respond", nodes, |(status, nodes)| {
            *status == 200 && nodes["lossesSurvived"] == 1
        })
        .1
    }

    /// The list of nodes, as seen by a node other than the one at index `at`.
    pub fn nodes_seen_by_other(&self, at: usize) -> Value {
        self.members[(at + 1) % 3].process().request("GET", "nodes", None).1
    }

    /// The index of the active node, as the first running node sees it.
    pub fn active(&self) -> usize {
        self.active_of(self.any())
    }

    /// The index of the active node, as `node` sees it.
    pub fn active_of(&self, node: &Twind) -> usize {
        let nodes =
            wait_for("a node is active", || node.request("GET", "nodes", None).1, |nodes| nodes["active"].is_string());
        self.members.iter().position(|member| nodes["active"] == *member.name).unwrap()
    }

    pub fn start_again(&mut self, at: usize) {
        self.members[at].start_again(&self.token);
    }
}
