//! Distribution of contents from the node to several boxes, and from there to devices.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::fs::FileExt as _;

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use twin_core::content::{CHUNK_BYTES, ContentId};
use twin_node_harness::http::{Incoming, Request, Response, tcp, unix};
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_local;

use crate::store::{AgentSite, Process, TIMEOUT};

/// A public key generated for this test. `SIGNATURE` is its signature of the bytes `firmware`.
const KEY: &str = "vendor=RWQitcXBj014pK5+MyZuT1bKF61wHNA/VT0Qe+VcZnXZi8DwI9xS9S3V";
const SIGNATURE: &str = "untrusted comment: test
RUQitcXBj014pNuMqbUnOGPsasJzFTVTHpsoKMnTwFfag0FKFNAd8UN4vJQFGouPBgt3feQxH2NT6X9he5oYJD+lS1CLdxz5fQI=
trusted comment: model=esl-29
gfM3FkyQFLeTso6lm7ZjZSSdjJdCVGGvhkp020KxtjhiotNcmISIY4t8T5EZT/uAZfcmvDxqBlMTxjD4L0iWDA==
";

/// Returns the response, even if it is truncated. `request` is a method and a path; `headers` end with a line break.
fn exchange(stream: impl Read + Write, request: &str, headers: &str) -> Response {
    Request::new(request).header_lines(headers).body("").open(stream).map_or_default(Incoming::finish_partial)
}

fn remote(address: SocketAddr, request: &str, headers: &str) -> Response {
    exchange(tcp(address, TIMEOUT).unwrap(), request, headers)
}

fn local(store: &AgentSite, state_dir: &str, request: &str) -> Response {
    exchange(unix(store.dir.path().join(state_dir).join("agent.sock"), TIMEOUT).unwrap(), request, "")
}

pub(crate) fn rest(store: &AgentSite, method: &str, path: &str, media_type: &str, body: &[u8]) -> Value {
    let (status, body) = store.rest().send(method, path, &[("Content-Type", media_type)], Some(body)).status_and_json();
    assert!((200..300).contains(&status), "{path}: {body}");
    body
}

pub(crate) fn upload(store: &AgentSite, bytes: &[u8]) -> ContentId {
    let id = ContentId::from_slice(digest(&SHA256, bytes).as_ref()).unwrap();
    rest(store, "PUT", &format!("content/{id}?name=a.mp4"), "application/octet-stream", bytes);
    id
}

fn set_rate(store: &AgentSite, rate: Option<u64>) {
    let body = json!({"bytesPerSecond": rate}).to_string();
    rest(store, "PUT", "sites/s1/content-rate", "application/json", body.as_bytes());
}

fn transfers(store: &AgentSite) -> Value {
    rest(store, "GET", "sites/s1/content", "application/json", b"")
}

fn in_state<'a>(transfers: &'a Value, state: &str) -> Vec<&'a Value> {
    transfers["items"].as_array().unwrap().iter().filter(|item| item["state"] == state).collect()
}

/// Starts another box, which serves one screen whose `desired` references `content`.
fn start_box(store: &AgentSite, name: &'static str, content: ContentId) -> (&'static str, SocketAddr, Process) {
    let address = free_local();
    let agent = store.add_box(name, &address.to_string());
    assert_eq!(local(store, name, &format!("PUT /v1/twins/screen-{name}")).status, 204);
    store.desire(&format!("screen-{name}"), json!({"video": format!("content/{content}/a.mp4")}));
    (name, address, agent)
}

#[test]
fn a_content_crosses_the_line_once_although_its_fetcher_is_killed() {
    let mut store = AgentSite::start(&["--content-keys", KEY]);
    let video: Vec<u8> = (0..16 * CHUNK_BYTES + 5).map(|at| (at % 251) as u8).collect();
    let (id, firmware, unnamed) = (upload(&store, &video), upload(&store, b"firmware"), upload(&store, b"secret"));
    set_rate(&store, Some(0));
    let mut boxes = Vec::from(["bs-2", "bs-3", "bs-4"].map(|name| start_box(&store, name, id)));
    let paused = wait_for("three paused transfers", || transfers(&store), |site| in_state(site, "paused").len() == 3);
    assert_eq!((&paused["lineBytes"], &paused["items"][0]["name"]), (&json!(0), &json!("a.mp4")));

    set_rate(&store, Some(120_000));
    let is_under_way = |site: &Value| site["copiedBytes"].as_u64() > Some(0) && in_state(site, "fetching").len() == 1;
    let site = wait_for("a fetcher with followers", || transfers(&store), is_under_way);
    boxes.retain(|(name, ..)| in_state(&site, "fetching")[0]["gateway"] != *name);
    set_rate(&store, None);
    let get = format!("GET /content/{id}/a.mp4");
    for (name, address, _) in &boxes {
        assert!(remote(*address, &get, "").body == video, "{name} sent other bytes");
    }
    // The box `bs-1` serves the video to a local program even though none of its twins references it.
    let get_local = format!("GET /v1/content/{id}");
    assert!(local(&store, "state", &get_local).body == video, "bs-1 sent other bytes");
    let line_bytes = transfers(&store)["lineBytes"].as_u64().unwrap() as usize;
    assert!((video.len()..=video.len() + 4 * CHUNK_BYTES).contains(&line_bytes), "{line_bytes} bytes crossed the line");

    let (name, address) = (boxes[0].0, boxes[0].1);
    let part = remote(address, &get, "Range: bytes=262140-262149\r\n");
    assert_eq!((part.status, &part.body[..]), (206, &video[262_140..262_150]));
    assert_eq!(remote(address, &format!("GET /content/{unnamed}"), "").status, 404);

    // A damaged chunk truncates the response, and is then fetched again from a neighbouring box.
    let file = store.dir.path().join(name).join("content").join(id.to_string());
    std::fs::File::options().write(true).open(file).unwrap().write_all_at(&[255], 15 * CHUNK_BYTES as u64).unwrap();
    let cut = remote(address, &get, "").body;
    assert!(cut.len() < video.len() && video.starts_with(&cut));
    assert!(remote(address, &get, "").body == video, "the damaged chunk was not replaced");

    assert_eq!(local(&store, "state", "PUT /v1/twins/label").status, 204);
    store.desire("label", json!({"firmware": format!("content/{firmware}")}));
    let verified = format!("GET /v1/content/{firmware}?verify=vendor");
    wait_for("the refusal of unsigned firmware", || local(&store, "state", &verified).status, |status| *status == 422);
    rest(&store, "PUT", &format!("content/{firmware}/signature"), "text/plain", SIGNATURE.as_bytes());
    assert_eq!(local(&store, "state", &verified).header("twin-trusted-comment"), Some("model=esl-29"));

    drop(boxes);
    store.stop_node();
    store.restart_agent();
    assert_eq!(local(&store, "state", &verified).body, b"firmware");
    assert!(local(&store, "state", &get_local).body == video, "bs-1 lost the video while offline");
}

#[test]
fn the_box_and_the_node_serve_conditional_requests_and_simple_clients() {
    let store = AgentSite::start(&[]);
    let firmware = vec![7; CHUNK_BYTES + 5];
    let id = upload(&store, &firmware);
    let (_, address, _agent) = start_box(&store, "bs-2", id);
    let node = store.rest();
    let servers =
        [(address, "", String::new()), (node.addr, "/api/v1", format!("Authorization: Bearer {}\r\n", node.token))];
    let own = format!("\"{id}\"");
    let part = "Range: bytes=5-\r\nIf-Range:";
    for (address, prefix, authorization) in servers {
        let get = format!("GET {prefix}/content/{id}");
        wait_for("the content", || remote(address, &get, &authorization).body == firmware, |whole| *whole);
        for (conditions, status) in [
            (format!("{part} {own}"), 206),
            (format!("{part} \"old\""), 200),
            (format!("{part} W/{own}"), 200),
            (format!("{part} Tue, 15 Nov 1994 08:12:31 GMT"), 200),
            (format!("If-None-Match: {own}"), 304),
            (format!("If-None-Match: \"old\", W/{own}\r\nRange: bytes=5-"), 304),
            (format!("If-None-Match: \"old\"\r\nIf-None-Match: {own}"), 304),
            ("If-None-Match: *".to_owned(), 304),
            ("If-None-Match: \"a,*,b\"".to_owned(), 200),
            (format!("If-Match: \"old\", {own}"), 200),
            ("If-Match: *".to_owned(), 200),
            (format!("If-Match: W/{own}"), 412),
            (format!("If-Match: \"old\"\r\nIf-None-Match: {own}"), 412),
        ] {
            let reply = remote(address, &get, &format!("{authorization}{conditions}\r\n"));
            assert_eq!(reply.status, status, "{get}\n{conditions}");
            match status {
                200 => assert!(reply.body == firmware, "{get}\n{conditions}"),
                304 => assert!(reply.body.is_empty() && reply.head.contains(&own), "{}", reply.head),
                _ => assert_eq!(reply.head.contains("immutable"), status == 206, "{}", reply.head),
            }
        }

        let mut stream =
            Request::http_1_0(&get).header_lines(&authorization).write(tcp(address, TIMEOUT).unwrap()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let head = String::from_utf8_lossy(response.strip_suffix(&firmware[..]).expect("the whole file"));
        for header in [&format!("\nContent-Length: {}\r", firmware.len()), "\nContent-Type: "] {
            assert!(head.contains(header), "{head}");
        }
    }
}
