//! Tests of boxes that enrol from one shared image, and of an operator's remote access to them with `twinctl`.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use twin_node::NodeOptions;
use twin_node_harness::BlockingNode;
use twin_testkit::blocking::{until, wait_for};

use crate::store::{AGENT, BOX, Process, TIMEOUT, ask_agent};

const MAPS: &str = r#"{"desired":{"modbus":{"models":{"fridge":{"temperature":"input\u0020256\u0020i16"}}}}}"#;

/// A node with the sites `s1` and `s2`, and an invitation for three boxes.
pub(crate) struct Chain {
    pub(crate) node: BlockingNode,
    pub(crate) dir: TempDir,
}

impl Chain {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let chain = Self { node: BlockingNode::start(NodeOptions::local(dir.path().join("data"))), dir };
        for command in ["site set s1", "site set s2", "gateway invite --count 3 --out invite.json"] {
            chain.run(command);
        }
        chain
    }

    /// Builds a `twinctl` command. `arguments` is split at spaces.
    pub(crate) fn twinctl(&self, arguments: &str) -> Command {
        let program = Path::new(AGENT).with_file_name("twinctl");
        assert!(program.exists(), "run `cargo build` first");
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).current_dir(self.dir.path()).env_clear();
        command.env("TWINMESH_URL", self.node.http_url()).env("TWINMESH_TOKEN_FILE", "data/admin.token");
        command
    }

    #[track_caller]
    pub(crate) fn run(&self, arguments: &str) -> String {
        let ran = self.twinctl(arguments).output().unwrap();
        assert!(ran.status.success(), "{arguments}: {ran:?}");
        String::from_utf8(ran.stdout).unwrap()
    }

    #[track_caller]
    fn refusal(&self, arguments: &str) -> String {
        let ran = self.twinctl(arguments).output().unwrap();
        assert!(!ran.status.success(), "{arguments}: {ran:?}");
        String::from_utf8(ran.stderr).unwrap()
    }

    #[track_caller]
    pub(crate) fn until_shown(&self, arguments: &str, text: &str) -> String {
        let output = || String::from_utf8(self.twinctl(arguments).output().unwrap().stdout).unwrap();
        wait_for(text, output, |output| output.contains(text))
    }

    fn boot(&self, serial: &str, state_dir: &str, tunnels: &str) -> Process {
        let nodes = self.node.quic_addr().to_string();
        let mut agent = Command::new(AGENT);
        agent.args(["--invitation", "invite.json", "--serial", serial, "--state-dir", state_dir, "--nodes", &nodes]);
        agent.args(["--content-listen", "127.0.0.1:0"]);
        Process::start(
            agent.args(["--tunnels", tunnels]).current_dir(self.dir.path()).env("RUST_LOG", "error,twin_agent=info"),
        )
    }

    /// Sends a request to a box's local API, and returns the response body.
    fn local(&self, state_dir: &str, request: &str) -> Value {
        self.local_with_body(state_dir, request, "")
    }

    fn local_with_body(&self, state_dir: &str, request: &str, body: &str) -> Value {
        ask_agent(&self.dir.path().join(state_dir), request, body).1
    }

    #[track_caller]
    fn until_price(&self, state_dir: &str, price: u32) {
        wait_for(
            "the price",
            || self.local(state_dir, "GET /v1/twins/label-7"),
            |twin| twin["desired"]["price"] == price,
        );
    }
}

#[track_caller]
fn until_ready(agent: &mut Process) {
    assert!(agent.line().contains(r#""event":"ready""#));
}

#[test]
fn boxes_enrol_from_one_image_and_are_cloned_replaced_and_forgotten() {
    let chain = Chain::start();
    let mut first = chain.boot("SN-1", "first", "");
    chain.until_shown("gateway waiting", "not-accepted");
    std::fs::write(chain.dir.path().join("boxes.csv"), "serial;site;name\nSN-1;s1;bs-1\nSN-2;s2;bs-1\n").unwrap();
    assert_eq!(chain.run("gateway accept --file boxes.csv").matches("accepted").count(), 2);
    assert_eq!(chain.run("gateway accept --file boxes.csv").matches("unchanged").count(), 2);
    chain.run(&format!("twin patch {BOX} {MAPS}"));
    let mut second = chain.boot("SN-2", "second", "");
    until_ready(&mut first);
    until_ready(&mut second);
    chain.until_shown("twin get bs-1@s2", "selfTest");
    chain.run(r#"twin put label-7 --site s1 {"desired":{"price":1}}"#);
    chain.local("first", "PUT /v1/twins/label-7");
    chain.until_price("first", 1);

    let clone = chain.boot("SN-2", "clone", "");
    chain.until_shown("gateway waiting", "other-key");
    chain.until_shown("--json audit --kind security", "box SN-2");
    drop((clone, second));

    assert!(chain.refusal("gateway accept SN-3 --site s1 --name bs-1").contains("use --replace"));
    chain.run("gateway accept SN-3 --site s1 --name bs-1 --replace");
    wait_for(
        "the old key is revoked",
        || chain.local("first", "GET /v1/status"),
        |status| status["waiting"].as_str().is_some_and(|why| why.contains("revoked")),
    );
    let edit = |state_dir: &str| chain.local_with_body(state_dir, "PATCH /v1/twins/label-7/desired", r#"{"price":3}"#);
    let refused = edit("first");
    assert!(refused["status"] == 503 && refused["code"] == "revoked", "{refused}");
    drop(first);
    let mut retired = chain.boot("SN-1", "first", "");
    until_ready(&mut retired);
    assert_eq!(edit("first")["code"], "revoked");
    chain.until_shown("gateway waiting", "replaced");
    drop(retired);
    let mut replacement = chain.boot("SN-3", "replacement", "");
    until_ready(&mut replacement);
    chain.until_price("replacement", 1);
    chain.until_shown("gateway logs --site s1 --name bs-1", "starting the Modbus and MQTT drivers");

    // As after a restore, the cluster has neither the gateway nor its twin. The invitation is used up.
    drop(replacement);
    chain.run("gateway rm --site s1 --name bs-1");
    chain.run(&format!("twin delete {BOX}"));
    chain.run(r#"template put box {"id":"*@{site}","tags":{"kind":"box"},"desired":{"modbus":{"buses":{}}}}"#);
    let mut forgotten = chain.boot("SN-3", "replacement", "");
    until_ready(&mut forgotten);
    chain.until_price("replacement", 1);
    let waiting = chain.until_shown("gateway waiting --csv", "SN-3,s1,bs-1,");
    let key = waiting.lines().find(|line| line.starts_with("SN-3")).unwrap().split(',').nth(3).unwrap();
    chain.run(&format!("gateway accept SN-3 --site s1 --name bs-1 --replace --key {key}"));
    until("the box is enrolled again", || !chain.run("gateway waiting").contains("SN-3"));
    let twin: Value = serde_json::from_str(&chain.run(&format!("--json twin get {BOX}"))).unwrap();
    assert!(twin["tags"]["kind"] == "box" && twin["properties"]["desired"]["modbus"].is_null(), "{twin}");
    // Restart, to skip the minute that the gateway waits after a refusal.
    drop(forgotten);
    let mut returned = chain.boot("SN-3", "replacement", "");
    until_ready(&mut returned);
    chain.until_shown(&format!("twin get {BOX}"), "fridge");
    chain.run(r#"twin patch label-7 {"desired":{"price":2}}"#);
    chain.until_price("replacement", 2);
}

#[test]
fn an_operator_reaches_only_the_targets_that_the_box_lists() {
    let (chain, target) = (Chain::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    chain.run("gateway accept SN-1 --site s1 --name bs-1");
    let mut agent = chain.boot("SN-1", "state", &format!("own={}", target.local_addr().unwrap()));
    until_ready(&mut agent);
    chain.until_shown(&format!("twin get {BOX}"), "selfTest");
    assert!(chain.refusal("gateway forward --site s1 --name bs-1 other").contains("TWIN_AGENT_TUNNELS"));

    let mut forward = Process::start(&mut chain.twinctl("--json gateway forward --site s1 --name bs-1 own"));
    let listening: Value = serde_json::from_str(&forward.line()).unwrap();
    // Accept the connection with which `twinctl` checks the target.
    drop(target.accept().unwrap());
    let near = TcpStream::connect(listening["listening"].as_str().unwrap()).unwrap();
    let far = target.accept().unwrap().0;
    let sent: Vec<u8> = (0..50_000_u32).map(|at| (at % 251) as u8).collect();
    for (mut from, mut to) in [(&near, &far), (&far, &near)] {
        from.write_all(&sent).unwrap();
        from.shutdown(Shutdown::Write).unwrap();
        to.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut received = Vec::new();
        to.read_to_end(&mut received).unwrap();
        assert_eq!((received.len(), received == sent), (sent.len(), true));
    }

    let audit = chain.until_shown("--json audit --kind changes", "target own");
    assert!(!audit.contains("tunnels/io"), "{audit}");
    let newest = chain.run("--json gateway logs --site s1 --name bs-1 --lines 1");
    assert_eq!(newest.lines().count(), 1);
    assert!(chain.run("gateway logs --site s1 --name bs-1").contains("tunnel opened"));
}
