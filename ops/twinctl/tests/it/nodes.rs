//! Tests `twinctl` with several nodes listed in `--url`.

use std::io::Write as _;

use twin_node_harness::http::{Listener, Received};
use twin_testkit::ports::free_local;

use crate::server::{Server, answer, events, json, lines, problem};
use crate::twinctl::Operator;

const TWIN: &str = r#"{"deviceId":"a","etag":"e1","version":3}"#;

#[test]
fn unreachable_node_fails_over_to_the_next() {
    let nobody = free_local();
    let server = Server::start([json("200 OK", TWIN), json("200 OK", TWIN)]);
    let operator = Operator::new();
    let list = format!("http://{nobody}, {}/", server.url());
    for arguments in [&["twin", "get", "a"][..], &["twin", "patch", "a", "{}"]] {
        let ran = operator.run(&list, arguments);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(server.asked().line.ends_with("/api/v1/twins/a"));
    }
    let ran = operator.run(&format!("http://{nobody},http://{nobody}"), &["twin", "get", "a"]);
    assert_eq!(ran.code, 3);
    assert!(ran.stderr.contains("can't reach any of 2 nodes") && ran.stderr.contains("refused"), "{ran:?}");
}

#[test]
fn a_node_that_hangs_is_skipped_before_a_change_is_sent() {
    // This listener never accepts, so connections wait in the listen backlog, as with a paused process.
    let hanging = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let server = Server::start([json("200 OK", TWIN)]);
    let list = format!("http://{},{}", hanging.local_addr().unwrap(), server.url());
    let ran = Operator::new().run(&list, &["twin", "patch", "a", "{}"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(server.asked().line, "PATCH /api/v1/twins/a");
}

/// Starts a mock of a node that is alive but not ready, and returns its URL.
fn starting_node() -> String {
    let listener = Listener::bind(None);
    let url = format!("http://{}", listener.addr);
    std::thread::spawn(move || {
        loop {
            let mut stream = listener.accept();
            let Ok(request) = Received::read(&mut stream) else { continue };
            let response = if request.line.ends_with("/healthz") {
                answer("200 OK", "", "")
            } else {
                problem("503 Service Unavailable", "", r#"{"code":"not-ready","detail":"the node is starting"}"#)
            };
            drop(stream.write_all(response.as_bytes()));
        }
    });
    url
}

#[test]
fn a_ready_node_is_preferred_to_a_starting_node() {
    let starting = starting_node();
    let ready = Server::start([json("200 OK", TWIN)]);
    let operator = Operator::new();
    let ran = operator.run(&format!("{starting},{}", ready.url()), &["twin", "patch", "a", "{}"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(ready.asked().line, "PATCH /api/v1/twins/a");

    let ran = operator.run(&format!("{starting},http://{}", free_local()), &["twin", "get", "a"]);
    assert!(ran.stderr.contains("the node is starting"), "without a ready node, a live one is asked: {ran:?}");
}

#[test]
fn unanswered_request_fails_over_only_if_repeatable() {
    let operator = Operator::new();
    for (arguments, may_repeat) in [
        (&["twin", "get", "a"][..], true),
        (&["twin", "patch", "a", "{}", "--idempotency-key", "k"], true),
        (&["twin", "patch", "a", "{}"], false),
        (&["twin", "delete", "a"], false),
    ] {
        let (first, second) = (Server::start([String::new()]), Server::start([json("200 OK", TWIN)]));
        let ran = operator.run(&format!("{},{}", first.url(), second.url()), arguments);
        let asked = first.asked();
        if may_repeat {
            assert_eq!((ran.code, asked.line), (0, second.asked().line), "{}", ran.stderr);
        } else {
            assert_eq!(ran.code, 3);
            assert!(ran.stderr.contains("whether the request took effect is unknown"), "{ran:?}");
        }
    }
}

#[test]
fn query_or_list_that_may_have_crashed_a_node_does_not_fail_over() {
    let operator = Operator::new();
    std::fs::write(operator.path("list.csv"), "id,price\n").unwrap();
    for arguments in
        [&["query", "SELECT * FROM devices"][..], &["change", "start", "c", "--from", "list.csv", "--dry-run"]]
    {
        let (first, second) = (Server::start([String::new()]), Server::start([json("200 OK", TWIN)]));
        let urls = format!("{},{}", first.url(), second.url());
        let ran = operator.run(&urls, arguments);
        assert!(ran.code == 3 && ran.stderr.contains("may have stopped the node"), "{ran:?}");
        assert_eq!(operator.run(&second.url(), &["twin", "get", "a"]).code, 0, "its only response is unused");
    }
}

#[test]
fn no_active_node_refusal_fails_over_to_the_next() {
    let operator = Operator::new();
    let cut_off = || {
        let said = r#"{"status":503,"code":"no-active-node","detail":"nothing was changed"}"#;
        Server::start(vec![problem("503 Service Unavailable", "Retry-After: 1\r\n", said); 10])
    };
    for (arguments, answer) in [
        (&["twin", "get", "a"][..], json("200 OK", TWIN)),
        (&["twin", "patch", "a", "{}"], json("200 OK", TWIN)),
        (&["twin", "watch", "a", "--count", "1"], events("event: reported\ndata: {}\n\n")),
        (&["export"], lines("{\"end\":true,\"twins\":0}\n")),
    ] {
        let (first, second) = (cut_off(), Server::start([answer]));
        let ran = operator.run(&format!("{},{}", first.url(), second.url()), arguments);
        assert!(ran.code == 0 && !ran.stderr.contains("no-active-node"), "{arguments:?}: {ran:?}");
        assert_eq!(first.asked().line, second.asked().line);
    }
    let (first, second) = (cut_off(), cut_off());
    let ran = operator.run(&format!("{},{}", first.url(), second.url()), &["twin", "patch", "a", "{}"]);
    assert!(ran.code == 1 && ran.stderr.contains("no-active-node"), "{ran:?}");
    assert_eq!(first.asked().line, second.asked().line);
    // The first node closes the connection without a response, so it may have applied the patch.
    let (first, second) = (Server::start([String::new()]), cut_off());
    let arguments = ["twin", "patch", "a", "{}", "--idempotency-key", "k"];
    let ran = operator.run(&format!("{},{}", first.url(), second.url()), &arguments);
    assert!(ran.code == 3 && ran.stderr.contains("whether the request took effect is unknown"), "{ran:?}");
}

#[test]
fn a_removal_that_needs_leave_two_is_a_usage_error() {
    let refused = problem("409 Conflict", "", r#"{"status":409,"detail":"To remove it anyway, add --leave-two"}"#);
    let ran = Operator::new().run(&Server::start([refused]).url(), &["node", "remove", "n3"]);
    assert!(ran.code == 2 && ran.stderr.contains("add --leave-two"), "{ran:?}");
}

const NODES: &str = r#"{"nodes":[{"name":"n1","role":"core","groups":[]},{"name":"n2","role":"core","groups":[]}]}"#;

#[test]
fn a_script_may_invite_a_node_again() {
    let operator = Operator::new();
    let file = operator.path("join.token");
    let invite = |url: &str, name: &str| operator.run(url, &["node", "invite", "--for", name, "--out", "join.token"]);
    for token in ["twj.first", "twj.second"] {
        let made = format!(r#"{{"token":"{token}"}}"#);
        let server = Server::start([json("200 OK", NODES), json("201 Created", &made)]);
        let ran = invite(&server.url(), "n3");
        assert_eq!((ran.code, std::fs::read_to_string(&file).unwrap()), (0, format!("{token}\n")), "{ran:?}");
    }
    // The node has joined: no token is requested, and the existing file stays.
    let server = Server::start([json("200 OK", NODES)]);
    let ran = invite(&server.url(), "n2");
    assert!(ran.code == 0 && ran.stdout.contains("n2: is already a member"), "{ran:?}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "twj.second\n");
    std::fs::write(&file, "no join token").unwrap();
    let server = Server::start([json("200 OK", NODES)]);
    let ran = invite(&server.url(), "n3");
    assert!(ran.code == 2 && ran.stderr.contains("not overwritten"), "{ran:?}");
}

#[test]
fn invite_fails_if_the_node_has_no_peer_address() {
    let operator = Operator::new();
    let nodes = |peer: &str| {
        let node = format!(r#"{{"name":"n1","role":"core","groups":[],"state":"active","peer":{peer}}}"#);
        json("200 OK", &format!(r#"{{"nodes":[{node}],"lossesSurvived":0}}"#))
    };
    let invite = ["node", "invite", "--out", "join.token"];
    let ran = operator.run(&Server::start([nodes("null")]).url(), &invite);
    assert!(ran.code == 2 && ran.stderr.contains("restart it with --peer HOST:PORT"), "{ran:?}");
    assert!(!operator.path("join.token").exists());
    let server = Server::start([nodes("\"127.0.0.1:9443\""), json("201 Created", r#"{"token":"twj.x"}"#)]);
    assert_eq!(operator.run(&server.url(), &invite).code, 0);
}

#[test]
fn stale_node_list_is_shown_without_a_leader() {
    let refused = || problem("503 Service Unavailable", "Retry-After: 1\r\n", r#"{"code":"no-active-node"}"#);
    let copy = || {
        let nodes = [node("n1", "standby", true, false), node("n2", "away", true, false)].join(",");
        let headers = "Content-Type: application/json\r\nTwinmesh-Staleness-Ms: 45001\r\n";
        answer("200 OK", headers, &format!(r#"{{"nodes":[{nodes}],"active":null,"lossesSurvived":null}}"#))
    };
    let operator = Operator::new();
    let asked = |arguments: &[&str]| {
        let server = Server::start([refused(), copy()]);
        let ran = operator.run(&server.url(), arguments);
        assert_eq!(
            [server.asked().line, server.asked().line],
            ["GET /api/v1/nodes", "GET /api/v1/nodes?consistency=stale"]
        );
        ran
    };
    let ran = asked(&["node", "ls"]);
    assert!(ran.code == 0 && ran.stdout.contains("NO LEADER") && ran.stdout.contains("46 s old"), "{ran:?}");
    assert!(ran.stdout.contains("no response from n2: the cluster may have a leader there"), "{ran:?}");
    let ran = asked(&["node", "ls", "--json"]);
    assert!(ran.stdout.lines().count() == 2 && ran.stderr.contains("NO LEADER"), "{ran:?}");
    let ran = asked(&["node", "check", "n1"]);
    assert!(ran.code == 1 && ran.stderr.contains("the cluster has no leader"), "{ran:?}");
    // A node that restarted after the leader was lost does not know its replica's age.
    let n1 = node("n1", "standby", true, false);
    let of_unknown_age = json("200 OK", &format!(r#"{{"nodes":[{n1}],"lossesSurvived":null}}"#));
    let ran = operator.run(&Server::start([refused(), of_unknown_age]).url(), &["node", "ls"]);
    assert!(ran.code == 0 && ran.stdout.contains("NO LEADER") && ran.stdout.contains("of unknown age"), "{ran:?}");
    // An election has just ended, or the queried node is cut off.
    let n2 = node("n2", "active", true, false);
    let beside_a_leader = json("200 OK", &format!(r#"{{"nodes":[{n1},{n2}],"lossesSurvived":null}}"#));
    let ran = operator.run(&Server::start([refused(), beside_a_leader]).url(), &["node", "ls"]);
    assert!(ran.stdout.contains("n2 claims to be the leader") && !ran.stdout.contains("NO LEADER"), "{ran:?}");
    // If the stale list is refused too, the first refusal is shown.
    let unknown = problem("503 Service Unavailable", "", r#"{"code":"staleness-unknown"}"#);
    let ran = operator.run(&Server::start([refused(), unknown]).url(), &["node", "ls"]);
    assert!(ran.code == 1 && ran.stderr.contains("no-active-node"), "{ran:?}");
}

/// An entry of a cluster's node list.
fn node(name: &str, state: &str, votes: bool, is_needed: bool) -> String {
    format!(r#"{{"name":"{name}","role":"core","groups":[],"state":"{state}","voter":{votes},"needed":{is_needed}}}"#)
}

fn cluster(nodes: &[String], losses_survived: u64) -> String {
    json("200 OK", &format!(r#"{{"nodes":[{}],"lossesSurvived":{losses_survived}}}"#, nodes.join(",")))
}

#[test]
fn node_check_reports_each_nodes_restart_impact() {
    // One of three voters lags, so both others are needed; the fourth node is a learner.
    let nodes = [
        node("n1", "active", true, true),
        node("n2", "standby", true, true),
        node("n3", "standby", true, false),
        node("n4", "learner", false, false),
    ];
    let check = |name: &str, more: &[&str]| {
        let server = Server::start([cluster(&nodes, 0)]);
        Operator::new().run(&server.url(), &[&["node", "check", name], more].concat())
    };
    for (name, breaks) in [("n1", true), ("n2", true), ("n3", false), ("n4", false)] {
        let ran = check(name, &[]);
        assert_eq!(
            (ran.code, ran.stderr.contains("writes stop while it restarts")),
            (i32::from(breaks), breaks),
            "{ran:?}"
        );
        assert_eq!(ran.stdout, if breaks { String::new() } else { format!("node {name}: safe to restart\n") });
        let ran = check(name, &["--json"]);
        let said: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
        assert_eq!(
            (ran.code, said["node"].as_str(), said["breaks"].is_string()),
            (i32::from(breaks), Some(name), breaks)
        );
    }
}

#[test]
fn offline_node_may_be_needed_by_another_cell() {
    let nodes = [node("n1", "active", true, false), node("n4", "away", false, true), node("n5", "away", false, false)];
    let check = |name| Operator::new().run(&Server::start([cluster(&nodes, 0)]).url(), &["node", "check", name]).code;
    assert_eq!((check("n4"), check("n5")), (1, 0));
}

#[test]
fn cells_are_added_listed_recovered_and_removed() {
    let cell = r#"{"name":"berlin","leader":"n2","nodes":["n2","n1","n3"],"zone":"eu/berlin","sites":0}"#;
    let recovering = cell.replace(r#""leader":"n2""#, r#""leader":null,"recoveringFrom":"n2""#);
    let listed = |cell: &str| json("200 OK", &format!(r#"{{"cells":[{cell}]}}"#));
    let server = Server::start([
        json("201 Created", cell),
        listed(cell),
        json("200 OK", r#"{"enabled":true,"movesReplicas":true,"activity":"waiting for n3"}"#),
        crate::server::checks_losses(),
        json("202 Accepted", &recovering),
        listed(&recovering),
        listed(cell),
        json("204 No Content", ""),
    ]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["cell", "add", "berlin", "--near", "n2", "--within", "eu"]);
    assert!(ran.code == 0 && ran.stdout.contains("led by n2"), "{ran:?}");
    let asked = server.asked();
    assert!(asked.line.starts_with("POST") && asked.line.ends_with("/api/v1/cells"), "{}", asked.line);
    let body: serde_json::Value = serde_json::from_str(&asked.body).unwrap();
    assert_eq!(body, serde_json::json!({"name": "berlin", "near": "n2", "within": "eu"}));
    let ran = operator.run(&server.url(), &["cell", "ls"]);
    assert!(ran.code == 0 && ran.stdout.contains("n2, n1, n3") && ran.stdout.contains("eu/berlin"), "{ran:?}");
    assert!(ran.stdout.contains("controller: waiting for n3"), "{ran:?}");
    let ran = operator.run(&server.url(), &["cell", "recover", "berlin", "--from", "n2"]);
    assert!(ran.code == 0 && ran.stdout.contains("recovered, and led by n2"), "{ran:?}");
    assert_eq!(operator.run(&server.url(), &["cell", "remove", "berlin"]).code, 0);
    let asked: Vec<String> = (0..7).map(|_| server.asked().line).collect();
    assert_eq!([&*asked[3], &*asked[6]], ["POST /api/v1/cells/berlin/recover", "DELETE /api/v1/cells/berlin"]);
}

#[test]
fn preferring_a_non_voter_names_the_replaced_voter() {
    let voting = |n2: bool| {
        let nodes =
            [node("n1", "active", true, false), node("n2", "standby", n2, false), node("n5", "learner", !n2, false)];
        cluster(&nodes, 1)
    };
    let (operator, done) = (Operator::new(), || answer("204 No Content", "", ""));
    let server = Server::start([voting(true), done(), voting(false)]);
    let ran = operator.run(&server.url(), &["node", "prefer", "n5"]);
    assert!(ran.code == 0 && ran.stdout.contains("node n5: became a voter in place of n2"), "{ran:?}");
    let server = Server::start([voting(true), done()]);
    assert_eq!(operator.run(&server.url(), &["node", "prefer", "n2"]).stdout, "node n2: is now the active node\n");
    let server = Server::start([done()]);
    let ran = operator.run(&server.url(), &["node", "prefer", "n5", "--json"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, ""), "{ran:?}");
}

#[test]
fn a_partial_list_names_the_missing_cell_on_standard_error() {
    let page = r#"{"sites":[],"twins":[],"items":[],"next":null,"missingCells":[{"name":"de","sites":2}]}"#;
    for command in [["site", "ls"], ["twin", "ls"], ["alarm", "ls"], ["query", "SELECT * FROM devices"]] {
        let server = Server::start([json("200 OK", page)]);
        let ran = Operator::new().run(&server.url(), &[command[0], command[1], "--partial", "--json"]);
        assert_eq!((ran.code, ran.stdout.as_str()), (0, ""), "{ran:?}");
        assert!(ran.stderr.contains("cell de, with 2 site(s), is unavailable"), "{ran:?}");
        assert!(server.asked().line.contains("partial=true"), "{command:?}");
    }
}

#[test]
fn advice_names_flags_instead_of_query_parameters() {
    let not_empty = "delete them first, or delete them with the site (cascade=true)";
    for (command, detail, flag) in [
        (&["site", "rm", "s"][..], not_empty, "--cascade"),
        (&["site", "ls"], "to leave out unavailable cells, use ?partial=true", "--partial"),
    ] {
        let refusal = problem("409 Conflict", "", &serde_json::json!({"detail": detail}).to_string());
        let server = Server::start([refusal.clone(), refusal]);
        let ran = Operator::new().run(&server.url(), command);
        assert!(ran.stderr.contains(flag) && !ran.stderr.contains("=true"), "{ran:?}");
    }
}
