//! Tests the bulk commands, including recovery from broken connections.

use std::fs;
use std::io::{self, BufRead as _, Read as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use twin_node::{Node, NodeOptions};
use twin_node_harness::start_node;
use twin_testkit::ports::free_local;

use crate::server::{Server, answer, lines, problem};
use crate::twinctl::{Operator, command};

fn twin(id: &str) -> String {
    format!("{{\"id\":\"{id}\",\"site\":\"s\",\"version\":1,\"tags\":{{\"z\":1.0}}}}\n")
}

#[test]
fn interrupted_export_continues_after_last_complete_line() {
    let server = Server::start([
        lines(&format!("{}{}{{\"id\":\"c\",\"si", twin("a"), twin("b#"))),
        problem("503 Service Unavailable", "Retry-After: 1\r\n", "{}"),
        lines(&format!(
            "{}{{\"end\":false,\"status\":503,\"code\":\"unavailable\",\"detail\":\"no leader\"}}\n",
            twin("c")
        )),
        lines(&format!("{}{{\"end\":true,\"twins\":1}}\n", twin("d"))),
    ]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["export", "--site", "s", "--out", "twins"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, ""), "{ran:?}");
    let whole = format!("{}{}{}{}{{\"end\":true,\"twins\":4}}\n", twin("a"), twin("b#"), twin("c"), twin("d"));
    assert_eq!(fs::read_to_string(operator.path("twins")).unwrap(), whole);
    assert_eq!(server.asked().line, "GET /api/v1/exports?site=s");
    assert_eq!(server.asked().line, "GET /api/v1/exports?site=s&cursor=s%2Fb%23");
    server.asked();
    assert_eq!(server.asked().line, "GET /api/v1/exports?site=s&cursor=s%2Fc");
    assert!(ran.stderr.contains("no leader") && ran.stderr.ends_with("4 twins\n"), "{ran:?}");
    assert!(!ran.stderr.contains('\u{1b}'), "no progress bar without a terminal: {ran:?}");

    let again = operator.run(&server.url(), &["export", "--out", "twins"]);
    assert_eq!(again.code, 2, "never overwritten: {again:?}");
    assert_eq!(operator.run(&server.url(), &["export", "--out", "twins", "--resume"]).code, 0, "already complete");
}

#[test]
fn export_resumes_from_partial_file() {
    let server = Server::start([lines(&format!("{}{{\"end\":true,\"twins\":1}}\n", twin("b")))]);
    let operator = Operator::new();
    fs::write(operator.path("twins"), format!("{}{{\"id\":\"b\"", twin("a"))).unwrap();
    let ran = operator.run(&server.url(), &["export", "--where", "tags.n=1", "--out", "twins", "--resume"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(server.asked().line, "GET /api/v1/exports?where=tags.n%3D1&cursor=s%2Fa");
    let whole = format!("{}{}{{\"end\":true,\"twins\":2}}\n", twin("a"), twin("b"));
    assert_eq!(fs::read_to_string(operator.path("twins")).unwrap(), whole);
}

#[test]
fn unanswered_items_are_retried_and_refusals_reported() {
    let busy = r#"{"id":"b","line":2,"status":429,"code":"busy","detail":"busy: bytes","retryAfterMs":1}"#;
    let gone = r#"{"id":"c","line":3,"status":404,"code":"twin-not-found","detail":"there is no twin c"}"#;
    let ok = |id: &str, status: u16| format!("{{\"id\":\"{id}\",\"status\":{status}}}\n");
    let server = Server::start([
        // The first four of five items are applied, refused as busy, refused as not found, and created. Then the
        // connection breaks.
        lines(&format!("{}{busy}\n{gone}\n{}", ok("a", 200), ok("d", 201))),
        lines(&format!("{}{}", ok("b", 200), ok("e", 200))),
    ]);
    let operator = Operator::new();
    let item = |id: &str| format!("{{\"id\":\"{id}\",\"desired\":{{\"n\":1.0}}}}");
    let file = ["a", "b", "", "c", "d", "e"].map(|id| if id.is_empty() { String::new() } else { item(id) }).join("\n");
    fs::write(operator.path("changes"), file).unwrap();
    let ran = operator.run(&server.url(), &["twin", "apply", "changes"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (1, "4 of 5 twins applied, 1 of them new\n"), "{ran:?}");
    assert!(ran.stderr.contains("line 4: c: twin-not-found: there is no twin c\n"), "{ran:?}");
    assert!(ran.stderr.ends_with("twinctl: 1 of 5 items failed: twin-not-found 1\n"), "{ran:?}");
    let first = server.asked();
    assert_eq!(
        (first.line.as_str(), first.header("content-type")),
        ("POST /api/v1/twins:batchUpdate", "application/x-ndjson")
    );
    assert_eq!(first.body, ["a", "b", "c", "d", "e"].map(|id| item(id) + "\n").concat());
    assert_eq!(server.asked().body, ["b", "e"].map(|id| item(id) + "\n").concat());
}

/// The second item's outcome is unknown when the run stops. The resumed run learns the outcome by sending the same
/// idempotency key.
#[test]
fn stopped_conditional_run_prints_its_id_and_resumes_with_same_keys() {
    let items = "{\"id\":\"a\",\"ifMatch\":\"1\"}\n{\"id\":\"b\",\"ifMatch\":\"1\"}\n";
    let server = Server::start([
        lines("{\"id\":\"a\",\"status\":200}\n"),
        problem("401 Unauthorized", "", "{\"status\":401,\"code\":\"unauthorized\",\"detail\":\"no longer\"}"),
        lines("{\"id\":\"b\",\"status\":200}\n"),
    ]);
    let operator = Operator::new();
    fs::write(operator.path("changes"), items).unwrap();
    let ran = operator.run(&server.url(), &["twin", "apply", "changes"]);
    let (_, run) = ran.stderr.split_once("tail -n +2 changes | twinctl twin apply - --run ").unwrap();
    fs::write(operator.path("rest"), items.split_inclusive('\n').next_back().unwrap()).unwrap();
    assert_eq!(operator.run(&server.url(), &["twin", "apply", "rest", "--run", run.trim()]).code, 0);
    let (both, lost, again) = (server.asked().body, server.asked().body, server.asked().body);
    assert!(lost.contains("\"idempotencyKey\":\"twinctl-") && both.ends_with(&lost), "{both}{lost}");
    assert_eq!(again, lost);
}

/// All items before the unreadable line are sent, and the resume command can be pasted into a shell.
#[test]
fn unreadable_line_stops_the_run_and_prints_resume_command() {
    let done = |id: &str| format!("{{\"id\":\"{id}\",\"status\":200}}\n");
    let refused = "{\"id\":\"b\",\"status\":404,\"code\":\"twin-not-found\",\"detail\":\"x\"}\n";
    let server = Server::start([
        lines(&format!("{}{refused}", done("a"))),
        lines(&format!("{}{refused}", done("a"))),
        lines(&done("c")),
    ]);
    let operator = Operator::new();
    let endless = "x".repeat(2 * 1024 * 1024);
    fs::write(operator.path("changes"), format!("{{\"id\":\"a\"}}\n\n{{\"id\":\"b\"}}\n{endless}\n{{\"id\":\"c\"}}\n"))
        .unwrap();
    let ran = operator.run(&server.url(), &["twin", "apply", "changes"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (2, "1 of 2 twins applied\n"), "{ran:?}");
    for said in [
        "changes: line 4: the line exceeds the limit of",
        "1 of the 2 items before line 4 were applied",
        "tail -n +4 changes | twinctl twin apply -",
    ] {
        assert!(ran.stderr.contains(said), "{ran:?}");
    }
    let ran = operator.run(&server.url(), &["twin", "apply", "changes", "--json"]);
    let summary: Value = serde_json::from_str(ran.stdout.lines().last().unwrap()).unwrap();
    assert_eq!(summary, json!({"items": 2, "done": 1, "created": 0, "failed": 1, "stoppedAtLine": 4}));
    // Send the corrected remainder of the file.
    fs::write(operator.path("rest"), "{\"id\":\"c\"}\n").unwrap();
    assert_eq!(operator.run(&server.url(), &["twin", "apply", "rest"]).code, 0);
}

#[test]
fn arrays_and_multi_line_objects_are_read() {
    let done = |ids: &[&str]| {
        ids.iter().map(|id| format!("{{\"id\":\"{id}\",\"status\":200}}\n")).collect::<Vec<_>>().concat()
    };
    let operator = Operator::new();
    let item = |id: &str| format!("{{\"id\":\"{id}\",\"desired\":{{\"price\":1}}}}");
    let (a, b, c) = (item("a"), item("b"), item("c"));
    let spread = a.replace(',', ",\n  ");
    for text in [format!("[{a},\n{b},\n{c}\n]\n"), format!("[{a},{b},{c}]"), format!("{spread}\n{b}\n{c}\n")] {
        let server = Server::start([lines(&done(&["a", "b", "c"]))]);
        fs::write(operator.path("changes"), &text).unwrap();
        let ran = operator.run(&server.url(), &["twin", "apply", "changes"]);
        assert_eq!((ran.code, ran.stdout.as_str()), (0, "3 of 3 twins applied\n"), "{text}: {ran:?}");
        let sent: Vec<Value> = server.asked().body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(sent, [&a, &b, &c].map(|item| serde_json::from_str::<Value>(item).unwrap()), "{text}");
    }
}

#[test]
fn truncated_file_is_refused_and_truncated_stdin_is_resumable() {
    let operator = Operator::new();
    let [a, b, c] = ["a", "b", "c"].map(|id| format!("{{\"id\":\"{id}\",\"tags\":{{\"rows\":[1,2]}}}}"));
    let (array, spread) = (format!("[{a},{b},{c}]"), format!("{{\n{}\n{b}\n{c}\n", &a[1..]));
    // The cases truncate the file at three points: inside the last item, after an array nested in that item, and after
    // a complete item.
    for (whole, cut) in [(&array, 2), (&array, 3), (&array, 1), (&spread, 3)] {
        let server = Server::start([]);
        fs::write(operator.path("changes"), &whole[..whole.len() - cut]).unwrap();
        for command in ["apply", "import"] {
            let ran = operator.run(&server.url(), &["twin", command, "changes"]);
            assert_eq!((ran.code, ran.stdout.as_str()), (2, ""), "{ran:?}");
            assert!(ran.stderr.contains("changes: line ") && ran.stderr.contains("nothing was sent"), "{ran:?}");
        }
    }
    // Standard input cannot be checked in advance.
    let done = |ids: &[&str]| {
        ids.iter().map(|id| format!("{{\"id\":\"{id}\",\"status\":200}}\n")).collect::<Vec<_>>().concat()
    };
    let server = Server::start([lines(&done(&["a", "b"])), lines(&done(&["c"]))]);
    fs::write(operator.path("changes"), &array[..array.len() - 5]).unwrap();
    let applied = command(&operator.path(""))
        .args(["--url", &server.url(), "--token-file", "admin.token", "twin", "apply", "-"])
        .stdin(fs::File::open(operator.path("changes")).unwrap())
        .output()
        .unwrap();
    let [said, why] = [applied.stdout, applied.stderr].map(|text| String::from_utf8(text).unwrap());
    assert_eq!((applied.status.code(), said.as_str()), (Some(2), "2 of 2 twins applied\n"), "{why}");
    let (_, from) = why.split_once("resume with: twinctl twin apply - with the input starting at byte ").unwrap();
    let from = from.lines().next().unwrap();
    fs::write(operator.path("rest"), &array[from.parse::<usize>().unwrap() - 1..]).unwrap();
    assert_eq!(operator.run(&server.url(), &["twin", "apply", "rest"]).code, 0);
    server.asked();
    assert_eq!(server.asked().body, format!("{c}\n"));
}

#[test]
fn invalid_json_is_reported_with_its_line() {
    let refused = "{\"line\":1,\"status\":400,\"code\":\"malformed-json\",\"detail\":\"x\"}\n";
    let (server, operator) = (Server::start([lines(refused)]), Operator::new());
    let apply = |text: &str| {
        fs::write(operator.path("t.json"), text).unwrap();
        operator.run(&server.url(), &["twin", "apply", "t.json"])
    };
    let ran = apply("{\n  \"id\": \"a\",\n  \"tags\": {\n    \"n\": 1,\n  }\n}\n");
    assert!(ran.code == 2 && ran.stderr.contains("trailing comma in line 4; nothing was sent"), "{ran:?}");
    let ran = apply("{\"id\":\"a\",}\n");
    assert!(ran.code == 1 && ran.stderr.contains("line 1: malformed-json: x\n"), "{ran:?}");
}

#[test]
fn refusal_midway_reports_progress() {
    let items: String = (0..2_500).map(|n| json!({"id": format!("t-{n}")}).to_string() + "\n").collect();
    let answers = |range: std::ops::Range<usize>| -> String {
        range.map(|n| json!({"id": format!("t-{n}"), "status": 201}).to_string() + "\n").collect()
    };
    let server = Server::start([
        lines(&answers(0..2_000)),
        problem("401 Unauthorized", "", "{\"status\":401,\"code\":\"unauthorized\",\"detail\":\"no longer\"}"),
    ]);
    let operator = Operator::new();
    fs::write(operator.path("twins"), items).unwrap();
    let ran = operator.run(&server.url(), &["import", "twins"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (1, "2000 of 2000 twins imported, 2000 of them new\n"), "{ran:?}");
    assert!(ran.stderr.contains("no longer") && ran.stderr.contains("tail -n +2001 twins"), "{ran:?}");
}

#[test]
fn ctrl_c_prints_progress_and_resume_command() {
    let items: String = (0..2_500).map(|n| json!({"id": format!("t-{n}")}).to_string() + "\n").collect();
    let done: String = (0..2_000).map(|n| json!({"id": format!("t-{n}"), "status": 200}).to_string() + "\n").collect();
    // After this response the node is gone, and the command retries.
    let server = Server::start([lines(&done)]);
    let operator = Operator::new();
    fs::write(operator.path("changes"), items).unwrap();
    let mut applying = command(&operator.path(""))
        .args(["--url", &server.url(), "--token-file", "admin.token", "twin", "apply", "changes"])
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = io::BufReader::new(applying.stderr.take().unwrap()).lines().map_while(Result::ok);
    assert!(said.any(|line| line.contains("retrying in")));
    assert!(Command::new("kill").args(["-INT", &applying.id().to_string()]).status().unwrap().success());
    assert_eq!(applying.wait().unwrap().code(), Some(130));
    let last = said.last().unwrap();
    for part in ["2000 of the 2000 items before line 2001 were applied", "safe to repeat", "tail -n +2001 changes | "] {
        assert!(last.contains(part), "{last}");
    }
}

#[test]
fn scripts_get_every_refusal_with_its_line_and_a_summary() {
    let refused = r#"{"id":"b","line":2,"status":412,"code":"precondition-failed","detail":"x"}"#;
    let server = Server::start([lines(&format!("{{\"id\":\"a\",\"status\":201}}\n{refused}\n"))]);
    let operator = Operator::new();
    fs::write(operator.path("twins"), "{\"id\":\"a\"}\n{\"id\":\"b\"}\n{\"end\":true,\"twins\":2}\n").unwrap();
    let ran = operator.run(&server.url(), &["import", "twins", "--json"]);
    assert_eq!(ran.code, 1);
    let told: Vec<Value> = ran.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(told[0]["line"], 2);
    assert_eq!(told[0]["result"], serde_json::from_str::<Value>(refused).unwrap());
    assert_eq!(told[1], json!({"items": 2, "done": 1, "created": 1, "failed": 1}));
    assert_eq!(server.asked().line, "POST /api/v1/imports");
}

#[test]
fn node_that_was_never_reached_is_not_retried() {
    let operator = Operator::new();
    fs::write(operator.path("twins"), "{\"id\":\"a\"}\n").unwrap();
    let url = format!("http://{}", free_local());
    assert_eq!(operator.run(&url, &["import", "twins"]).code, 3);
    assert_eq!(operator.run(&url, &["export"]).code, 3);
    assert_eq!(operator.run(&url, &["import", "missing"]).code, 2);
    let ran = operator.run(&url, &["import", "."]);
    assert_eq!((ran.code, ran.stdout.as_str()), (2, ""), "{ran:?}");
    assert_eq!(ran.stderr, "twinctl: .: is a directory; specify a file, or - for standard input\n");
}

#[test]
fn slow_site_deletion_is_polled_until_done() {
    let deleting = answer("202 Accepted", "Content-Type: application/json\r\n", r#"{"id":"s","deleting":true}"#);
    let server =
        Server::start([crate::server::checks_losses(), deleting.clone(), deleting, answer("204 No Content", "", "")]);
    let ran = Operator::new().run(&server.url(), &["site", "rm", "s", "--cascade"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "site s: deleted\n"), "{ran:?}");
    assert_eq!(ran.stderr.matches("being deleted").count(), 1);
    assert_eq!(server.asked().line, "POST /api/v1/config:test");
    assert_eq!(server.asked().line, "DELETE /api/v1/sites/s?cascade=true");

    let of_old_node = answer("200 OK", "Content-Type: application/json\r\n", r#"{"definitions":[],"sites":[]}"#);
    let ran = Operator::new().run(&Server::start([of_old_node]).url(), &["site", "rm", "s", "--cascade"]);
    assert!(ran.code == 1 && ran.stderr.contains("runs an earlier release"), "{ran:?}");

    let server = Server::start([answer("204 No Content", "", "")]);
    let ran = Operator::new().run(&server.url(), &["gateway", "rm", "--site", "s", "--name", "g", "--cascade"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "gateway s/g: revoked, and its twins deleted\n"), "{ran:?}");
    assert_eq!(server.asked().line, "DELETE /api/v1/sites/s/gateways/g?cascade=true");
}

/// A proxy that drops the first connection after the node has responded, so that the response is lost.
fn breaking_way(node: &str) -> String {
    let node = node.strip_prefix("http://").unwrap().to_owned();
    let way = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", way.local_addr().unwrap());
    std::thread::spawn(move || {
        for (number, client) in way.incoming().enumerate() {
            let (mut client, mut node) = (client.unwrap(), TcpStream::connect(&node).unwrap());
            let (mut asking, mut asked) = (client.try_clone().unwrap(), node.try_clone().unwrap());
            std::thread::spawn(move || io::copy(&mut asking, &mut asked));
            if number > 0 {
                std::thread::spawn(move || io::copy(&mut node, &mut client));
                continue;
            }
            let mut answer = Vec::new();
            while !answer.ends_with(b"\r\n0\r\n\r\n") {
                let mut byte = [0];
                node.read_exact(&mut byte).unwrap();
                answer.push(byte[0]);
            }
            client.shutdown(Shutdown::Both).unwrap();
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_conditional_items_do_not_fail_their_own_precondition() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), None).await;
    let apply = |url: &str, file: &str| {
        let mut applying = twinctl(url, dir.path(), &["twin", "apply", file]);
        let ran = tokio::task::block_in_place(|| applying.output().unwrap());
        (ran.status.code().unwrap(), String::from_utf8(ran.stdout).unwrap(), String::from_utf8(ran.stderr).unwrap())
    };
    fs::write(dir.path().join("twins"), "{\"id\":\"a\"}\n{\"id\":\"b\"}\n").unwrap();
    let mut importing = twinctl(node.http_url(), dir.path(), &["import", "twins"]);
    assert!(tokio::task::block_in_place(|| importing.status().unwrap()).success());
    // The last item's etag is outdated, so it is refused both times.
    let change = |id: &str, n: u32| json!({"id": id, "desired": {"n": n}, "ifMatch": "1-1-1"}).to_string() + "\n";
    fs::write(dir.path().join("changes"), [change("a", 1), change("b", 2), change("a", 3)].concat()).unwrap();
    let (code, said, why) = apply(&breaking_way(node.http_url()), "changes");
    assert_eq!((code, said.as_str()), (1, "2 of 3 twins applied\n"), "{why}");
    assert!(why.contains("retrying in") && why.contains("line 3: a: precondition-failed"), "{why}");
    // A new run of the same file uses new idempotency keys, so its items are not replayed.
    let (code, said, why) = apply(node.http_url(), "changes");
    assert_eq!((code, said.as_str()), (1, "0 of 3 twins applied\n"), "{why}");
    // One twin gets more items than it has slots for idempotency keys.
    let many: String =
        (0..12).map(|n| json!({"id": "b", "desired": {"n": n}, "ifMatch": "*"}).to_string() + "\n").collect();
    fs::write(dir.path().join("many"), many).unwrap();
    let (code, said, why) = apply(node.http_url(), "many");
    assert_eq!((code, said.as_str()), (0, "12 of 12 twins applied\n"), "{why}");
    let how = "if interrupted, resume with `twinctl twin apply many --run ";
    assert!(why.starts_with(how) && why.lines().count() == 1, "{why}");
    node.shutdown().await;
}

/// Starts a node on a reserved port, or restarts it at the URL `http`.
async fn start(dir: &std::path::Path, http: Option<&str>) -> Node {
    let mut options = NodeOptions::local(dir.join("data"));
    options.http = http
        .map_or_else(twin_testkit::ports::free_local, |http| http.strip_prefix("http://").unwrap().parse().unwrap());
    start_node(options).await
}

fn twinctl(url: &str, dir: &std::path::Path, arguments: &[&str]) -> Command {
    let mut command = command(dir);
    command.args(["--url", url, "--token-file", "data/admin.token"]).args(arguments);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn import_apply_and_export_survive_node_restarts() {
    const TWINS: usize = 12_000;
    let dir = tempfile::tempdir().unwrap();
    let mut node = start(dir.path(), None).await;
    let url = node.http_url().to_owned();
    let items: String =
        (0..TWINS).map(|n| json!({"id": format!("t-{n:05}"), "desired": {"n": n}}).to_string() + "\n").collect();
    fs::write(dir.path().join("twins"), items).unwrap();
    for what in ["import", "apply"] {
        let mut importing = twinctl(&url, dir.path(), &["twin", what, "twins", "--json"]);
        let importing = tokio::task::spawn_blocking(move || importing.output().unwrap());
        for _ in 0..2 {
            let commands = node.cluster().stats().commands;
            while node.cluster().stats().commands < commands + 2_500 && !importing.is_finished() {
                tokio::time::sleep(std::time::Duration::from_millis(2)).await;
            }
            node.shutdown().await;
            node = start(dir.path(), Some(&url)).await;
        }
        let ran = importing.await.unwrap();
        assert!(ran.status.success(), "{ran:?}");
        let told: Value = serde_json::from_slice(&ran.stdout).unwrap();
        assert_eq!((&told["items"], &told["failed"]), (&json!(TWINS), &json!(0)), "{what}");
    }
    let mut exporting = twinctl(&url, dir.path(), &["export", "--out", "exported"]);
    let exporting = tokio::task::spawn_blocking(move || exporting.output().unwrap());
    node.shutdown().await;
    node = start(dir.path(), Some(&url)).await;
    let ran = exporting.await.unwrap();
    assert!(ran.status.success() || ran.status.code() == Some(3), "{ran:?}");
    // Resume the export, which may have failed because the node was down at its first connection attempt.
    let ran = twinctl(&url, dir.path(), &["export", "--out", "exported", "--resume"]).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    let exported = fs::read_to_string(dir.path().join("exported")).unwrap();
    let lines: Vec<Value> = exported.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), TWINS + 1);
    for (n, line) in lines[..TWINS].iter().enumerate() {
        assert_eq!((&line["id"], &line["desired"]["n"]), (&json!(format!("t-{n:05}")), &json!(n)));
    }
    assert_eq!(lines[TWINS], json!({"end": true, "twins": TWINS}));
    node.shutdown().await;
}

#[test]
fn twins_of_other_services_are_sent_verbatim_and_ignored_fields_listed_once() {
    let done = "{\"id\":\"a\",\"status\":201,\"ignored\":[\"reported\",\"eTag\"]}\n\
                {\"id\":\"b\",\"status\":201,\"lockedOut\":\"it is disabled\"}\n";
    let server = Server::start([lines(done), lines(done)]);
    let operator = Operator::new();
    let twin =
        |id: &str| json!({"deviceId": id, "etag": "AA=", "properties": {"desired": {}, "reported": {"on": true}}});
    fs::write(operator.path("hub"), format!("{}\n{}\n", twin("a"), twin("b"))).unwrap();
    let ran = operator.run(&server.url(), &["import", "hub"]);
    let said = "2 of 2 twins imported, 2 of them new, 1 of them cannot sign in\n";
    assert_eq!((ran.code, ran.stdout.as_str()), (0, said), "{ran:?}");
    assert_eq!(
        ran.stderr, "line 2: b: the device cannot sign in: it is disabled\nignored fields: eTag, reported\n",
        "{ran:?}"
    );
    assert_eq!(server.asked().body.lines().count(), 2);
    let ran = operator.run(&server.url(), &["--json", "import", "hub"]);
    let told: Vec<Value> = ran.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&told[0]["result"]["id"], &told[1]["lockedOut"]), (&json!("b"), &json!(1)), "{ran:?}");
    assert_eq!((&told[1]["ignored"], ran.stderr.as_str()), (&json!(["eTag", "reported"]), ""), "{ran:?}");
}

#[test]
fn the_pages_of_a_query_are_one_csv_table() {
    let page = |items: &str, next: &str| {
        crate::server::json("200 OK", &format!(r#"{{"columns":["site","late"],"items":[{items}],"next":{next}}}"#))
    };
    let server = Server::start([
        page(r#"{"site":"a,b","late":2}"#, r#""more""#),
        page(r#"{"site":"=1+1"}"#, "null"),
        crate::server::json("200 OK", r#"{"items":[],"next":null}"#),
    ]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["query", "SELECT site, tags.late FROM devices", "--csv"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "site,late\n\"a,b\",2\n'=1+1,\n"), "{ran:?}");
    assert_eq!(server.asked().line, "POST /api/v1/query");
    assert!(server.asked().body.contains(r#""cursor":"more""#));
    let ran = operator.run(&server.url(), &["query", "SELECT * FROM devices", "--csv"]);
    assert!(ran.code == 2 && ran.stderr.contains("--csv requires explicit columns"), "{ran:?}");
}
