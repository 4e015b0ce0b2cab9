//! Changes of many twins.

use crate::server::{Server, json, problem};
use crate::twinctl::Operator;

fn change(state: &str, more: &str) -> String {
    format!(
        r#"{{"id":"prices","state":"{state}","by":"admin","madeAt":"t1","wave":2,"waves":[{{"percent":10.0}},{{"percent":100.0}}],"twins":10{more}}}"#
    )
}

const COUNTS: &str =
    r#","counts":{"waiting":0,"pending":1,"delivered":1,"applied":7,"rejected":1,"superseded":0,"gone":0,"away":1}"#;

#[test]
fn a_change_is_begun_as_it_was_typed() {
    let server = Server::start([json("201 Created", &change("preparing", ""))]);
    let operator = Operator::new();
    let start = [
        "change",
        "start",
        "prices",
        "--where",
        "tags.sku = '4711'",
        "--desired",
        r#"{"price": 2.490}"#,
        "--wave",
        "s-1,s-2",
        "--wave",
        "12.5%",
        "--next",
        "98",
        "--halt",
        "2",
        "--at-least",
        "50",
        "--settle",
        "30m",
        "--at",
        "2026-12-24T00:00:00Z",
    ];
    let ran = operator.run(&server.url(), &start);
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (0, "change prices: preparing; `twinctl change watch prices` follows it\n"),
        "{ran:?}"
    );
    let asked = server.asked();
    assert_eq!(asked.line, "POST /api/v1/changes");
    assert_eq!(
        asked.body,
        r#"{"id":"prices","where":"tags.sku = '4711'","desired":{"price": 2.490},"startAt":"2026-12-24T00:00:00Z","waves":[{"sites":["s-1","s-2"]},{"percent":12.5},{"percent":100}],"next":{"appliedPercent":98.0},"halt":{"rejectedPercent":2.0},"atLeast":50,"settle":"PT1800S"}"#
    );
    assert_eq!(
        operator.run(&server.url(), &["change", "start", "x", "--where", "a = 1"]).code,
        2,
        "it changes nothing"
    );
}

#[test]
fn a_change_is_shown_with_its_sites_and_late_twins() {
    let more = format!(
        r#"{COUNTS},"sites":[{{"site":"s-1","wave":1,"twins":10,"counts":{{"applied":7}}}}],"late":[{{"deviceId":"l-1","site":"s-1","gateway":null,"state":"pending"}}]"#
    );
    let list = format!(r#"{{"changes":[{}]}}"#, change("running", ""));
    let server = Server::start([json("200 OK", &change("running", &more)), json("200 OK", &list)]);
    let operator = Operator::new();
    let shown = operator.run(&server.url(), &["change", "show", "prices", "--by-site"]).stdout;
    assert!(shown.starts_with("change prices: running\n") && shown.contains("s-1 (1)  0 "), "{shown}");
    assert!(shown.ends_with("LATE  SITE  GATEWAY  STATE    REASON\nl-1   s-1   -        pending\n"), "{shown}");
    assert_eq!(server.asked().line, "GET /api/v1/changes/prices?by=site");
    let listed = operator.run(&server.url(), &["change", "ls"]).stdout;
    assert_eq!(listed, "CHANGE  STATE    WAVE  TWINS  BY     SINCE\nprices  running  2/2   10     admin  t1\n");
}

#[test]
fn a_change_is_followed_to_its_end_over_a_failover_and_a_pause_is_a_failure() {
    let none = problem("503 Service Unavailable", "", r#"{"title":"Unavailable","code":"unavailable"}"#);
    let paused = change("paused", r#","why":"3 of 50 devices that answered refuse it""#);
    let server = Server::start([
        json("200 OK", &change("running", COUNTS)),
        none,
        json("200 OK", &change("completed", COUNTS)),
        json("200 OK", &paused),
        json("200 OK", &change("cancelled", "")),
    ]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["change", "watch", "prices"]);
    let told = "change prices: running, wave 2/2\nchange prices: completed, wave 2/2\n7 applied, 1 rejected, 2 late\n";
    assert_eq!((ran.code, ran.stdout.as_str()), (0, told), "{ran:?}");
    let ran = operator.run(&server.url(), &["change", "watch", "prices"]);
    assert!(ran.code == 1 && ran.stderr.contains("3 of 50"), "{ran:?}");
    let ran = operator.run(&server.url(), &["change", "cancel", "prices"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "change prices: cancelled\n"));
}

#[test]
fn a_price_list_finds_its_twins_by_site_and_tag_and_names_lines_that_find_none() {
    let listing = change("listing", "");
    let twins = r#"{"columns":[],"items":[{"deviceId":"l-1","site":"s-1","key0":4711},{"deviceId":"l-2","site":"s-1","key0":"4711"},{"deviceId":"l-3","site":"s-2","key0":"9"}],"next":null}"#;
    let listed = format!(
        r#"{{"change":{listing},"refused":1,"faults":[{{"line":2,"deviceId":"l-2","code":"text-for-number","detail":"/price is a number"}}]}}"#
    );
    let good = format!(r#"{{"change":{},"refused":0,"faults":[]}}"#, change("preparing", ""));
    let server = Server::start([
        json("201 Created", &listing),
        json("200 OK", twins),
        json("200 OK", &listed),
        json("200 OK", &listing),
        json("200 OK", &good),
    ]);
    let operator = Operator::new();
    std::fs::write(operator.path("prices.csv"), "site;tags.sku;price;unit.per\ns-1;4711;2,49;kg\ns-2;0815;3;\n")
        .unwrap();
    let ran = operator.run(&server.url(), &["change", "start", "prices", "--from", "prices.csv"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(
        ran.stderr.contains("line 2: l-2: /price is a number")
            && ran.stderr.contains("line 3: there is no twin with s-2 0815"),
        "{ran:?}"
    );
    assert!(ran.stderr.contains("2 lines change no twin") && ran.stderr.contains("change resume prices"), "{ran:?}");
    assert_eq!(server.asked().body, r#"{"id":"prices","list":true}"#);
    assert!(
        server.asked().body.contains("SELECT deviceId, site, tags.sku AS key0 FROM devices WHERE IS_DEFINED(tags.sku)")
    );
    let asked = server.asked();
    assert_eq!(asked.line, "PUT /api/v1/changes/prices/twins?begin=false");
    let lines: Vec<serde_json::Value> = asked.body.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let item = |id: &str| serde_json::json!({"id": id, "desired": {"price": 2.49, "unit": {"per": "kg"}}});
    assert_eq!(lines, [item("l-1"), item("l-2")]);

    std::fs::write(operator.path("ids.csv"), "id,price,tags.row\nl-1,2.49,7\n").unwrap();
    let ran = operator.run(&server.url(), &["change", "start", "prices", "--from", "ids.csv"]);
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (0, "change prices: preparing; `twinctl change watch prices` follows it\n"),
        "{ran:?}"
    );
    server.asked();
    let asked = server.asked();
    assert_eq!(asked.line, "PUT /api/v1/changes/prices/twins?begin=true");
    let line: serde_json::Value = serde_json::from_str(asked.body.trim()).unwrap();
    assert_eq!(line, serde_json::json!({"id": "l-1", "desired": {"price": 2.49}, "tags": {"row": 7}}));
}

#[test]
fn a_change_calls_a_method_and_says_what_failed_and_what_is_unknown() {
    let counts = r#","counts":{"applied":6,"rejected":1,"failed":2,"unknown":1}"#;
    let ended = || json("200 OK", &change("completed", counts));
    let server = Server::start([json("201 Created", &change("preparing", "")), ended(), ended()]);
    let operator = Operator::new();
    let start = ["change", "start", "prices", "--where", "tags.a = 1", "--method", "reboot"];
    let ran = operator.run(&server.url(), &[&start[..], &["--payload", "[1]", "--method-timeout", "1m"]].concat());
    assert_eq!(ran.code, 0, "{ran:?}");
    let body = r#"{"id":"prices","where":"tags.a = 1","method":{"name":"reboot","payload":[1],"timeoutSeconds":60}}"#;
    assert_eq!(server.asked().body, body);
    let ran = operator.run(&server.url(), &["change", "watch", "prices"]);
    assert!(ran.stdout.ends_with("6 applied, 1 rejected, 2 failed, 1 unknown\n"), "{ran:?}");
    let ran = operator.run(&server.url(), &["change", "show", "prices"]);
    assert!(ran.stdout.contains("REJECTED  FAILED  UNKNOWN  GONE"), "{ran:?}");
    assert_eq!(operator.run(&server.url(), &[&start[..], &["--desired", "{}"]].concat()).code, 2);
}

#[test]
fn a_list_for_a_change_that_has_one_is_a_failure_that_tells_the_state() {
    let states = ["scheduled", "running", "completed"];
    let server = Server::start(states.map(|state| json("200 OK", &change(state, ""))));
    let operator = Operator::new();
    std::fs::write(operator.path("new.csv"), "id,price\nl-1,2.49\n").unwrap();
    for state in states {
        let ran = operator.run(&server.url(), &["change", "start", "prices", "--from", "new.csv"]);
        assert_eq!((ran.code, ran.stdout.as_str()), (1, ""), "{ran:?}");
        assert!(ran.stderr.contains("the list was not taken") && ran.stderr.contains(state), "{ran:?}");
        assert_eq!(server.asked().line, "POST /api/v1/changes");
    }
}
