//! `twinctl doctor`, against healthy and unhealthy nodes.

use std::io::Read as _;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

use serde_json::Value;
use twin_node::NodeOptions;
use twin_node_harness::BlockingNode;
use twin_testkit::ports::free_local;

use crate::server::{Server, answer, json, problem};
use crate::twinctl::{Operator, Ran, command};

/// A real node, and the runtime that it runs on.
struct Patient {
    node: BlockingNode,
    dir: tempfile::TempDir,
}

impl Patient {
    fn new(http: [u8; 4]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut options = NodeOptions::local(dir.path());
        options.http = SocketAddr::from((http, 0));
        Self { node: BlockingNode::start(options), dir }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn port(&self) -> &str {
        self.node.http_url().rsplit_once(':').unwrap().1
    }

    /// Runs `doctor` with the node's admin token.
    fn examined(&self, url: &str, more: &[&str]) -> Ran {
        let output = command(self.path())
            .args(["doctor", "--url", url, "--token-file", "admin.token"])
            .args(more)
            .output()
            .unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        Ran { code: output.status.code().unwrap(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }
}

#[track_caller]
pub(crate) fn says(ran: &Ran, level: &str, check: &str, texts: &[&str]) {
    let start = format!("{level:<5}  {check:<11}  ");
    let said = ran.stdout.lines().any(|line| line.starts_with(&start) && texts.iter().all(|text| line.contains(text)));
    assert!(said, "{start}{texts:?} is not in\n{}{}", ran.stdout, ran.stderr);
}

#[test]
fn healthy_node_passes_and_wrong_token_or_scheme_fails() {
    let patient = Patient::new([127, 0, 0, 1]);
    let url = format!("http://127.0.0.1:{}", patient.port());
    let ran = patient.examined(&url, &[]);
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{}", ran.stdout);
    for check in ["reachable", "clock", "version", "ready", "pressure", "token", "gateways", "disk"] {
        says(&ran, "ok", check, &[]);
    }
    // The uptime warning is expected, since the test has just started the node.
    says(&ran, "warn", "uptime", &["-> if the restart was unexpected"]);
    says(&ran, "warn", "backup", &["no backup is known", "--keep"]);
    assert_eq!(ran.stdout.lines().filter(|line| !line.starts_with("ok")).count(), 2, "{}", ran.stdout);

    let ran = patient.examined(&url, &["--json"]);
    let lines: Vec<Value> = ran.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(lines.iter().any(|line| line["check"] == "ready" && line["level"] == "ok"), "{}", ran.stdout);

    std::fs::write(patient.path().join("other.token"), "0123456789012345678901234567890123456789012\n").unwrap();
    let ran = patient.examined(&url, &["--token-file", "other.token"]);
    assert_eq!(ran.code, 2, "an option twice: {}", ran.stderr);
    std::fs::rename(patient.path().join("other.token"), patient.path().join("admin.token")).unwrap();
    let ran = patient.examined(&url, &[]);
    assert_eq!((ran.code, ran.stderr.as_str()), (1, "twinctl: checks: 1 failed, 1 with warnings\n"));
    says(&ran, "WRONG", "token", &["-> pass the `admin.token`", "to --token-file"]);

    let ran = patient.examined(&url.replace("http:", "https:"), &["--ca", "ca.pem"]);
    assert_eq!(ran.code, 3);
    says(&ran, "WRONG", "tls", &["does not use TLS", "-> a node that listens on loopback"]);
}

#[test]
fn tls_is_checked_and_its_faults_are_distinguished() {
    let patient = Patient::new([0, 0, 0, 0]);
    let other = Patient::new([127, 0, 0, 1]);
    let url = format!("https://127.0.0.1:{}", patient.port());
    let ran = patient.examined(&url, &["--ca", "ca.pem"]);
    assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
    says(&ran, "ok", "certificate", &["is the next to expire, in 29", " days"]);
    let other_ca = other.path().join("ca.pem");
    let ran = patient.examined(&url, &["--ca", other_ca.to_str().unwrap()]);
    assert_eq!(ran.code, 3);
    says(&ran, "WRONG", "tls", &["not signed by this CA", "-> pass the `ca.pem`", "to --ca"]);
    let ran = patient.examined(&url.replace("127.0.0.1", "127.0.0.2"), &["--ca", "ca.pem"]);
    assert_eq!(ran.code, 3);
    says(&ran, "WRONG", "tls", &["does not cover the host", "--tls-name"]);
}

#[test]
fn refused_connection_timeout_and_proxy_are_distinguished() {
    let operator = Operator::new();
    let url = format!("http://{}", free_local());
    let ran = operator.run(&url, &["doctor"]);
    assert_eq!(ran.code, 3);
    says(&ran, "WRONG", "reachable", &["nothing is listening", "systemctl status twind"]);

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let listening = std::thread::spawn(move || {
        let (mut stream, _) = silent.accept().unwrap();
        let mut bytes = Vec::new();
        // Read until `doctor` times out and closes the connection.
        let _ = stream.read_to_end(&mut bytes);
    });
    let ran = operator.run(&url, &["doctor"]);
    assert_eq!(ran.code, 3);
    says(&ran, "WRONG", "reachable", &["the request timed out"]);
    listening.join().unwrap();

    let proxy = Server::start([answer("502 Bad Gateway", "", "<h1>Bad Gateway</h1>")]);
    let ran = operator.run(&proxy.url(), &["doctor"]);
    assert_eq!(ran.code, 1);
    says(&ran, "WRONG", "reachable", &["returned status 502", "proxy"]);
}

pub(crate) const METRICS: &str = "# TYPE twinmesh_ready gauge\ntwinmesh_ready 0\ntwinmesh_uptime_seconds 7200\n\
    twinmesh_disk_free_bytes 1000\ntwinmesh_disk_full 1\n\
    twinmesh_admitted_bytes 95\ntwinmesh_admitted_bytes_max 100\ntwinmesh_log_bytes 10\ntwinmesh_log_bytes_max 100\n\
    twinmesh_dirty_bytes 90\ntwinmesh_dirty_bytes_max 100\ntwinmesh_commands_total 50\ntwinmesh_commands_busy_total 50\n\
    twinmesh_chain_poisonings_total 3\ntwinmesh_quic_sessions_total 500\n\
    twinmesh_gateways_distrusting 2\n";

const SITES: &str = r#"{"sites":[{"id":"s","gateways":[
    {"name":"away","connected":false,"connectedAt":null,"status":null},
    {"name":"back","connected":true,"connectedAt":"2026-01-01T00:00:00.5Z",
     "status":{"uptimeMs":9000000,"backlogBytes":90,"backlogBytesMax":100,"deadLetters":2}},
    {"name":"new","connected":true,"connectedAt":"2026-01-01T00:00:10Z",
     "status":{"uptimeMs":11000,"backlogBytes":0,"backlogBytesMax":100,"deadLetters":0}},
    {"name":"weak","connected":true,"connectedAt":"2026-01-01T00:00:10Z","certificateEndsAt":"2026-01-20T00:00:00Z",
     "status":{"uptimeMs":11000,"backlogBytes":0,"backlogBytesMax":100,"deadLetters":0,"oldestMessageMs":60000,
      "batteryPercent":19,"onBattery":true,"packetsSent":1000,"packetsLost":51,"devicesElsewhere":3,"devicesUnregistered":1}},
    {"name":"well","connected":true,"connectedAt":"2026-01-01T00:00:10Z","certificateEndsAt":"2026-02-20T00:00:00Z",
     "status":{"uptimeMs":11000,"backlogBytes":0,"backlogBytesMax":100,"deadLetters":0,"oldestMessageMs":59000,
      "batteryPercent":20,"onBattery":false,"packetsSent":1000,"packetsLost":50,"devicesElsewhere":0,"devicesUnregistered":0}}]}]}"#;

#[test]
fn each_fault_is_a_line_with_its_remedy() {
    let dated = |status: &str, body: &str| answer(status, "Date: Thu, 01 Jan 2026 00:00:30 GMT\r\n", body);
    let server = Server::start([
        dated("200 OK", "{}"),
        json("200 OK", r#"{"info":{"version":"99.0.0"}}"#),
        dated("200 OK", METRICS),
        problem("503 Service Unavailable", "", r#"{"detail":"the cell has no leader here"}"#),
        json("200 OK", r#"{"nodes":[]}"#),
        dated("200 OK", SITES),
    ]);
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    says(&ran, "ok", "reachable", &[]);
    says(&ran, "warn", "clock", &[" s behind the local clock", "timedatectl"]);
    says(&ran, "warn", "version", &["the node is version 99.0.0", "-> use the twinctl version that matches the node"]);
    says(&ran, "WRONG", "ready", &["the cell has no leader here", "-> "]);
    says(&ran, "WRONG", "disk", &["the disk is full", "free up space"]);
    says(&ran, "warn", "pressure", &["pending commands: 95 of 100 budgeted bytes in use"]);
    says(&ran, "warn", "pressure", &["writes awaiting a checkpoint"]);
    says(&ran, "warn", "pressure", &["50 of 100 commands"]);
    says(&ran, "warn", "chain", &["after a failed entry 3 times"]);
    says(&ran, "ok", "uptime", &["2.0 h"]);
    says(&ran, "warn", "gateways", &["1 not connected: s/away"]);
    says(&ran, "warn", "gateways", &["1 reconnected within the last minute", ": s/back"]);
    says(&ran, "warn", "gateways", &["1 with a nearly full outbox: s/back"]);
    says(&ran, "warn", "gateways", &["1 with dead letters (permanently refused messages): s/back"]);
    for what in [
        "with a backlog whose oldest message is older than a minute",
        "on battery",
        "with a nearly empty battery",
        "with packet loss",
        "with devices that another gateway serves",
        "with unregistered devices",
        "with certificates that expire within 30 days",
    ] {
        says(&ran, "warn", "gateways", &[&format!("1 {what}: s/weak")]);
    }
    says(&ran, "warn", "gateways", &["gateways reconnect 50 times per hour"]);
    let distrusted = "gateways at 2 addresses refuse this node's certificate: they trust another CA -> give these gateways the current ca.pem";
    says(&ran, "warn", "gateways", &[distrusted]);
    assert!(!ran.stdout.contains("Raft log awaiting purge"), "{}", ran.stdout);
    assert_eq!(ran.stderr, "twinctl: checks: 2 failed, 19 with warnings\n");
    let asked: Vec<String> = (0..6).map(|_| server.asked().line).collect();
    let paths =
        ["/healthz", "/openapi.json", "/metrics", "/readyz", "/api/v1/nodes", "/api/v1/sites?limit=1000&partial=true"];
    assert_eq!(asked, paths.map(|path| format!("GET {path}")), "doctor sends only GET requests");
}

#[test]
fn expired_token_is_reported_as_expired() {
    let server = Server::start([
        json("200 OK", "{}"),
        json("200 OK", r#"{"info":{"version":"99.0.0"}}"#),
        answer("200 OK", "", METRICS),
        json("200 OK", "{}"),
        problem("401 Unauthorized", "", r#"{"code":"token-expired","detail":"the token brief has ended"}"#),
    ]);
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    says(&ran, "WRONG", "token", &["the token brief has ended -> create a new token with `twinctl token add`"]);
}

#[test]
fn leaderless_cluster_is_checked_from_a_stale_node_list() {
    let nodes = r#"{"lossesSurvived":null,"nodes":[{"name":"n1","state":"standby"},{"name":"n2","state":"away"},{"name":"n3","state":"away"}]}"#;
    let none_leads =
        || problem("503 Service Unavailable", "", r#"{"code":"no-active-node","detail":"no node is active"}"#);
    let server = Server::start([
        json("200 OK", "{}"),
        json("200 OK", r#"{"info":{"version":"99.0.0"}}"#),
        answer("200 OK", "", METRICS),
        none_leads(),
        none_leads(),
        answer("200 OK", "Twinmesh-Staleness-Ms: 45001\r\n", nodes),
    ]);
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    says(&ran, "ok", "token", &["accepted"]);
    says(
        &ran,
        "WRONG",
        "cluster",
        &[
            "no leader is reachable from here: no response from n2, n3",
            "46 s old",
            "may have a leader",
            "twind recover",
        ],
    );
}

#[test]
fn standby_that_cannot_reach_one_voter_does_not_claim_there_is_no_leader() {
    let nodes =
        r#"{"nodes":[{"name":"n1","state":"away"},{"name":"n2","state":"standby"},{"name":"n3","state":"standby"}]}"#;
    let unheard = || problem("503 Service Unavailable", "", r#"{"code":"no-active-node"}"#);
    let server = Server::start([well(), vec![unheard(), json("200 OK", nodes)]].concat());
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    says(&ran, "WRONG", "cluster", &["no leader is reachable from here: no response from n1", "may be the leader"]);
    assert!(!ran.stdout.contains("twind recover"), "{}", ran.stdout);
}

#[test]
fn offline_node_is_reported() {
    let nodes = r#"{"lossesSurvived":0,"nodes":[{"name":"n1","state":"active"},{"name":"n2","state":"standby"},{"name":"n3","state":"away"}]}"#;
    let server = Server::start([
        json("200 OK", "{}"),
        json("200 OK", r#"{"info":{"version":"99.0.0"}}"#),
        answer("200 OK", "", METRICS),
        json("200 OK", "{}"),
        json("200 OK", nodes),
        json("200 OK", r#"{"sites":[]}"#),
    ]);
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    says(&ran, "WRONG", "cluster", &["node n3 is not responding", "node invite --replace n3 --out FILE`"]);
    says(&ran, "warn", "cluster", &["writes will stop if one more node fails"]);
}

/// The main Raft group may survive another loss, but the cells with a replica on the offline node do not.
#[test]
fn no_fault_tolerance_is_claimed_while_a_node_is_offline() {
    let states = [("n1", "active"), ("n2", "standby"), ("n3", "standby"), ("n4", "away")];
    let nodes = states.map(|(name, state)| serde_json::json!({"name": name, "state": state}));
    let nodes = serde_json::json!({"lossesSurvived": 1, "nodes": nodes}).to_string();
    let server = Server::start([well(), vec![json("200 OK", &nodes), json("200 OK", r#"{"sites":[]}"#)]].concat());

    let ran = Operator::new().run(&server.url(), &["doctor"]);
    says(&ran, "WRONG", "cluster", &["node n4 is not responding"]);
    assert!(!ran.stdout.contains("tolerates the loss"), "{}", ran.stdout);
}

#[test]
fn gateways_of_all_pages_of_sites_are_checked() {
    let page = |site: &str, next: &str| {
        let gateway = r#"{"name":"g","connected":false}"#;
        json("200 OK", &format!(r#"{{"sites":[{{"id":"{site}","gateways":[{gateway}]}}],"next":{next}}}"#))
    };
    let server = Server::start([
        json("200 OK", "{}"),
        json("200 OK", r#"{"info":{"version":"99.0.0"}}"#),
        answer("200 OK", "", METRICS),
        json("200 OK", "{}"),
        json("200 OK", r#"{"nodes":[]}"#),
        page("s1", "\"s1\""),
        page("s2", "null"),
    ]);
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    says(&ran, "warn", "gateways", &["2 not connected: s1/g, s2/g"]);
}

/// The scripted responses of a healthy node to the requests that `doctor` sends before it lists the nodes.
pub(crate) fn well() -> Vec<String> {
    let version = json("200 OK", r#"{"info":{"version":"99.0.0"}}"#);
    vec![json("200 OK", "{}"), version, answer("200 OK", "", ""), json("200 OK", "{}")]
}

#[test]
fn neither_a_node_of_another_cluster_nor_a_proxy_speaks_for_the_cluster() {
    let refuses = || problem("401 Unauthorized", "", "{}");
    let bad_gateway = || answer("502 Bad Gateway", "", "<h1>Bad Gateway</h1>");
    let stranger = Server::start([refuses(), json("200 OK", "{}"), json("200 OK", "{}")]);
    let proxy = Server::start([bad_gateway(), bad_gateway(), bad_gateway()]);
    let nodes = r#"{"lossesSurvived":0,"nodes":[{"name":"n1","state":"away","addressTaken":true},{"name":"n3","state":"active"}]}"#;
    let lists = [nodes, r#"{"sites":[]}"#, r#"{"entries":[]}"#, r#"{"cells":[]}"#].map(|body| json("200 OK", body));
    let member = Server::start([vec![json("200 OK", nodes)], well(), lists.to_vec()].concat());
    let ran = Operator::new().run(&[stranger.url(), proxy.url(), member.url()].join(","), &["doctor"]);
    says(&ran, "ok", "reachable", &[&format!("{} is responding", member.url())]);
    says(&ran, "ok", "token", &["accepted"]);
    says(&ran, "WRONG", "cluster", &["node n1 is not responding: a node of another cluster is at its address"]);

    // Even while the cluster has no leader, `doctor` prefers a member of the cluster over another cluster's node.
    let stranger = Server::start([refuses(), refuses()]);
    let none_leads = || problem("503 Service Unavailable", "", r#"{"code":"no-active-node"}"#);
    let copy = json("200 OK", r#"{"nodes":[{"name":"n2","state":"standby"},{"name":"n3","state":"standby"}]}"#);
    let member = Server::start([vec![none_leads()], well(), vec![none_leads(), copy]].concat());
    let ran = Operator::new().run(&[stranger.url(), member.url()].join(","), &["doctor"]);
    says(&ran, "WRONG", "cluster", &["no leader, although n2, n3 are responding"]);
}

#[test]
fn offline_nodes_are_probed_before_recovery_is_advised_and_their_clocks_checked() {
    let behind = || answer("200 OK", "Date: Wed, 01 Jan 2020 00:00:30 GMT\r\n", "{}");
    let cut_off = Server::start([behind(), behind(), behind(), behind()]);
    let stranger = Server::start([behind(), behind()]);
    let nodes = serde_json::json!({"lossesSurvived": 0, "nodes": [
        {"name": "n3", "state": "active"},
        {"name": "n4", "state": "away", "http": cut_off.url()},
        {"name": "n5", "state": "away"},
        {"name": "n6", "state": "away", "http": stranger.url(), "addressTaken": true},
    ]});
    let nodes = nodes.to_string();
    let cells = r#"{"cells":[{"name":"first","leader":"n3","nodes":["n3"],"away":[],"sites":1},
        {"name":"berlin","leader":null,"nodes":["n3","n4","n5"],"away":["n4","n5"],"sites":2,"survivor":"n3"},
        {"name":"paris","leader":null,"nodes":["n3","n5","n6"],"away":["n5","n6"],"sites":2,"survivor":"n3"}]}"#;
    let lists = [nodes.as_str(), r#"{"sites":[]}"#, r#"{"entries":[]}"#, cells].map(|body| json("200 OK", body));
    let server = Server::start(well().into_iter().chain(lists));
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    says(&ran, "WRONG", "cluster", &["node n4 is running, but not responding to the active node -> check the network"]);
    says(&ran, "warn", "cells", &["a majority of cell berlin is running", "cannot reach n4 -> check the network"]);
    assert!(!ran.stdout.contains("recover berlin"), "{}", ran.stdout);
    says(&ran, "WRONG", "cells", &["`twinctl cell recover paris --from n3`"]);
    says(&ran, "warn", "clock", &[&format!("{}: ", cut_off.url()), " s behind the local clock"]);
}

#[test]
fn stalled_cell_is_reported_with_its_leader() {
    let stalled = |cell: &str| {
        json("200 OK", &format!(r#"{{"status":"ready","stalledCells":"cell {cell} has committed nothing for 14 s"}}"#))
    };
    let standby = Server::start([json("200 OK", "{}"), stalled("paris")]);
    let nodes = serde_json::json!({"lossesSurvived": 1, "nodes": [
        {"name": "n1", "state": "active"},
        {"name": "n2", "state": "standby", "http": standby.url()},
    ]});
    let nodes = nodes.to_string();
    let lists = [nodes.as_str(), r#"{"sites":[]}"#, r#"{"entries":[]}"#, r#"{"cells":[]}"#];
    let lists = lists.map(|body| json("200 OK", body));
    let active = Server::start(well().into_iter().take(3).chain([stalled("berlin")]).chain(lists));
    let ran = Operator::new().run(&active.url(), &["doctor"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    says(&ran, "WRONG", "cells", &[&format!("{}: cell berlin has committed nothing for 14 s", active.url())]);
    says(&ran, "WRONG", "cells", &[&format!("{}: cell paris has committed nothing for 14 s", standby.url())]);
}

#[test]
fn many_recent_authentication_failures_are_reported_with_their_source() {
    let examined = |count: u64| {
        let entries = serde_json::json!({"entries": [
            {"at": "2026-01-01T11:59:00Z", "what": "credential-refused", "from": "192.0.2.7", "count": count},
            {"at": "2026-01-01T11:30:00Z", "what": "token-refused", "from": "192.0.2.8"},
            {"at": "2026-01-01T11:20:00Z", "what": "node-joined", "from": "192.0.2.9", "count": 500},
            {"at": "2026-01-01T10:00:00Z", "what": "token-refused", "from": "192.0.2.9", "count": 500},
        ]});
        let audit = answer("200 OK", "Date: Thu, 01 Jan 2026 12:00:00 GMT\r\n", &entries.to_string());
        let [nodes, sites, cells] =
            [r#"{"nodes":[]}"#, r#"{"sites":[]}"#, r#"{"cells":[]}"#].map(|body| json("200 OK", body));
        let server = Server::start(well().into_iter().chain([nodes, sites, audit, cells]));
        Operator::new().run(&server.url(), &["doctor"])
    };
    says(&examined(98), "ok", "keys", &["few or no"]);
    says(&examined(99), "warn", "keys", &["100 invalid keys or tokens", "99 of them from 192.0.2.7"]);
}

#[test]
fn stalled_active_node_is_checked_although_no_node_answers_for_the_cluster() {
    let refused = |body: &str| problem("503 Service Unavailable", "", body);
    let none_leads = || refused(r#"{"code":"no-active-node"}"#);
    let stalled = refused(r#"{"code":"not-ready","detail":"this node is active and has committed nothing for 14 s"}"#);
    let active = Server::start([none_leads(), none_leads(), json("200 OK", "{}"), stalled]);
    let copy = serde_json::json!({"nodes": [
        {"name": "n1", "state": "active", "http": active.url()},
        {"name": "n2", "state": "standby"},
    ]});
    let copy = || json("200 OK", &copy.to_string());
    let standby = Server::start([well(), vec![none_leads(), copy(), copy()]].concat());
    let ran = Operator::new().run(&standby.url(), &["doctor"]);
    says(&ran, "WRONG", "cluster", &["node n1 claims to be the leader"]);
    says(&ran, "warn", "ready", &[&format!("{}: this node is active and has committed nothing", active.url())]);
}

#[test]
fn token_that_may_not_list_nodes_causes_a_warning() {
    let server = Server::start([well(), vec![problem("403 Forbidden", "", "{}")]].concat());
    let ran = Operator::new().run(&server.url(), &["doctor"]);
    says(&ran, "warn", "cluster", &["nodes not checked", "`operate`"]);
}

#[test]
fn a_node_that_is_cut_off_is_found_at_a_given_address_though_it_advertises_another() {
    let own = r#"{"nodes":[{"name":"n1","state":"away"},{"name":"n2","state":"standby","startedAt":"t"}]}"#;
    let cut_off = Server::start([json("200 OK", own)]);
    let nodes = r#"{"lossesSurvived":0,"nodes":[{"name":"n1","state":"active"},{"name":"n2","state":"away"},{"name":"n3","state":"away"}]}"#;
    let lists = [nodes, r#"{"sites":[]}"#, r#"{"entries":[]}"#, r#"{"cells":[]}"#].map(|body| json("200 OK", body));
    let active = Server::start([vec![json("200 OK", nodes)], well(), lists.to_vec()].concat());
    let ran = Operator::new().run(&[active.url(), cut_off.url()].join(","), &["doctor"]);
    says(&ran, "WRONG", "cluster", &["node n2 is running, but not responding to the active node"]);
    says(&ran, "WRONG", "cluster", &["node n3 is not responding -> restart the node"]);
}

/// An active node that lists these standbys as healthy.
fn active_beside(standbys: &[(&str, &str)], is_one_of_several: bool) -> Server {
    let mut nodes = vec![serde_json::json!({"name": "n1", "state": "active"})];
    nodes.extend(standbys.iter().map(|(name, url)| serde_json::json!({"name": name, "state": "learner", "http": url})));
    let nodes = serde_json::json!({"lossesSurvived": 1, "nodes": nodes}).to_string();
    let lists = [nodes.as_str(), r#"{"sites":[]}"#, r#"{"entries":[]}"#, r#"{"cells":[]}"#];
    let choice = is_one_of_several.then(|| json("200 OK", &nodes));
    Server::start(choice.into_iter().chain(well()).chain(lists.map(|body| json("200 OK", body))))
}

#[test]
fn hanging_nodes_get_one_request_each_and_fail_the_check_before_the_cluster_notices() {
    // These listeners never accept, so connections wait in the listen backlog, as with a paused process.
    let hanging = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [n4, n5] = hanging.each_ref().map(|listener| format!("http://{}", listener.local_addr().unwrap()));
    let active = active_beside(&[("n4", n4.as_str()), ("n5", n5.as_str())], true);
    let ran = Operator::new().run(&format!("{n4},{}", active.url()), &["doctor"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    says(&ran, "WRONG", "cluster", &["node n4 is not responding"]);
    says(&ran, "WRONG", "cluster", &["node n5 is not responding"]);
    assert!(!ran.stdout.contains("tolerates the loss"), "{}", ran.stdout);
    for listener in hanging {
        listener.set_nonblocking(true).unwrap();
        let connections = listener.incoming().map_while(Result::ok);
        let requests = connections.filter(|stream| stream.peek(&mut [0]).is_ok_and(|bytes| bytes > 0));
        assert_eq!(requests.count(), 1);
    }
}

#[test]
fn an_online_node_that_doctor_cannot_reach_is_a_warning() {
    let closed = format!("http://{}", free_local());
    let active = active_beside(&[("n2", closed.as_str())], false);
    let ran = Operator::new().run(&active.url(), &["doctor"]);
    says(&ran, "warn", "reachable", &["node n2 was not checked", &closed]);
    says(&ran, "ok", "cluster", &["tolerates the loss of any one"]);
    assert_eq!(ran.code, 0, "{ran:?}");
}

#[test]
fn alarm_undelivered_for_five_minutes_fails_even_after_its_sink_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let nobody = free_local();
    let sink_hosts = vec![nobody.to_string().parse().unwrap()];
    let options = NodeOptions { sink_hosts, delivery_speedup: Some(100), ..NodeOptions::local(dir.path()) };
    let patient = Patient { node: BlockingNode::start(options), dir };
    let url = patient.node.http_url();
    let sink = format!(r#"{{"format": "chat", "url": "http://{nobody}", "send": []}}"#);
    for arguments in [
        &["sink", "put", "chat", &sink][..],
        &["policy", "put", "all", r#"{"steps": [{"to": {"sink": "chat"}}], "fallback": {"sink": "chat"}}"#],
        &["sink", "delete", "chat"],
        &["rule", "put", "warm", r#"{"when": "tags.warm = true", "alarm": {}}"#],
        &["twin", "put", "fridge", r#"{"tags": {"warm": true}}"#],
    ] {
        let output = command(patient.path())
            .args(["--url", url, "--token-file", "admin.token"])
            .args(arguments)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let found = r#"all: step 1 of alarm "warm" on fridge in default has reached nobody for "#;
    let ran = twin_testkit::blocking::until("the undelivered step", || {
        Some(patient.examined(url, &[])).filter(|ran| ran.stdout.contains(found))
    });
    assert_ne!(ran.code, 0, "{}", ran.stdout);
}
