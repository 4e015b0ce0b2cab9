//! Changes of many twins.

use crate::server::{Server, json, problem};
use crate::twinctl::Operator;

fn change(state: &str, more: &str) -> String {
    format!(
        r#"{{"id":"prices","state":"{state}","by":"admin","madeAt":"t1","wave":2,"waves":[{{"percent":10.0}},{{"percent":100.0}}],"twins":10{more}}}"#
    )
}

fn preview(twins: u64, suggestion: &str) -> String {
    let waves = format!(r#"[{{"sites":0,"twins":0}},{{"sites":1,"twins":{twins}}}]"#);
    format!(
        r#"{{"twins":{twins},"sites":1,"waves":{waves},"unchanged":0,"refused":0,"refusals":[],"examples":[],"largest":[],"suggestion":{suggestion}}}"#
    )
}

const COUNTS: &str =
    r#","counts":{"waiting":0,"pending":1,"delivered":1,"applied":7,"rejected":1,"superseded":0,"gone":0,"away":1}"#;

#[test]
fn change_start_sends_its_flags_and_patch_verbatim() {
    let server = Server::start([json("200 OK", &preview(10, "null")), json("201 Created", &change("preparing", ""))]);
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
        "98%",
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
        (0, "change prices: preparing; follow its progress with `twinctl change watch prices`\n"),
        "{ran:?}"
    );
    assert_eq!(ran.stderr, "warning: wave 1 has no twins, so the change will pause there\n");
    assert_eq!(server.asked().line, "POST /api/v1/changes:preview?values=false");
    let asked = server.asked();
    assert_eq!(asked.line, "POST /api/v1/changes");
    assert_eq!(
        asked.body,
        r#"{"id":"prices","where":"tags.sku = '4711'","desired":{"price": 2.490},"startAt":"2026-12-24T00:00:00Z","waves":[{"sites":["s-1","s-2"]},{"percent":12.5},{"percent":100.0}],"next":{"appliedPercent":98.0},"halt":{"rejectedPercent":2.0},"atLeast":50,"settle":"PT1800S"}"#
    );
    assert_eq!(
        operator.run(&server.url(), &["change", "start", "x", "--where", "a = 1"]).code,
        2,
        "a change needs a patch or a method"
    );
}

#[test]
fn a_change_is_shown_with_its_sites_and_late_twins() {
    let more = format!(
        r#"{COUNTS},"sites":[{{"site":"s-1","wave":1,"twins":10,"counts":{{"applied":7}}}}],"late":[{{"deviceId":"l-1","site":"s-1","gateway":null,"state":"pending"}}]"#
    );
    let list = format!(r#"{{"changes":[{}]}}"#, change("running", COUNTS));
    let server = Server::start([json("200 OK", &change("running", &more)), json("200 OK", &list)]);
    let operator = Operator::new();
    let shown = operator.run(&server.url(), &["change", "show", "prices", "--by-site"]).stdout;
    assert!(shown.starts_with("change prices: running\n") && shown.contains("s-1 (1)  0 "), "{shown}");
    assert!(shown.ends_with("LATE  SITE  GATEWAY  STATE    REASON\nl-1   s-1   -        pending\n"), "{shown}");
    assert_eq!(server.asked().line, "GET /api/v1/changes/prices?by=site");
    let listed = operator.run(&server.url(), &["change", "ls"]).stdout;
    assert_eq!(
        listed,
        "CHANGE  STATE    WAVE  TWINS  BY     SINCE  APPLIED\nprices  running  2/2   10     admin  t1     7/10\n"
    );
}

#[test]
fn watch_survives_failover_and_fails_on_pause() {
    let none = problem("503 Service Unavailable", "", r#"{"title":"Unavailable","code":"unavailable"}"#);
    let paused = change("paused", r#","why":"3 of 50 devices that answered refuse it""#);
    let server = Server::start([
        json("200 OK", &change("running", COUNTS)),
        none,
        json("200 OK", &change("completed", &COUNTS.replace(r#""superseded":0"#, r#""superseded":1"#))),
        json("200 OK", &paused),
        json("200 OK", &change("cancelled", "")),
    ]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["change", "watch", "prices"]);
    let told = "change prices: running, wave 2/2\nchange prices: completed, wave 2/2\n7 applied, 1 rejected, 1 late, 1 superseded\n";
    assert_eq!((ran.code, ran.stdout.as_str()), (0, told), "{ran:?}");
    let ran = operator.run(&server.url(), &["change", "watch", "prices"]);
    assert!(ran.code == 1 && ran.stderr.contains("3 of 50"), "{ran:?}");
    let ran = operator.run(&server.url(), &["change", "cancel", "prices"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "change prices: cancelled\n"));
}

#[test]
fn price_list_is_sent_verbatim_and_held_change_fails() {
    let listing = change("listing", "");
    let doubt = r#"{"line":2,"column":"ean","detail":"unclear","options":[{"name":"column","value":"ean=text"}]}"#;
    let outcome = |change: &str, problems: &str| {
        json(
            "200 OK",
            &format!(
                r#"{{"change":{change},"waves":[],"problems":[{problems}],"refused":0,"faults":[],"columns":[]}}"#
            ),
        )
    };
    let server = Server::start([
        json("201 Created", &listing),
        outcome(&listing, doubt),
        json("200 OK", &listing),
        outcome(&change("preparing", ""), ""),
    ]);
    let (operator, list) = (Operator::new(), "id;ean\nl-1;1\n");
    std::fs::write(operator.path("prices.csv"), list).unwrap();
    let start = ["change", "start", "prices", "--from", "prices.csv"];
    let ran = operator.run(&server.url(), &start);
    assert!(
        ran.code == 1
            && ran.stderr.starts_with("line 2, column \"ean\": unclear\n  resolve with --column 'ean=text'\n"),
        "{ran:?}"
    );
    assert_eq!(server.asked().body, r#"{"id":"prices","list":true}"#);
    assert_eq!(server.asked().body, list);
    let ran = operator.run(&server.url(), &[&start[..], &["--column", "ean=text", "--decimal", "comma"]].concat());
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (0, "change prices: preparing; follow its progress with `twinctl change watch prices`\n"),
        "{ran:?}"
    );
    server.asked();
    assert_eq!(server.asked().line, "PUT /api/v1/changes/prices/list?column=ean%3Dtext&decimal=comma");
}

#[test]
fn a_condition_without_twins_is_a_failure_unless_the_change_is_scheduled() {
    let empty = || json("200 OK", &preview(0, r#"{"where":"tags.sku = '4703'","twins":3}"#));
    let absent = problem("404 Not Found", "", r#"{"title":"Not found","code":"change-not-found"}"#);
    let scheduled = change("scheduled", r#","startAt":"2099-01-05T06:00:00.000Z""#);
    let server = Server::start([empty(), absent, empty(), json("201 Created", &scheduled)]);
    let (operator, start) =
        (Operator::new(), ["change", "start", "prices", "--where", "tags.sku = 4703", "--desired", "{}"]);
    let ran = operator.run(&server.url(), &start);
    assert!(ran.code == 1 && ran.stderr.contains(r#""tags.sku = '4703'" matches 3 twins"#), "{ran:?}");
    let ran = operator.run(&server.url(), &[&start[..], &["--at", "2099-01-05T06:00Z"]].concat());
    assert!(ran.code == 0 && ran.stderr.contains("matches no twin"), "{ran:?}");
    assert!(ran.stdout.contains("2099-01-05 06:00:00 UTC, local time"), "{ran:?}");
}

#[test]
fn resume_says_what_comes_next_and_does_nothing_unless_it_is_confirmed() {
    let paused = || json("200 OK", &change("paused", r#","nextWave":{"wave":2,"twins":9,"sites":1}"#));
    let server = Server::start([paused(), paused(), json("200 OK", &change("running", ""))]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["change", "resume", "prices", "--confirm"]);
    assert!(
        ran.code == 1
            && ran.stderr.contains("next: 9 twins in 1 site (wave 2)")
            && ran.stderr.contains("not confirmed"),
        "{ran:?}"
    );
    assert_eq!(operator.run(&server.url(), &["change", "resume", "prices"]).stdout, "change prices: running\n");
}

#[test]
fn method_change_reports_failed_and_unknown_calls() {
    let counts = r#","counts":{"applied":6,"rejected":1,"failed":2,"unknown":1}"#;
    let ended = || json("200 OK", &change("completed", counts));
    let server = Server::start([
        json("200 OK", &preview(10, "null")),
        json("201 Created", &change("preparing", "")),
        ended(),
        ended(),
    ]);
    let operator = Operator::new();
    let start = ["change", "start", "prices", "--where", "tags.a = 1", "--method", "reboot"];
    let ran = operator.run(&server.url(), &[&start[..], &["--payload", "[1]", "--method-timeout", "1m"]].concat());
    assert_eq!(ran.code, 0, "{ran:?}");
    let body = r#"{"id":"prices","where":"tags.a = 1","method":{"name":"reboot","payload":[1],"timeoutSeconds":60.0}}"#;
    server.asked();
    assert_eq!(server.asked().body, body);
    let ran = operator.run(&server.url(), &["change", "watch", "prices"]);
    assert!(ran.stdout.ends_with("6 applied, 1 rejected, 2 failed, 1 unknown\n"), "{ran:?}");
    let ran = operator.run(&server.url(), &["change", "show", "prices"]);
    assert!(ran.stdout.contains("REJECTED  FAILED  UNKNOWN  GONE"), "{ran:?}");
    assert_eq!(operator.run(&server.url(), &[&start[..], &["--desired", "{}"]].concat()).code, 2);
}

#[test]
fn list_for_an_already_started_change_fails_with_its_state() {
    let states = ["scheduled", "running", "completed"];
    let server = Server::start(states.map(|state| json("200 OK", &change(state, ""))));
    let operator = Operator::new();
    std::fs::write(operator.path("new.csv"), "id,price\nl-1,2.49\n").unwrap();
    for state in states {
        let ran = operator.run(&server.url(), &["change", "start", "prices", "--from", "new.csv"]);
        assert_eq!((ran.code, ran.stdout.as_str()), (1, ""), "{ran:?}");
        assert!(ran.stderr.contains("the list was not sent") && ran.stderr.contains(state), "{ran:?}");
        assert_eq!(server.asked().line, "POST /api/v1/changes");
    }
}
