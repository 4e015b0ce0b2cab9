//! Tests of the requests that go over the wire, and of the output that the operator sees.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use twin_testkit::ports::free_local;

use crate::server::{Server, json, problem};
use crate::twinctl::{Operator, TOKEN, command};

const TWIN: &str = r#"{"deviceId":"a","etag":"e1","version":3,"site":"s","connectionState":"Connected","lastActivityTime":null,
"tags":{},"properties":{"desired":{"n":1.0}},"convergence":{"/n":{"state":"applied"},"/m":{"state":"pending"}}}"#;

#[test]
fn an_id_with_every_special_character_goes_out_as_one_segment_encoded_once() {
    let server = Server::start([json("200 OK", TWIN)]);
    let ran = Operator::new().run(&server.url(), &["twin", "get", "a%20#?*!(),:=@$'+"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    let asked = server.asked();
    assert_eq!(asked.line, "GET /api/v1/twins/a%2520%23%3F%2A%21%28%29%2C%3A%3D%40%24%27%2B");
    assert_eq!(asked.header("authorization"), format!("Bearer {TOKEN}"));
}

#[test]
fn a_document_is_indented_for_people_and_untouched_for_scripts() {
    let server = Server::start([json("200 OK", r#"{"z":1.0,"a":{}}"#), json("200 OK", r#"{"z":1.0,"a":{}}"#)]);
    let operator = Operator::new();
    assert_eq!(operator.run(&server.url(), &["twin", "get", "a"]).stdout, "{\n  \"z\": 1.0,\n  \"a\": {}\n}\n");
    let at = operator.run(&server.url(), &["--json", "twin", "get", "a", "--at", "desired/x"]);
    assert_eq!(at.stdout, "{\"z\":1.0,\"a\":{}}\n");
    server.asked();
    assert_eq!(server.asked().line, "GET /api/v1/twins/a/desired/x");
}

#[test]
fn patch_is_sent_verbatim_with_its_precondition() {
    let server = Server::start([json("200 OK", TWIN)]);
    let ran =
        Operator::new().run(&server.url(), &["twin", "patch", "a", r#"{"desired":{"n": 1.0}}"#, "--if-match", "e0"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "a: patched, version 3, etag e1\n"));
    let asked = server.asked();
    assert_eq!(asked.line, "PATCH /api/v1/twins/a");
    assert_eq!(asked.header("content-type"), "application/merge-patch+json");
    assert_eq!(asked.header("if-match"), "\"e0\"");
    assert_eq!(asked.body, r#"{"desired":{"n": 1.0}}"#);
}

#[test]
fn a_change_goes_out_with_its_key_and_waits_for_the_device() {
    let headers = "Content-Type: application/json\r\nWait-Outcome: rejected\r\nIdempotency-Replayed: true\r\n";
    let server = Server::start([crate::server::answer("200 OK", headers, TWIN)]);
    let arguments = ["twin", "patch", "a", "{}", "--idempotency-key", "k:1", "--wait", "applied", "--timeout", "7"];
    let ran = Operator::new().run(&server.url(), &arguments);
    assert_eq!(
        (ran.code, ran.stdout.as_str()),
        (0, "a: patched, rejected, replayed from an earlier request, version 3, etag e1\n")
    );
    let asked = server.asked();
    assert_eq!(asked.line, "PATCH /api/v1/twins/a?wait=applied&timeout=7");
    assert_eq!(asked.header("idempotency-key"), "\"k:1\"");
    let bad = Operator::new().run("http://127.0.0.1:1", &["twin", "put", "a", "--idempotency-key", "a b"]);
    assert_eq!(bad.code, 2, "{bad:?}");
}

#[test]
fn a_twin_is_registered_at_a_site_and_deleted() {
    let server = Server::start([json("201 Created", TWIN), crate::server::answer("204 No Content", "", "")]);
    let operator = Operator::new();
    let put = operator.run(&server.url(), &["twin", "put", "a", "--site", "s", "--if-none-match", "*"]);
    assert_eq!((put.code, put.stdout.as_str()), (0, "a: created, version 3, etag e1\n"));
    let asked = server.asked();
    assert_eq!((asked.line.as_str(), asked.body.as_str()), ("PUT /api/v1/twins/a", r#"{"site":"s"}"#));
    assert_eq!((asked.header("if-none-match"), asked.header("content-type")), ("*", "application/json"));
    let delete = operator.run(&server.url(), &["twin", "delete", "a"]);
    assert_eq!((delete.code, delete.stdout.as_str()), (0, "a: deleted\n"));
    assert_eq!(server.asked().line, "DELETE /api/v1/twins/a");
}

#[test]
fn devices_are_replaced_and_moved_and_move_requires_a_choice_of_desired_values() {
    let series = r#"{"items":[{"name":"door","points":[[1,1]]},{"name":"kept","keep":"P90D","points":[[1,4]]},{"name":"empty","points":[]}]}"#;
    let server =
        Server::start([series, r#"{"omitted":["/fw"]}"#, r#"{"moved":true}"#].map(|body| json("200 OK", body)));
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["device", "replace", "a", "b"]);
    assert_eq!(
        ran.stdout,
        "a: replaced by b\nthe points of series door were discarded, because it has no `keep`\n\
         desired/fw was not copied: one of the twins has no tags.model, so the devices may be different models\n",
        "{ran:?}"
    );
    assert_eq!(server.asked().line, "GET /api/v1/twins/a/series");
    assert_eq!(server.asked().line, "POST /api/v1/twins/a/replace");
    let ran = operator.run(&server.url(), &["device", "move", "a", "--site", "s"]);
    assert!(ran.code == 2 && ran.stderr.contains("--keep-desired"), "{ran:?}");
    let ran = operator.run(&server.url(), &["device", "move", "a", "--site", "s", "--desired", r#"{"desired":{}}"#]);
    assert!(ran.code == 2 && ran.stderr.contains("ambiguous"), "{ran:?}");
    let ran = operator.run(&server.url(), &["device", "move", "a", "--site", "s", "--desired", r#"{"price":1.10}"#]);
    assert_eq!(ran.stdout, "a: moved to site s\n", "{ran:?}");
    assert_eq!(server.asked().body, r#"{"site":"s","desired":{"price":1.10},"keepDesired":false}"#);
}

#[test]
fn a_device_of_azures_sdk_gets_its_connection_string() {
    let made = || json("200 OK", r#"{"id":"lamp-7","site":"s","key":"a2V5"}"#);
    let server = Server::start([made(), made(), made()]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["azure", "device", "lamp-7", "--site", "s"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "HostName=127.0.0.1;DeviceId=lamp-7;SharedAccessKey=a2V5\n"));
    let asked = server.asked();
    assert_eq!((asked.line.as_str(), asked.body.as_str()), ("POST /api/v1/sites/s/mqtt-devices", r#"{"id":"lamp-7"}"#));
    // `twinctl device put` is the same command under a vendor-neutral name.
    let plain = operator.run(&server.url(), &["device", "put", "lamp-7", "--site", "s"]);
    assert_eq!((plain.code, plain.stdout.as_str()), (0, ran.stdout.as_str()));
    let asked_plain = server.asked();
    assert_eq!((asked_plain.line.as_str(), asked_plain.body.as_str()), (asked.line.as_str(), asked.body.as_str()));
    let named = operator.run(&server.url(), &["azure", "device", "lamp-7", "--host", "twins.example"]).stdout;
    assert!(named.starts_with("HostName=twins.example;"), "{named}");
}

#[test]
fn device_put_says_that_a_deleted_devices_key_was_replaced() {
    let made = || json("200 OK", r#"{"id":"lamp-7","site":"default","key":"a2V5","keyReplaced":true}"#);
    let server = Server::start([made(), made()]);
    let operator = Operator::new();
    let ran = operator.run(&server.url(), &["device", "put", "lamp-7"]);
    assert!(ran.stderr.contains("new random key") && ran.stdout.lines().count() == 1, "{ran:?}");
    let ran = operator.run(&server.url(), &["--json", "device", "put", "lamp-7"]);
    assert!(ran.stdout.contains(r#""keyReplaced":true"#), "{ran:?}");
}

#[test]
fn device_certificate_is_sent_as_pem_and_private_key_is_never_sent() {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new(vec!["lamp-7".into()]).unwrap().self_signed(&key).unwrap();
    let (folder, pem) = (tempfile::tempdir().unwrap(), certificate.pem().replace("\r\n", "\n"));
    let operator = Operator::new();
    let add = |url: &str, bytes: &[u8]| {
        let file = folder.path().join("lamp-7.crt");
        std::fs::write(&file, bytes).unwrap();
        operator.run(url, &["azure", "device", "lamp-7", "--x509", file.to_str().unwrap()])
    };
    for bytes in [pem.clone().into_bytes(), format!("\u{feff}{pem}").into_bytes(), certificate.der().to_vec()] {
        let server = Server::start([json("200 OK", r#"{"id":"lamp-7","site":"default","certificateSha256":"00"}"#)]);
        let ran = add(&server.url(), &bytes);
        assert_eq!((ran.code, ran.stdout.as_str()), (0, "HostName=127.0.0.1;DeviceId=lamp-7;x509=true\n"), "{ran:?}");
        let asked: serde_json::Value = serde_json::from_str(&server.asked().body).unwrap();
        let sent = CertificateDer::from_pem_slice(asked["certificate"].as_str().unwrap().as_bytes()).unwrap();
        assert_eq!(sent, *certificate.der());
    }
    // Nothing listens on this port: each file must be refused before any request is sent.
    for bytes in [key.serialize_pem().into_bytes(), key.serialize_der(), vec![b'x'; 70_000], vec![0xC0; 9]] {
        let ran = add("http://127.0.0.1:1", &bytes);
        assert!(ran.code == 2 && ran.stderr.contains("lamp-7.crt"), "{ran:?}");
    }
}

#[test]
fn a_back_office_of_azures_sdk_gets_its_connection_string() {
    let made = r#"{"name":"office","scope":"steer","createdAt":"t","expiresAt":null,"expired":false,"azureSite":"s","token":"a2V5"}"#;
    let server = Server::start([json("201 Created", made)]);
    let operator = Operator::new();
    let ask = ["azure", "policy", "office", "--scope", "steer", "--site", "s", "--expires-in", "1h"];
    let ran = operator.run(&server.url(), &ask);
    let connection = "HostName=127.0.0.1;SharedAccessKeyName=office;SharedAccessKey=a2V5\n";
    assert_eq!((ran.code, ran.stdout.as_str()), (0, connection));
    let asked = server.asked();
    let body = r#"{"name":"office","scope":"steer","expiresInSeconds":3600,"azureSite":"s"}"#;
    assert_eq!((asked.line.as_str(), asked.body.as_str()), ("POST /api/v1/tokens", body));

    let server = Server::start([json("201 Created", made)]);
    let ran = operator.run(&server.url(), &[&ask[..], &["--out", "office.policy"]].concat());
    assert!(ran.code == 0 && !ran.stdout.contains("a2V5"), "{ran:?}");
    let file = operator.path("office.policy");
    assert_eq!(std::fs::read_to_string(&file).unwrap().trim(), connection.trim());
    assert_eq!(std::os::unix::fs::PermissionsExt::mode(&file.metadata().unwrap().permissions()) & 0o777, 0o600);
}

#[test]
fn aws_thing_certificate_is_registered_and_revoked() {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new(vec!["lamp-8".into()]).unwrap().self_signed(&key).unwrap();
    let (folder, operator) = (tempfile::tempdir().unwrap(), Operator::new());
    let file = folder.path().join("lamp-8.crt");
    std::fs::write(&file, certificate.pem()).unwrap();
    let made = json("200 OK", r#"{"id":"lamp-8","site":"s","certificateSha256":"0a0b"}"#);
    let server = Server::start([made, crate::server::answer("204 No Content", "", "")]);
    let thing = ["aws", "thing", "lamp-8", "--certificate", file.to_str().unwrap(), "--site", "s", "--all-things"];
    let ran = operator.run(&server.url(), &thing);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "0a0b\n"), "{ran:?}");
    let asked = server.asked();
    let body: serde_json::Value = serde_json::from_str(&asked.body).unwrap();
    assert_eq!(asked.line, "POST /api/v1/sites/s/aws-things");
    assert_eq!((&body["id"], &body["allThings"]), (&"lamp-8".into(), &true.into()));
    let ran = operator.run(&server.url(), &["aws", "revoke", "0a0b", "--site", "s"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "0a0b: revoked\n"), "{ran:?}");
    assert_eq!(server.asked().line, "DELETE /api/v1/sites/s/aws-certificates/0a0b");
}

#[test]
fn a_list_follows_its_pages_to_the_end() {
    let pages = || {
        let first = format!(r#"{{"twins":[{},{}],"next":"x+/"}}"#, TWIN.replace('\n', ""), TWIN.replace('\n', ""));
        [json("200 OK", &first), json("200 OK", &format!(r#"{{"twins":[{}],"next":null}}"#, TWIN.replace('\n', "")))]
    };
    let operator = Operator::new();
    let server = Server::start(pages());
    let ran = operator.run(&server.url(), &["twin", "ls", "--site", "s"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(ran.stdout.lines().nth(1), Some("a     s     3        Connected  -              1"));
    assert_eq!(ran.stdout.lines().count(), 4);
    assert_eq!(server.asked().line, "GET /api/v1/twins?site=s");
    assert_eq!(server.asked().line, "GET /api/v1/twins?site=s&cursor=x%2B%2F");
    let server = Server::start(pages());
    let ran = operator.run(&server.url(), &["twin", "ls", "--json"]);
    assert_eq!(ran.stdout.lines().filter(|line| *line == TWIN.replace('\n', "")).count(), 3);
}

#[test]
fn a_method_is_called_with_its_payload_and_timeout() {
    let server = Server::start([json("200 OK", r#"{"status":200,"payload":{"ok":true}}"#)]);
    let arguments =
        ["--json", "twin", "call", "a", "blink/led", r#"{"n": 2.0}"#, "--timeout", "7", "--idempotency-key", "k-1"];
    let ran = Operator::new().run(&server.url(), &arguments);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "{\"status\":200,\"payload\":{\"ok\":true}}\n"));
    let asked = server.asked();
    assert_eq!(asked.line, "POST /api/v1/twins/a/methods/blink%2Fled");
    assert_eq!(asked.body, r#"{"payload":{"n": 2.0},"timeoutSeconds":7}"#);
    assert_eq!(asked.header("idempotency-key"), "\"k-1\"");
}

#[test]
fn a_message_is_sent_with_its_idempotency_key() {
    let server = Server::start([json("202 Accepted", r#"{"id":"1"}"#)]);
    let ran = Operator::new().run(&server.url(), &["behaviour", "send", "a", "m", "1", "--idempotency-key", "k-1"]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    let asked = server.asked();
    assert_eq!(asked.line, "POST /api/v1/twins/a/messages/m");
    assert_eq!(asked.header("idempotency-key"), "\"k-1\"");
}

#[test]
fn a_refusal_is_readable_and_exits_with_1() {
    let body = r#"{"title":"Document rule","status":422,"code":"document-rule","rule":"depth","detail":"too deep",
        "pointer":"/desired/a","limit":10}"#;
    let busy = r#"{"title":"Busy","code":"busy","detail":"busy: bytes"}"#;
    let server = Server::start([
        problem("422 Unprocessable Content", "", body),
        problem("429 Too Many Requests", "Retry-After: 3\r\n", busy),
    ]);
    let operator = Operator::new();
    let rule = operator.run(&server.url(), &["twin", "patch", "a", "{}"]);
    assert_eq!((rule.code, rule.stdout.as_str()), (1, ""));
    assert_eq!(
        rule.stderr,
        "twinctl: refused: 422 Document rule [document-rule: depth]\n  too deep\n  at     /desired/a\n  limit  10\n"
    );
    let busy = operator.run(&server.url(), &["site", "ls"]);
    assert_eq!(busy.code, 1);
    assert!(busy.stderr.ends_with("retry  after 3 s\n"), "{busy:?}");
}

#[test]
fn the_refusals_of_a_move_or_a_handover_are_retried_where_that_is_safe() {
    let moving = || problem("429 Too Many Requests", "", r#"{"code":"busy"}"#);
    let in_doubt = || problem("503 Service Unavailable", "", r#"{"code":"unavailable"}"#);
    for (command, refusal, code) in [
        (&["cell", "delete", "a"][..], moving(), 0),
        (&["--json", "twin", "get", "a"], in_doubt(), 0),
        (&["cell", "delete", "a"], problem("503 Service Unavailable", "", r#"{"code":"no-active-node"}"#), 0),
        (&["cell", "delete", "a"], in_doubt(), 1),
    ] {
        let server = Server::start([refusal, json("200 OK", "{}")]);
        let ran = Operator::new().run(&server.url(), command);
        assert_eq!(ran.code, code, "{command:?}: {ran:?}");
    }
}

#[test]
fn malformed_response_exits_with_1() {
    let server = Server::start([json("200 OK", "[]")]);
    let ran = Operator::new().run(&server.url(), &["site", "ls"]);
    assert_eq!(ran.code, 1);
    assert!(ran.stderr.contains("unexpected response from"), "{ran:?}");
}

#[test]
fn unreachable_node_exits_with_3() {
    let address = free_local();
    let ran = Operator::new().run(&format!("http://{address}"), &["twin", "patch", "a", "{}"]);
    assert_eq!(ran.code, 3);
    assert!(ran.stderr.contains("can't reach") && !ran.stderr.contains("unknown"), "{ran:?}");
}

#[test]
fn unanswered_write_is_reported_as_unknown_outcome() {
    let server = Server::start([String::new(), String::new()]);
    let operator = Operator::new();
    let change = operator.run(&server.url(), &["twin", "patch", "a", "{}"]);
    assert_eq!(change.code, 3);
    assert!(change.stderr.contains("whether the request took effect is unknown"), "{change:?}");
    let read = operator.run(&server.url(), &["twin", "get", "a"]);
    assert_eq!(read.code, 3);
    assert!(!read.stderr.contains("unknown"), "{read:?}");
}

#[test]
fn usage_error_exits_with_2_and_sends_no_request() {
    let operator = Operator::new();
    let url = "http://127.0.0.1:9";
    for arguments in [
        &["twin", "patch", "a", "{not json"][..],
        &["twin", "get", ".."],
        &["twin", "patch", "a", "@missing.json"],
        &["site", "set", "s", "--enrolment", "closed"],
        &["twin", "put", "a", "{}", "--at", "tags", "--site", "s"],
        &["fleet", "ls"],
    ] {
        let ran = operator.run(url, arguments);
        assert_eq!((ran.code, ran.stdout.as_str()), (2, ""), "{arguments:?}: {ran:?}");
    }
    assert_eq!(operator.run("http://192.0.2.1:80", &["site", "ls"]).code, 2, "a token in the clear");
    let mut without_ca = command(&operator.path(""));
    without_ca.env("SSL_CERT_FILE", "missing.pem").args([
        "--url",
        "https://127.0.0.1:9",
        "--token-file",
        "admin.token",
    ]);
    assert_eq!(without_ca.args(["site", "ls"]).output().unwrap().status.code(), Some(2), "https without any CA");
}

#[test]
fn address_and_token_also_come_from_the_environment() {
    let server = Server::start([json("200 OK", r#"{"sites":[]}"#)]);
    let operator = Operator::new();
    let run = |set: bool| {
        let mut command = command(&operator.path(""));
        if set {
            command.env("TWINMESH_URL", server.url()).env("TWINMESH_TOKEN_FILE", operator.path("admin.token"));
        }
        command.args(["site", "ls"]).output().unwrap().status.code()
    };
    assert_eq!(run(false), Some(2));
    assert_eq!(run(true), Some(0));
    assert_eq!(server.asked().header("authorization"), format!("Bearer {TOKEN}"));
}

#[test]
fn sites_and_gateways_are_shown_with_link_and_backlog() {
    let site = r#"{"id":"s","enrolment":"open","cell":1,"epoch":2,"gateways":[
        {"name":"g1","createdAt":"t","connected":true,"link":"tcp","peer":"10.0.0.7:4433","agent":"x","connectedAt":"t","lastSeen":"2026-01-01T00:00:00Z",
         "status":{"uptimeMs":1,"backlogMessages":7,"backlogBytes":50,"backlogBytesMax":200,"deadLetters":0,"devices":120,
           "oldestMessageMs":61500,"loadAverage":0.5,"cpus":4,"roundTripMs":12.34,"packetsSent":9,"packetsLost":0,"rssiDbm":-71,
           "batteryPercent":80,"onBattery":true},"certificateSha256":"ab"},
        {"name":"g2","createdAt":"t","connected":false,"peer":null,"agent":null,"connectedAt":null,"lastSeen":null,"status":null}]}"#;
    let problem = r#"{"kind":"partly-offline","message":"1 of 2 gateways is offline.","remedy":"Check power."}"#;
    let summary = json("200 OK", &format!(r#"{{"sites":[{{"id":"s","twins":{{}},"problems":[{problem}]}}]}}"#));
    let server = Server::start([
        json("200 OK", site),
        summary.clone(),
        json("200 OK", &format!(r#"{{"sites":[{site}]}}"#)),
        summary,
        json("201 Created", site),
        json("200 OK", site),
    ]);
    let operator = Operator::new();
    let show = operator.run(&server.url(), &["site", "show", "s"]).stdout;
    assert!(show.starts_with("site s  enrolment open  cell 1  epoch 2\n"), "{show}");
    assert!(show.contains("g1       tcp   120      7        25%     0             61 s    0.50  12.3 ms  -71 dBm  80% on battery  2026-01-01T00:00:00Z  10.0.0.7:4433  certificate  x"), "{show}");
    assert!(show.contains("g2       down  -        -        -       -"), "{show}");
    let ls = operator.run(&server.url(), &["site", "ls"]).stdout;
    assert!(ls.ends_with("s     open       1     2      2         1          partly-offline\n"), "{ls}");
    assert!(show.ends_with("\nproblem: 1 of 2 gateways is offline.\n"), "{show}");
    let set = operator.run(&server.url(), &["site", "set", "s", "--enrolment", "open"]).stdout;
    assert_eq!(set, "site s: enrolment open, created\n");
    let gateways = operator.run(&server.url(), &["gateway", "ls", "--site", "s", "--json"]).stdout;
    assert_eq!(gateways.matches(r#"{"name":"g"#).count(), 2);
    server.asked();
    assert_eq!(server.asked().line, "GET /api/v1/sites:summary?site=s");
    server.asked();
    server.asked();
    let asked = server.asked();
    assert_eq!((asked.line.as_str(), asked.body.as_str()), ("PUT /api/v1/sites/s", r#"{"enrolment":"open"}"#));
}

#[test]
fn nodes_are_shown_with_their_groups() {
    let node = r#"{"name":"n1","role":"core","http":"127.0.0.1:8080","quic":null,"startedAt":"t","groups":[
        {"group":0,"name":"directory","leader":true,"term":2,"lastLog":10,"applied":9}]}"#;
    let server = Server::start([json("200 OK", &format!(r#"{{"nodes":[{node}]}}"#))]);
    let ran = Operator::new().run(&server.url(), &["node", "ls"]);
    assert!(ran.stdout.contains("n1    core  127.0.0.1:8080  -     t\n"), "{ran:?}");
    assert!(ran.stdout.contains("directory  n1    yes    2     10        9\n"), "{ran:?}");
}

#[test]
fn a_node_is_checked_before_its_restart() {
    let nodes = |survived: u64, states: &[&str]| {
        let node = |(at, state): (usize, &&str)| {
            let name = at + 1;
            let is_needed = survived == 0 && *state != "away";
            format!(r#"{{"name":"n{name}","state":"{state}","voter":true,"needed":{is_needed}}}"#)
        };
        let nodes: Vec<String> = states.iter().enumerate().map(node).collect();
        json("200 OK", &format!(r#"{{"nodes":[{}],"lossesSurvived":{survived}}}"#, nodes.join(",")))
    };
    let check = |answer, name: &str| {
        let ran = Operator::new().run(&Server::start([answer]).url(), &["node", "check", name]);
        (ran.code, ran.stdout + &ran.stderr)
    };
    let whole = || nodes(1, &["active", "standby", "standby"]);
    assert_eq!(check(whole(), "n2"), (0, "node n2: safe to restart\n".to_owned()));
    let cases = [
        (whole(), "n1", 1, "twinctl node drain"),
        (nodes(0, &["active", "standby", "away"]), "n2", 1, "writes stop"),
        (nodes(0, &["active"]), "n1", 1, "the only node"),
        (whole(), "n9", 2, "node n9 not found"),
    ];
    for (answer, name, code, said) in cases {
        let checked = check(answer, name);
        assert!(checked.0 == code && checked.1.contains(said), "{name}: {checked:?}");
    }
    assert_eq!(check(nodes(0, &["active", "standby", "away"]), "n3").0, 0);
}

#[test]
fn a_body_may_be_a_negative_number_and_a_misspelt_option_is_no_body() {
    let server = Server::start([json("200 OK", TWIN)]);
    let operator = Operator::new();
    let put = operator.run(&server.url(), &["twin", "put", "a", "-5", "--at", "desired/offset"]);
    assert_eq!((put.code, put.stdout.as_str()), (0, "a desired/offset: replaced, version 3, etag e1\n"));
    let asked = server.asked();
    assert_eq!((asked.line.as_str(), asked.body.as_str()), ("PUT /api/v1/twins/a/desired/offset", "-5"));
    let misspelt = operator.run(&server.url(), &["twin", "patch", "a", "--if-matches", "{}"]);
    assert_eq!(misspelt.code, 2);
    assert!(misspelt.stderr.contains("--if-matches"), "{misspelt:?}");
}
