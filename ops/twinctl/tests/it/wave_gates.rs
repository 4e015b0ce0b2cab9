//! `--soak` with its default, and `--approve`.

use serde_json::{Value, json as value};

use crate::server::{Server, json, problem};
use crate::twinctl::Operator;

const PREVIEW: &str = r#"{"twins":2,"sites":2,"waves":[],"unchanged":0,"refused":0,"refusals":[],"examples":[],"largest":[],"warnings":["as text"]}"#;
const CHANGE: &str = r#"{"id":"fw","state":"paused","by":"admin","begunAt":"t1","wave":2,"twins":2}"#;

fn content() -> String {
    format!("content/{}", "ab".repeat(32))
}

fn start<'a>(desired: &'a str, options: &'a str) -> Vec<&'a str> {
    ["change", "start", "fw", "--where", "true", "--desired", desired].into_iter().chain(options.split(' ')).collect()
}

fn next_body(server: &Server) -> Value {
    serde_json::from_str(&server.asked().body).unwrap()
}

#[test]
fn only_content_in_several_waves_soaks_by_default() {
    // Escape the slashes, as PHP's JSON encoder does, to check that the content reference is still detected.
    let firmware = value!({"firmware": content()}).to_string().replace('/', r"\/");
    for (desired, options, expected) in [
        (&*firmware, "--wave s", value!(["PT600S", null])),
        (&firmware, "--wave s --settle 2h", value!(["PT600S", null])),
        (&firmware, "--wave s --settle 90s", value!(["PT90S", null])),
        (&firmware, "--wave s --settle 0s", value!([null, null])),
        (&firmware, "--wave s --soak 0s", value!([null, null])),
        (&firmware, "--wave 100%", value!([null, null])),
        (r#"{"price": 2}"#, "--wave s", value!([null, null])),
        (r#"{"price": 2}"#, "--wave s --settle 1s --soak 1h --approve", value!(["PT3600S", true])),
    ] {
        let server = Server::start([json("200 OK", PREVIEW), json("201 Created", CHANGE)]);
        let ran = Operator::new().run(&server.url(), &start(desired, options));
        assert!(ran.code == 0 && ran.stderr.contains("warning: as text"), "{ran:?}");
        server.asked();
        let body = next_body(&server);
        assert_eq!(value!([body["soak"], body["approve"]]), expected, "{options}");
    }
}

#[test]
fn a_list_that_names_content_soaks_by_default() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("list");
    let utf16 = format!("id,firmware\na,{}", content()).encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (list, preview, expected) in [
        (b"id,price\na,2".to_vec(), None, Value::Null),
        (utf16, None, value!("PT600S")),
        (b"PK\x03\x04".to_vec(), Some(r#"{"namesContent":true}"#), value!("PT600S")),
    ] {
        std::fs::write(&file, list).unwrap();
        let server =
            Server::start(preview.into_iter().chain([CHANGE]).map(|body| json("200 OK", body)).collect::<Vec<_>>());
        Operator::new().run(&server.url(), &["change", "start", "fw", "--from", file.to_str().unwrap(), "--wave", "s"]);
        if preview.is_some() {
            assert_eq!(server.asked().line, "POST /api/v1/lists:preview");
        }
        assert_eq!(next_body(&server)["soak"], expected);
    }
}

#[test]
fn the_default_soak_time_is_dropped_only_for_a_change_that_exists_without_one() {
    let firmware = value!({"firmware": content()}).to_string();
    let refusing = |code: &str| {
        let refusal = problem("409 Conflict", "", &value!({"status": 409, "code": code}).to_string());
        Server::start([json("200 OK", PREVIEW), refusal, json("200 OK", CHANGE)])
    };
    let server = refusing("change-exists");
    let ran = Operator::new().run(&server.url(), &start(&firmware, "--wave s"));
    assert!(ran.code == 0 && ran.stderr.contains("warning: the change has no soak time"), "{ran:?}");
    let soaks = [(); 3].map(|()| next_body(&server)["soak"].clone());
    assert_eq!(soaks, [Value::Null, value!("PT600S"), Value::Null]);

    for (code, options) in [("change-exists", "--wave s --soak 10m"), ("nodes-too-old", "--wave s")] {
        assert_eq!(Operator::new().run(&refusing(code).url(), &start(&firmware, options)).code, 1, "{code}");
    }
}

#[test]
fn an_approval_names_the_wave_that_was_shown() {
    let server = Server::start([json("200 OK", CHANGE), json("200 OK", CHANGE)]);
    assert_eq!(Operator::new().run(&server.url(), &["change", "approve", "fw"]).code, 0);
    server.asked();
    assert_eq!(server.asked().line, "POST /api/v1/changes/fw/approve?wave=2");
}
