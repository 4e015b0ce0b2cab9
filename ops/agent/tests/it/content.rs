//! Contents on their way from the node to several boxes, and from there to devices.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::os::unix::net::UnixStream;
use std::process::Command;

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use twin_core::content::{CHUNK_BYTES, ContentId};
use twin_testkit::blocking::wait_for;
use twin_testkit::ports::free_local;

use crate::store::{AGENT, Process, Store, TIMEOUT};

/// A key that was made for this test, and its signature of the bytes `firmware`.
const KEY: &str = "vendor=RWQitcXBj014pK5+MyZuT1bKF61wHNA/VT0Qe+VcZnXZi8DwI9xS9S3V";
const SIGNATURE: &str = "untrusted comment: test
RUQitcXBj014pNuMqbUnOGPsasJzFTVTHpsoKMnTwFfag0FKFNAd8UN4vJQFGouPBgt3feQxH2NT6X9he5oYJD+lS1CLdxz5fQI=
trusted comment: model=esl-29
gfM3FkyQFLeTso6lm7ZjZSSdjJdCVGGvhkp020KxtjhiotNcmISIY4t8T5EZT/uAZfcmvDxqBlMTxjD4L0iWDA==
";

struct Reply {
    status: u16,
    head: String,
    body: Vec<u8>,
}

/// `request` is a method and a path; `headers` end with a line break.
fn exchange(mut stream: impl Read + Write, request: &str, headers: &str, body: &[u8]) -> Reply {
    let head = format!(
        "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n{headers}\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut response = Vec::new();
    // An aborted response is returned as far as it came.
    drop(stream.read_to_end(&mut response));
    let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").map_or(response.len(), |at| at + 4);
    let head = String::from_utf8_lossy(&response[..end]).to_lowercase();
    Reply { status: head.get(9..12).map_or(0, |status| status.parse().unwrap()), head, body: response[end..].to_vec() }
}

fn tcp(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

fn local(store: &Store, state_dir: &str, request: &str) -> Reply {
    let stream = UnixStream::connect(store.dir.path().join(state_dir).join("agent.sock")).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    exchange(stream, request, "", b"")
}

fn rest(store: &Store, method: &str, path: &str, media_type: &str, body: &[u8]) -> Value {
    let (address, token) = store.rest_access();
    let headers = format!("Authorization: Bearer {token}\r\nContent-Type: {media_type}\r\n");
    let reply = exchange(tcp(address), &format!("{method} /api/v1/{path}"), &headers, body);
    assert!((200..300).contains(&reply.status), "{path}: {}", String::from_utf8_lossy(&reply.body));
    serde_json::from_slice(&reply.body).unwrap_or_default()
}

fn upload(store: &Store, bytes: &[u8]) -> ContentId {
    let id = ContentId::from_slice(digest(&SHA256, bytes).as_ref()).unwrap();
    rest(store, "PUT", &format!("content/{id}?name=a.mp4"), "application/octet-stream", bytes);
    id
}

fn set_rate(store: &Store, rate: Option<u64>) {
    let body = json!({"bytesPerSecond": rate}).to_string();
    rest(store, "PUT", "sites/s1/content-rate", "application/json", body.as_bytes());
}

fn transfers(store: &Store) -> Value {
    rest(store, "GET", "sites/s1/content", "application/json", b"")
}

fn in_state<'a>(transfers: &'a Value, state: &str) -> Vec<&'a Value> {
    transfers["items"].as_array().unwrap().iter().filter(|item| item["state"] == state).collect()
}

/// Starts another box, which serves one screen that names a content.
fn start_box(store: &Store, name: &'static str, content: ContentId) -> (&'static str, SocketAddr, Process) {
    let (credentials, address) = (format!("{name}.json"), free_local());
    std::fs::write(store.dir.path().join(&credentials), store.client().add_gateway("s1", name).unwrap()).unwrap();
    let mut command = Command::new(AGENT);
    command.args(["--credentials", &credentials, "--state-dir", name, "--nodes", &store.quic.to_string()]);
    command.args(["--content-listen", &address.to_string()]).current_dir(store.dir.path()).env("RUST_LOG", "error");
    let mut agent = Process::start(&mut command);
    assert!(agent.line().contains(r#""event":"ready""#));
    assert_eq!(local(store, name, &format!("PUT /v1/twins/screen-{name}")).status, 204);
    store.desire(&format!("screen-{name}"), json!({"video": format!("content/{content}/a.mp4")}));
    (name, address, agent)
}

#[test]
fn a_content_crosses_the_line_once_although_its_fetcher_is_killed() {
    let mut store = Store::start(&["--content-keys", KEY]);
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
        assert!(exchange(tcp(*address), &get, "", b"").body == video, "{name} sent other bytes");
    }
    // No twin of this box names the video.
    let get_local = format!("GET /v1/content/{id}");
    assert!(local(&store, "state", &get_local).body == video, "bs-1 sent other bytes");
    let line_bytes = transfers(&store)["lineBytes"].as_u64().unwrap() as usize;
    assert!((video.len()..=video.len() + 4 * CHUNK_BYTES).contains(&line_bytes), "{line_bytes} bytes crossed the line");

    let (name, address) = (boxes[0].0, boxes[0].1);
    let part = exchange(tcp(address), &get, "Range: bytes=262140-262149\r\n", b"");
    assert_eq!((part.status, &part.body[..]), (206, &video[262_140..262_150]));
    assert_eq!(exchange(tcp(address), &format!("GET /content/{unnamed}"), "", b"").status, 404);

    // A damaged chunk ends the response, and is replaced from a neighbour.
    let file = store.dir.path().join(name).join("content").join(id.to_string());
    std::fs::File::options().write(true).open(file).unwrap().write_all_at(&[255], 15 * CHUNK_BYTES as u64).unwrap();
    let cut = exchange(tcp(address), &get, "", b"").body;
    assert!(cut.len() < video.len() && video.starts_with(&cut));
    assert!(exchange(tcp(address), &get, "", b"").body == video, "the damaged chunk was not replaced");

    assert_eq!(local(&store, "state", "PUT /v1/twins/label").status, 204);
    store.desire("label", json!({"firmware": format!("content/{firmware}")}));
    let verified = format!("GET /v1/content/{firmware}?verify=vendor");
    wait_for("the refusal of unsigned firmware", || local(&store, "state", &verified).status, |status| *status == 422);
    rest(&store, "PUT", &format!("content/{firmware}/signature"), "text/plain", SIGNATURE.as_bytes());
    assert!(local(&store, "state", &verified).head.contains("twin-trusted-comment: model=esl-29"));

    drop(boxes);
    store.stop_node();
    store.restart_agent();
    assert_eq!(local(&store, "state", &verified).body, b"firmware");
    assert!(local(&store, "state", &get_local).body == video, "bs-1 lost the video while offline");
}

#[test]
fn the_box_and_the_node_serve_conditional_requests_and_simple_clients() {
    let store = Store::start(&[]);
    let firmware = vec![7; CHUNK_BYTES + 5];
    let id = upload(&store, &firmware);
    let (_, address, _agent) = start_box(&store, "bs-2", id);
    let (node, token) = store.rest_access();
    let servers = [(address, "", String::new()), (node, "/api/v1", format!("Authorization: Bearer {token}\r\n"))];
    let own = format!("\"{id}\"");
    let part = "Range: bytes=5-\r\nIf-Range:";
    for (address, prefix, authorization) in servers {
        let get = format!("GET {prefix}/content/{id}");
        wait_for("the content", || exchange(tcp(address), &get, &authorization, b"").body == firmware, |whole| *whole);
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
            let reply = exchange(tcp(address), &get, &format!("{authorization}{conditions}\r\n"), b"");
            assert_eq!(reply.status, status, "{get}\n{conditions}");
            match status {
                200 => assert!(reply.body == firmware, "{get}\n{conditions}"),
                304 => assert!(reply.body.is_empty() && reply.head.contains(&own), "{}", reply.head),
                _ => assert_eq!(reply.head.contains("immutable"), status == 206, "{}", reply.head),
            }
        }

        let mut stream = tcp(address);
        stream.write_all(format!("{get} HTTP/1.0\r\n{authorization}\r\n").as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let head = String::from_utf8_lossy(response.strip_suffix(&firmware[..]).expect("the whole file"));
        for header in [&format!("\nContent-Length: {}\r", firmware.len()), "\nContent-Type: "] {
            assert!(head.contains(header), "{head}");
        }
    }
}
