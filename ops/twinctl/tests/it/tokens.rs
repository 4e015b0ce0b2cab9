//! Tokens, rotation, the audit log and lists of devices.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::server::{Server, answer, json, problem};
use crate::twinctl::Operator;

const MADE: &str =
    r#"{"name":"ci","scope":"steer","createdAt":"t","expiresAt":null,"expired":false,"token":"twm.ci.shown-once"}"#;

#[test]
fn token_is_written_only_to_its_file() {
    let server = Server::start([json("201 Created", MADE), json("200 OK", r#"{"sites":[]}"#)]);
    let operator = Operator::new();
    let add = ["token", "add", "ci", "--scope", "steer", "--expires-in", "90d", "--out", "ci.token"];
    let ran = operator.run(&server.url(), &add);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "token ci: scope steer, written to ci.token\n"), "{ran:?}");
    let file = operator.path("ci.token");
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_to_string(&file).unwrap(), "twm.ci.shown-once\n");
    let asked = server.asked();
    assert_eq!(asked.line, "POST /api/v1/tokens");
    assert_eq!(asked.body, r#"{"name":"ci","scope":"steer","expiresInSeconds":7776000}"#);
    operator.run(&server.url(), &["site", "ls", "--token-file", "ci.token"]);
    assert_eq!(operator.run(&server.url(), &add).code, 2, "it is not overwritten");
    let bad = ["token", "add", "x", "--scope", "read", "--expires-in", "soon", "--out", "x.token"];
    assert_eq!(operator.run(&server.url(), &bad).code, 2);
}

#[test]
fn site_token_defaults_to_scope_steer() {
    let list =
        r#"{"tokens":[{"name":"ci","scope":"steer","site":"s","createdAt":"t","expiresAt":null,"expired":false}]}"#;
    let server = Server::start([json("201 Created", MADE), json("200 OK", list)]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["token", "add", "ci", "--site", "s", "--out", "ci.token"]);
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (0, "token ci: scope steer at site s, written to ci.token\n"),
        "{ran:?}"
    );
    assert_eq!(server.asked().body, r#"{"name":"ci","scope":"steer","expiresInSeconds":null,"site":"s"}"#);
    assert!(operator.run(&server.url(), &["token", "list"]).stdout.contains("ci     steer at site s  t"));
    assert_eq!(operator.run(&server.url(), &["token", "add", "x", "--out", "x.token"]).code, 2, "others need a scope");
}

#[test]
fn tokens_are_listed_and_revoked() {
    let list = r#"{"tokens":[{"name":"admin","scope":"operate","createdAt":"t1","expiresAt":null,"expired":false},
        {"name":"ci","scope":"read","createdAt":"t2","expiresAt":"t3","expired":true}]}"#;
    let server = Server::start([json("200 OK", list), answer("204 No Content", "", "")]);
    let operator = Operator::new();
    let shown = operator.run(&server.url(), &["token", "list"]).stdout;
    assert!(
        shown.contains("admin  operate  t1    never\n") && shown.contains("ci     read     t2    t3 (expired)\n"),
        "{shown}"
    );
    let revoked = operator.run(&server.url(), &["token", "revoke", "ci"]);
    assert_eq!((revoked.code, revoked.stdout.as_str()), (0, "token ci: revoked\n"));
    server.asked();
    assert_eq!(server.asked().line, "DELETE /api/v1/tokens/ci");
}

#[test]
fn a_gateways_title_is_set_and_listed() {
    let gateway = r#"{"name":"g","title":"above aisle 6","connected":false}"#;
    let site = format!(r#"{{"id":"s","enrolment":"open","cell":1,"epoch":1,"gateways":[{gateway}]}}"#);
    let server = Server::start([json("200 OK", gateway), json("200 OK", &site)]);
    let operator = Operator::new();
    let ran =
        operator.run(&server.url(), &["gateway", "set", "--site", "s", "--name", "g", "--title", "above aisle 6"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "gateway s/g: above aisle 6\n"), "{ran:?}");
    let asked = server.asked();
    assert_eq!(asked.line, "PATCH /api/v1/sites/s/gateways/g");
    assert_eq!(asked.body, r#"{"title":"above aisle 6"}"#);
    let listed = operator.run(&server.url(), &["gateway", "ls", "--site", "s"]);
    assert!(listed.stdout.contains("g (above aisle 6)  down"), "{listed:?}");
}

#[test]
fn a_gateway_is_rotated_into_a_new_file() {
    let credentials =
        r#"{"version":1,"site":"s","name":"g","productKey":"p","secret":"c2VjcmV0","ca":"PEM","serverName":"n"}"#;
    let server = Server::start([json("201 Created", credentials), answer("204 No Content", "", "")]);
    let operator = Operator::new();
    let rotate = ["gateway", "rotate", "--site", "s", "--name", "g", "--out", "new.json", "--overlap", "12h"];
    assert_eq!(operator.run(&server.url(), &rotate).code, 0);
    assert_eq!(fs::read_to_string(operator.path("new.json")).unwrap(), credentials);
    let asked = server.asked();
    assert_eq!(
        (asked.line.as_str(), asked.body.as_str()),
        ("POST /api/v1/sites/s/gateways/g/keys", r#"{"overlapSeconds":43200}"#)
    );
    let ended = operator.run(&server.url(), &["gateway", "end-old-key", "--site", "s", "--name", "g"]);
    assert_eq!((ended.code, ended.stdout.as_str()), (0, "gateway s/g: old credentials revoked\n"));
    assert_eq!(server.asked().line, "DELETE /api/v1/sites/s/gateways/g/keys/old");
}

#[test]
fn audit_log_is_a_table_newest_first_up_to_the_limit() {
    let page = |entries: &str, next: &str| json("200 OK", &format!(r#"{{"entries":[{entries}],"next":{next}}}"#));
    let change = r#"{"n":9,"at":"t9","kind":"changes","what":"PUT /sites/{id}","who":"admin","from":"10.0.0.1:5","target":"/api/v1/sites/s","status":201}"#;
    let begun = r#"{"n":8,"at":"t8","kind":"changes","what":"POST /tokens","who":"admin","from":"10.0.0.1:5","target":"/api/v1/tokens"}"#;
    let guesses = r#"{"n":7,"at":"t7","kind":"security","what":"token-refused","from":"10.0.0.9","count":40}"#;
    let alone = json("200 OK", r#"{"nodes":[{"name":"node-1"}]}"#);
    let server = Server::start([alone, page(&format!("{change},{begun}"), "8"), page(guesses, "null")]);
    let shown = Operator::new().run(&server.url(), &["audit", "--limit", "10"]).stdout;
    let lines: Vec<&str> = shown.lines().collect();
    assert!(lines[0].starts_with("NO ") && lines[1].starts_with("9 ") && lines[1].contains(" 201 "), "{shown}");
    assert!(lines[2].contains("unknown") && lines[3].contains("40 times"), "{shown}");
    assert_eq!(server.asked().line, "GET /api/v1/nodes");
    assert_eq!(server.asked().line, "GET /api/v1/audit?limit=10");
    assert_eq!(server.asked().line, "GET /api/v1/audit?limit=8&before=8");
}

#[test]
fn merged_audit_log_names_each_node_and_the_unreachable_ones() {
    let entry = |node: &str, n: u32| format!(r#"{{"n":{n},"at":"t","node":"{node}","kind":"changes","what":"x"}}"#);
    let page = |entry: &str, rest: &str| json("200 OK", &format!(r#"{{"entries":[{entry}],"next":null,{rest}}}"#));
    let pages = || {
        let first = page(&entry("n2", 7), r#""cursor":"1-5.2-7","unreached":["n3"]"#);
        [first, page(&entry("n1", 4), r#""unreached":["n3"]"#)]
    };
    let several = json("200 OK", r#"{"nodes":[{"name":"n1"},{"name":"n2"},{"name":"n3"}]}"#);
    let leaderless = problem("503 Service Unavailable", "", r#"{"code":"no-active-node"}"#);
    for nodes in [several, leaderless] {
        let server = Server::start([nodes].into_iter().chain(pages()));
        let ran = Operator::new().run(&server.url(), &["audit", "--kind", "changes"]);
        let nodes: Vec<&str> = ran.stdout.lines().map(|line| line.split(' ').next().unwrap()).collect();
        assert_eq!((ran.code, nodes), (0, vec!["NODE", "n2", "n1"]), "{ran:?}");
        assert_eq!(ran.stderr.matches("node n3 is not responding").count(), 1, "{ran:?}");
        server.asked();
        assert_eq!(server.asked().line, "GET /api/v1/audit?limit=50&kind=changes&node=all");
        assert_eq!(server.asked().line, "GET /api/v1/audit?limit=49&kind=changes&node=all&cursor=1-5.2-7");
    }
    // With `--node` or `--before`, the nodes are not listed first.
    for (arguments, line) in [
        (&["--node", "n 2", "--limit", "1"][..], "GET /api/v1/audit?limit=1&node=n%202"),
        (&["--before", "9", "--limit", "1"], "GET /api/v1/audit?limit=1&before=9"),
    ] {
        let server = Server::start([json("200 OK", r#"{"entries":[],"next":null}"#)]);
        assert_eq!(Operator::new().run(&server.url(), &[&["audit"], arguments].concat()).code, 0);
        assert_eq!(server.asked().line, line);
    }
}

#[test]
fn ids_of_a_list_come_from_a_file() {
    let server = Server::start([
        json("200 OK", r#"{"added":2,"removed":0,"total":2}"#),
        json("200 OK", r#"{"devices":["a"],"next":"a"}"#),
        json("200 OK", r#"{"devices":["b"],"next":null}"#),
    ]);
    let operator = Operator::new();
    fs::write(operator.path("ids"), "a\n\n b \n").unwrap();
    let added = operator.run(&server.url(), &["site", "devices", "s", "--add", "ids"]);
    assert_eq!(added.stdout, "site s: 2 added, 0 removed, 2 on the list\n", "{added:?}");
    let asked = server.asked();
    assert_eq!((asked.line.as_str(), asked.body.as_str()), ("POST /api/v1/sites/s/devices", r#"{"add":["a","b"]}"#));
    assert_eq!(operator.run(&server.url(), &["site", "devices", "s"]).stdout, "a\nb\n");
    server.asked();
    assert_eq!(server.asked().line, "GET /api/v1/sites/s/devices?after=a");
}

#[test]
fn long_id_list_is_one_request() {
    let changed = |added: u32| json("200 OK", &format!(r#"{{"added":{added},"removed":0,"total":5000}}"#));
    let server = Server::start([changed(0), changed(5000)]);
    let operator = Operator::new();
    fs::write(operator.path("ids"), (0..5000).map(|n| format!("l-{n}")).collect::<Vec<_>>().join("\n")).unwrap();
    let ran = operator.run(&server.url(), &["site", "devices", "s", "--add", "ids"]);
    assert_eq!(ran.stdout, "site s: 5000 added, 0 removed, 5000 on the list\n", "{ran:?}");
    for lines_and_ids in [(1, 0), (2, 5000)] {
        let body = server.asked().body;
        assert_eq!((body.lines().count(), body.matches("l-").count()), lines_and_ids);
    }
}

#[test]
fn table_needs_an_id_column_before_any_request_is_sent() {
    let server = Server::start([json("200 OK", r#"{"added":2,"removed":0,"total":2}"#)]);
    let operator = Operator::new();
    let devices = |arguments: &[&str]| operator.run(&server.url(), &[&["site", "devices", "s"], arguments].concat());
    fs::write(operator.path("nameless.csv"), "esl-8,north\r\n").unwrap();
    fs::write(operator.path("good.csv"), "\u{feff}id;aisle\r\nesl-8;north\r\nesl-9;\r\n").unwrap();
    let refused = devices(&["--remove", "good.csv", "--add", "nameless.csv"]);
    assert_eq!(refused.code, 2, "{refused:?}");
    assert!(
        refused.stderr.contains("nameless.csv") && refused.stderr.contains("name exactly one column"),
        "{refused:?}"
    );
    assert_eq!(devices(&["--add", "good.csv"]).code, 0);
    assert_eq!(server.asked().body, r#"{"add":["esl-8","esl-9"]}"#);
}

#[test]
fn invalid_token_lifetime_error_names_the_flag() {
    let operator = Operator::new();
    for bad in ["0s", "10y", "9999999d", "5", "-1d"] {
        let given = format!("--expires-in={bad}");
        // Nothing listens at this address, so a request would cause exit code 3.
        let ran = operator.run("http://127.0.0.1:9", &["token", "add", "ci", "--scope", "read", "--out", "t", &given]);
        assert_eq!(ran.code, 2, "{ran:?}");
        assert!(ran.stderr.contains("--expires-in") && !ran.stderr.contains("expiresInSeconds"), "{ran:?}");
    }
}
