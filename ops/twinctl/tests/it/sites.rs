//! Tests the paginated site list, and site moves.

use crate::server::{Server, json, problem};
use crate::twinctl::Operator;

fn page(id: &str, next: &str) -> String {
    let site = format!(r#"{{"id":"{id}","enrolment":"open","cell":1,"epoch":2,"gateways":[]}}"#);
    json("200 OK", &format!(r#"{{"sites":[{site}],"next":{next}}}"#))
}

#[test]
fn all_pages_are_shown() {
    let server = Server::start([page("a", "\"a\""), page("b", "null")]);
    let ran = Operator::new().run(&server.url(), &["site", "ls"]);
    assert!(ran.stdout.contains("\na ") && ran.stdout.contains("\nb "), "{ran:?}");
    assert_eq!(server.asked().line, "GET /api/v1/sites?limit=1000");
    assert_eq!(server.asked().line, "GET /api/v1/sites?limit=1000&cursor=a");
}

/// A response with the site in this cell, possibly moving to another.
fn placed(cell: &str, moving: &str, reason: &str) -> String {
    let place = format!(r#"{{"cell":"{cell}","node":"n2","since":null,"moving":{moving},"reason":{reason}}}"#);
    json("200 OK", &format!(r#"{{"id":"store","enrolment":"open","cell":1,"epoch":2,"place":{place},"gateways":[]}}"#))
}

#[test]
fn site_move_waits_and_reports_the_outcome() {
    let busy = problem("429 Too Many Requests", "Retry-After: 1\r\n", r#"{"code":"busy","detail":"it moves"}"#);
    let moving = || placed("first", "\"berlin\"", "null");
    let begins = || [placed("first", "null", "null"), moving(), moving(), busy.clone()];
    let server = Server::start(begins().into_iter().chain([placed("berlin", "null", "\"nearer\"")]));
    let move_it = ["site", "move", "store", "--cell", "berlin", "--reason", "nearer"];
    let ran = Operator::new().run(&server.url(), &move_it);
    assert!(ran.code == 0 && ran.stdout == "site store: is now in cell berlin, led by n2\n", "{ran:?}");
    server.asked();
    let asked = server.asked();
    assert_eq!(asked.line, "PUT /api/v1/sites/store");
    assert_eq!(asked.body, r#"{"place":{"cell":"berlin","reason":"nearer"}}"#);

    let stayed = placed("first", "null", "\"stayed: berlin has no majority\"");
    let server = Server::start(begins().into_iter().chain([stayed]));
    let ran = Operator::new().run(&server.url(), &move_it);
    assert!(ran.code == 1 && ran.stderr.contains("is in cell first: stayed: berlin has no majority"), "{ran:?}");
}

#[test]
fn all_from_moves_sites_except_default_to_the_emptiest_cell() {
    let cell = |name: &str, sites: u8| format!(r#"{{"name":"{name}","leader":"n1","nodes":["n1"],"sites":{sites}}}"#);
    let cells = format!(r#"{{"cells":[{},{},{}]}}"#, cell("first", 2), cell("rome", 5), cell("berlin", 1));
    let site = |id: &str| format!(r#"{{"id":"{id}","enrolment":"open","cell":1,"epoch":2,"gateways":[]}}"#);
    let sites = format!(r#"{{"sites":[{},{}],"next":null}}"#, site("default"), site("store"));
    let moved =
        [placed("first", "null", "null"), placed("first", "\"berlin\"", "null"), placed("berlin", "null", "null")];
    let server = Server::start([json("200 OK", &cells), json("200 OK", &sites)].into_iter().chain(moved));
    let ran = Operator::new().run(&server.url(), &["site", "move", "--all-from", "first"]);
    assert!(ran.code == 0 && ran.stdout.ends_with("cell first: 1 sites moved\n"), "{ran:?}");
    let asked: Vec<String> = (0..4).map(|_| server.asked().line).collect();
    assert_eq!(asked[1], "GET /api/v1/sites?cell=first&limit=1000");
    assert_eq!(asked[3], "PUT /api/v1/sites/store");
}

#[test]
fn auto_keeps_the_current_cell_or_the_target_of_a_running_move() {
    let auto = ["site", "move", "store", "--auto"];
    let sent_place = |server: &Server| {
        server.asked();
        let asked = server.asked();
        assert_eq!(asked.line, "PUT /api/v1/sites/store");
        serde_json::from_str::<serde_json::Value>(&asked.body).unwrap()["place"].clone()
    };
    let server = Server::start([placed("rome", "null", "null"), placed("rome", "null", "null")]);
    let ran = Operator::new().run(&server.url(), &auto);
    let told = "site store: stays in cell rome, led by n2; automatic placement will move it to the nearest cell\n";
    assert!(ran.code == 0 && ran.stdout == told, "{ran:?}");
    assert_eq!(sent_place(&server), serde_json::json!({"cell": "rome", "auto": true}));

    // `--auto` does not cancel a move in progress, and automatic placement may have moved the site again by the next
    // poll.
    let moving = || placed("rome", "\"berlin\"", "null");
    let server = Server::start([moving(), moving(), placed("tokyo", "null", "null")]);
    let ran = Operator::new().run(&server.url(), &auto);
    assert!(ran.code == 0 && ran.stdout.starts_with("site store: is now in cell tokyo"), "{ran:?}");
    assert_eq!(sent_place(&server), serde_json::json!({"cell": "berlin", "auto": true}));
}

#[test]
fn site_list_names_the_cell_if_there_are_several() {
    let site = r#"{"id":"s","enrolment":"open","cell":2,"epoch":7,"gateways":[],"place":{"cell":"berlin"}}"#;
    let server = Server::start([json("200 OK", &format!(r#"{{"sites":[{site}]}}"#))]);
    let ran = Operator::new().run(&server.url(), &["site", "ls"]);
    assert!(ran.code == 0 && ran.stdout.contains("berlin"), "{ran:?}");
}
