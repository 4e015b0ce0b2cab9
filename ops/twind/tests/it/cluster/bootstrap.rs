//! Three nodes with the same `--cluster-urls` form one cluster, and never a second one.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use twin_client::{ApiPath, Client, Method, Options, Request};
use twin_node_harness::Process;
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_local;

use crate::process::{TIMEOUT, twind};
use crate::sealed::key_file;
use crate::simulator::built;

const TOKEN: &str = "shared-admin-token-0123456789";
/// The path and site of a twin in each cell.
const TWINS: [(&str, &str); 2] = [("twins/t", "default"), ("twins/u", "s")];

struct Pods<'a> {
    folder: &'a Path,
    http: [SocketAddr; 3],
    peer: [SocketAddr; 3],
    flags: &'a [&'a str],
}

impl Pods<'_> {
    fn urls(&self) -> String {
        self.http.map(|addr| format!("http://{addr}")).join(",")
    }

    fn start(&self, pod: usize) -> Process {
        self.start_with(pod, &self.urls(), "token")
    }

    fn start_with(&self, pod: usize, urls: &str, token_file: &str) -> Process {
        let name = format!("n{pod}");
        let mut command = twind(&["serve", "--node-name", &name, "--data-dir", &name, "--quic", "127.0.0.1:0"]);
        command.args(["--http", &self.http[pod].to_string(), "--peer", &self.peer[pod].to_string()]);
        command.args(self.flags);
        command.env("TWIND_CLUSTER_URLS", urls).env("TWIND_CLUSTER_TOKEN_FILE", token_file);
        let log = File::create(self.folder.join(format!("{name}.log"))).unwrap();
        Process::start(command.current_dir(self.folder).stderr(log))
    }

    /// Waits until the first node has logged each of `reasons` for waiting, and checks that it has not created a
    /// cluster.
    fn first_waits(&self, reasons: &[&str]) {
        let log = || fs::read_to_string(self.folder.join("n0.log")).unwrap();
        wait_for("the first node waits", log, |log| reasons.iter().all(|reason| log.contains(reason)));
        assert!(!self.folder.join("n0/ca.pem").exists());
    }

    fn request(&self, request: Request) -> Value {
        let mut options = Options::new(self.urls().parse().unwrap(), TOKEN);
        options.retry_for = TIMEOUT;
        let client = Client::new(options);
        let response = client.unwrap().send(&request.repeatable());
        response.and_then(|response| response.json()).unwrap_or_else(|error| json!(error.to_string()))
    }

    fn until_three_vote(&self) {
        let nodes = || self.request(Request::get(ApiPath::new("nodes")));
        let are_three = |nodes: &Value| nodes["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3);
        wait_for("all three nodes vote", nodes, |nodes| nodes["lossesSurvived"] == 1 && are_three(nodes));
    }

    fn wipe(&self, pod: usize) {
        fs::remove_dir_all(self.folder.join(format!("n{pod}"))).unwrap();
    }
}

#[test]
fn only_empty_nodes_create_a_cluster_and_a_wiped_first_node_replaces_itself() {
    form_a_cluster_and_wipe_nodes(&[]);
}

#[test]
fn encrypted_nodes_also_form_a_cluster_automatically() {
    form_a_cluster_and_wipe_nodes(&["--encrypt-state", "--state-key-file", "state.key"]);
}

fn form_a_cluster_and_wipe_nodes(flags: &[&str]) {
    twin_testkit::acquire_cluster_slot();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("token"), TOKEN).unwrap();
    fs::write(dir.path().join("other-token"), TOKEN.replace("shared", "another")).unwrap();
    key_file(dir.path(), "state.key", "5");
    let pods =
        Pods { folder: dir.path(), http: [(); 3].map(|()| free_local()), peer: [(); 3].map(|()| free_local()), flags };
    let (first, second) = (pods.start(0), pods.start(1));
    pods.first_waits(&["n0 is empty", "n1 is empty"]);
    let mut doctor = Command::new(built("twinctl"));
    doctor.args(["doctor", "--url", &format!("http://{}", pods.http[0]), "--token-file", "token"]);
    let findings = String::from_utf8(doctor.current_dir(dir.path()).output().unwrap().stdout).unwrap();
    assert!(findings.contains("n0 has no data") && !findings.contains("proxy"), "{findings}");
    let third = pods.start(2);
    pods.until_three_vote();
    let cells = || pods.request(Request::get(ApiPath::new("cells")));
    let berlin = json!({"name": "berlin", "near": "n0"});
    let add_cell = || pods.request(Request::new(Method::POST, ApiPath::new("cells")).json(&berlin));
    wait_for("a further cell is added", add_cell, |cell| cell["name"] == "berlin");
    pods.request(Request::new(Method::PUT, ApiPath::new("sites/s")).json(json!({"place": {"cell": "berlin"}})));
    for (path, site) in TWINS {
        let twin = json!({"site": site, "desired": {"a": 1}});
        let twin = pods.request(Request::new(Method::PUT, ApiPath::new(path)).json(twin));
        assert_eq!(twin["properties"]["desired"]["a"], 1, "{twin}");
    }
    assert_eq!(cells()["cells"][1]["sites"], 1);

    drop(first);
    pods.wipe(0);
    let refused = pods.start_with(0, &pods.urls(), "other-token");
    pods.first_waits(&["put an operate token into --cluster-token-file"]);
    drop(refused);
    let mut first = pods.start(0);
    first.ready_line(TIMEOUT).unwrap();
    pods.until_three_vote();
    let ca = |pod: usize| fs::read_to_string(dir.path().join(format!("n{pod}/ca.pem"))).unwrap();
    assert_eq!(ca(0), ca(1));
    let is_whole =
        |cell: &Value| cell["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3) && cell["away"] == json!([]);
    wait_for("the further cell has three replicas again", cells, |cells| is_whole(&cells["cells"][1]));
    for (path, _) in TWINS {
        assert_eq!(pods.request(Request::get(ApiPath::new(path)))["properties"]["desired"]["a"], 1);
    }

    // The only node that still has the data is down.
    drop((first, second, third));
    pods.wipe(0);
    pods.wipe(1);
    let _waiting = (pods.start(0), pods.start(1));
    pods.first_waits(&["n0 is empty", "n1 is empty"]);

    // An empty node with a different `--cluster-urls` may be meant for another cluster, so the first node keeps
    // waiting.
    pods.wipe(2);
    let _third = pods.start_with(2, &format!("http://{},http://{}", pods.http[1], pods.http[2]), "token");
    pods.first_waits(&["its --cluster-urls differ"]);
}
