//! Progress bars and prompts appear only on a terminal.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::process::Stdio;

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::json;

use crate::config::with_folder;
use crate::live_node::LiveNode;
use crate::server::{self, Server, lines};
use crate::twinctl::{Operator, command};

/// Runs the program with a terminal as its standard error. Returns its exit code and the terminal's content.
fn on_a_terminal(operator: &Operator, url: &str, arguments: &[&str]) -> (Option<i32>, String) {
    before_a_person(operator, url, arguments, None)
}

/// Runs the program on a terminal at which `typed` is entered, and returns its exit code and the terminal's content.
fn before_a_person(operator: &Operator, url: &str, arguments: &[&str], typed: Option<&str>) -> (Option<i32>, String) {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&screen).unwrap();
    unlockpt(&screen).unwrap();
    // NOCTTY: the terminal must not become the test process's controlling terminal.
    let terminal = ptsname(&screen, Vec::new()).unwrap();
    let terminal = rustix::fs::open(terminal, OFlags::RDWR | OFlags::NOCTTY, Mode::empty()).unwrap();
    let keyboard = typed.map_or_else(Stdio::null, |_| terminal.try_clone().unwrap().into());
    let mut child = command(&operator.path(""))
        .args(["--url", url, "--token-file", "admin.token"])
        .args(arguments)
        .env("TERM", "xterm")
        .stdin(keyboard)
        .stdout(typed.map_or_else(Stdio::null, |_| terminal.try_clone().unwrap().into()))
        .stderr(terminal)
        .spawn()
        .unwrap();
    let (mut screen, mut shown) = (File::from(screen), Vec::new());
    if let Some(typed) = typed {
        screen.write_all(format!("{typed}\n").as_bytes()).unwrap();
    }
    // Reading ends with an error once no process has the terminal open.
    let _ = screen.read_to_end(&mut shown);
    (child.wait().unwrap().code(), String::from_utf8(shown).unwrap())
}

#[test]
fn progress_bar_is_drawn_and_cleared_only_on_a_terminal() {
    const TWINS: usize = 3_000;
    let operator = Operator::new();
    let items: String = (0..TWINS).map(|n| json!({"id": format!("t-{n}")}).to_string() + "\n").collect();
    fs::write(operator.path("twins"), items).unwrap();
    let results = |range: std::ops::Range<usize>| -> String {
        range.map(|n| json!({"id": format!("t-{n}"), "status": 201}).to_string() + "\n").collect()
    };
    let exported = "{\"id\":\"a\",\"site\":\"s\"}\n{\"end\":true,\"twins\":1}\n";
    let answers = || [lines(&results(0..2_000)), lines(&results(2_000..TWINS)), lines(exported)];

    let server = Server::start(answers());
    let (code, shown) = on_a_terminal(&operator, &server.url(), &["import", "twins"]);
    assert_eq!(code, Some(0), "{shown}");
    assert!(shown.contains("% 2000 twins ") && shown.contains(" left"), "{shown:?}");
    // The bar's line is cleared at the end.
    let (_, behind) = shown.rsplit_once(" left").unwrap();
    assert!(behind.contains("\u{1b}[2K") && !behind.contains('%'), "{shown:?}");
    let (code, shown) = on_a_terminal(&operator, &server.url(), &["export"]);
    assert!(code == Some(0) && shown.contains('\u{1b}'), "{shown:?}");

    let server = Server::start(answers());
    let ran = operator.run(&server.url(), &["import", "twins"]);
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""));
    let ran = operator.run(&server.url(), &["export"]);
    assert!(ran.code == 0 && !ran.stderr.contains('\u{1b}'), "{ran:?}");
}

#[test]
fn a_person_is_asked_before_an_import_removes_values_and_a_script_is_not() {
    let operator = Operator::new();
    fs::write(operator.path("twins"), "{\"id\":\"a\",\"tags\":{\"shelf\":2}}\n{\"id\":\"b\",\"tags\":{}}\n").unwrap();
    let found = "{\"id\":\"a\",\"status\":200,\"twin\":{\"deviceId\":\"a\",\"tags\":{\"aisle\":4,\"shelf\":1}}}\n\
                 {\"id\":\"b\",\"status\":404,\"code\":\"twin-not-found\"}\n";
    let done = "{\"id\":\"a\",\"status\":200}\n{\"id\":\"b\",\"status\":201}\n";

    let server = Server::start([lines(found)]);
    let (code, shown) = before_a_person(&operator, &server.url(), &["import", "twins"], Some(""));
    assert_eq!(code, Some(2), "{shown}");
    for said in [
        "would remove 1 values that are not in the file from 1 twins, such as tags/aisle of a",
        "`twinctl twin apply twins`",
        "nothing was imported",
    ] {
        assert!(shown.contains(said), "{said}: {shown}");
    }
    let asked = server.asked();
    assert_eq!((asked.line.as_str(), asked.body.lines().count()), ("POST /api/v1/twins:batchGet", 2));

    let server = Server::start([lines(found), lines(done)]);
    let (code, shown) = before_a_person(&operator, &server.url(), &["import", "twins"], Some("y"));
    assert_eq!(code, Some(0), "{shown}");
    server.asked();
    assert_eq!(server.asked().line, "POST /api/v1/imports");

    let server = Server::start([lines(done)]);
    assert_eq!(operator.run(&server.url(), &["import", "twins"]).code, 0);
    assert_eq!(server.asked().line, "POST /api/v1/imports");

    let server = Server::start([lines(done)]);
    let (code, shown) = before_a_person(&operator, &server.url(), &["twin", "import", "twins", "--yes"], Some("n"));
    assert_eq!((code, server.asked().line.as_str()), (Some(0), "POST /api/v1/imports"), "{shown}");
}

/// Runs a command on a terminal at which `typed` is entered. Returns its exit code, and whether it prompted for
/// confirmation.
fn answering(node: &LiveNode, words: &str, typed: &str) -> (Option<i32>, bool) {
    let (code, shown) = before_a_person(&node.operator, node.url(), &words.split(' ').collect::<Vec<_>>(), Some(typed));
    (code, shown.contains("[y/N]"))
}

#[test]
fn yes_answers_the_prompts_of_all_commands() {
    let node = with_folder("../../examples/chain");
    let asks_without_yes = |words: &str| {
        assert_eq!(answering(&node, words, "n"), (Some(1), true), "{words}");
        assert_eq!(answering(&node, &format!("--yes {words}"), "n"), (Some(0), false), "{words}");
    };
    asks_without_yes("config apply chain");
    node.succeed("change start later --where site='store-3' --tags {\"a\":1} --at 2999-01-01T00:00:00Z");
    node.succeed("change pause later");

    for words in
        ["change resume later --confirm", r#"change start now --where site='store-1' --tags {"b":1} --confirm"#]
    {
        asks_without_yes(words);
    }
}

#[test]
fn only_a_person_or_discard_accepts_a_loss() {
    let node = with_folder("../../examples/chain");
    crate::config::write(
        &node,
        "probe.toml",
        "[template.probe]\nmessages = { twin = '{/id}', reported.temperature = '/t' }",
    );
    node.succeed(crate::config::APPLY);
    node.post("templates/probe/messages", json!({"id": "store-1-freezer-1", "t": -20}));

    let loosening = r#"twin patch store-1-fridge-1 {"tags":{"limit":40}}"#;
    for (words, kind) in [
        (loosening, "coverage"),
        ("template delete freezer", "coverage"),
        ("site delete store-1 --cascade", "readings"),
    ] {
        node.fail(&format!("{words} --yes"), 1, &format!("add --discard {kind}"));
        assert_eq!(answering(&node, &format!("{words} --yes"), "y"), (Some(1), false), "{words}");
        assert_eq!(answering(&node, words, "n"), (Some(1), true), "{words}");
    }
    assert_eq!(answering(&node, loosening, "y"), (Some(0), true));
    node.succeed("site delete store-1 --cascade --discard readings");
}

#[test]
fn no_control_character_reaches_a_terminal_and_redirected_csv_and_json_keep_their_bytes() {
    let title = "Dairy\u{1b}[8m\u{202e}";
    let csv = format!("title\r\n{title}\r\n");
    let rows = json!({"columns": ["title"], "items": [{"title": title}]}).to_string();
    let refusal = json!({"code": "invalid", "detail": title}).to_string();
    let operator = Operator::new();

    for (arguments, response) in [
        (&["site", "report", "s", "t"][..], server::json("200 OK", &csv)),
        (&["query", "SELECT title FROM devices", "--csv"], server::json("200 OK", &rows)),
        (&["twin", "get", "a"], server::problem("400 Bad Request", "", &refusal)),
    ] {
        let (_, shown) = before_a_person(&operator, &Server::start([response]).url(), arguments, Some(""));
        assert!(shown.contains("Dairy\u{fffd}[8m\u{fffd}"), "{shown:?}");
    }

    let redirected = |body: &str, arguments: &[&str]| {
        operator.run(&Server::start([server::json("200 OK", body)]).url(), arguments).stdout
    };
    assert_eq!(redirected(&csv, &["site", "report", "s", "t"]), csv);
    assert!(redirected(&rows, &["query", "SELECT title FROM devices", "--json"]).contains('\u{202e}'));
}
