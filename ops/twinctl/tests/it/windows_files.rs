//! Text files as Notepad and PowerShell save them.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use crate::server::{Server, json, lines};
use crate::twinctl::{Operator, command};

/// Encodes a text as UTF-8 with a byte-order mark, UTF-16LE, UTF-16BE and Windows-1252.
fn saved(text: &str) -> [Vec<u8>; 4] {
    let text = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{text}");
    let utf_16 = |bytes_of: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes_of).collect();
    [
        marked.clone().into_bytes(),
        utf_16(u16::to_le_bytes),
        utf_16(u16::to_be_bytes),
        text.chars().map(|c| c as u8).collect(),
    ]
}

#[test]
fn bodies_scripts_and_bulk_files_are_sent_as_utf_8() {
    let operator = Operator::new();
    let result = lines("{\"id\":\"a\",\"status\":200}\n");
    let item = "{\"id\":\"a\",\"tags\":{\"name\":\"Käse\"}}\n";
    for (arguments, text, response) in [
        (&["twin", "patch", "a", "@file"][..], "{\"tags\": {\"name\": \"Käse\"}}\n", json("200 OK", "{}")),
        (
            &["behaviour", "put", "b", "file", "--where", "a = 1"],
            "function turn() {\n  return 'Käse';\n}\n",
            json("200 OK", "{}"),
        ),
        (&["import", "file"], item, result.clone()),
        (&["twin", "apply", "file"], &format!("[\n{item}]\n"), result.clone()),
    ] {
        for bytes in saved(text) {
            fs::write(operator.path("file"), &bytes).unwrap();
            let server = Server::start(vec![response.clone(); 8]);
            let ran = operator.run(&server.url(), arguments);
            assert_ne!(ran.code, 2, "{arguments:?} {bytes:x?}: {ran:?}");
            // `behaviour put` first reads the stored behaviour, and counts twins.
            let is_write = |line: &str| !line.starts_with("GET") && !line.contains("/query");
            let body = std::iter::repeat_with(|| server.asked()).find(|asked| is_write(&asked.line)).unwrap().body;
            assert!(body.contains("Käse") && !body.contains('\u{feff}'), "{arguments:?}: {body}");
        }
    }
}

#[test]
fn a_pipe_may_be_utf_16() {
    let operator = Operator::new();
    let server = Server::start([lines("{\"id\":\"a\",\"status\":200}\n")]);
    let mut import = command(&operator.path(""));
    import.args(["--url", &server.url(), "--token-file", "admin.token", "import", "-"]);
    let mut child = import.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(&saved("{\"id\":\"a\",\"tags\":{\"name\":\"Käse\"}}\n")[1]).unwrap();
    assert!(child.wait().unwrap().success());
    assert!(server.asked().body.contains("Käse"));
}

#[test]
fn another_code_page_is_guessed() {
    let operator = Operator::new();
    let item = "{\"id\":\"a\",\"tags\":{\"name\":\"Молоко пастеризованное\"}}\n";
    fs::write(operator.path("file"), twin_text::Encoding::for_label(b"windows-1251").unwrap().encode(item).0).unwrap();
    let server = Server::start([lines("{\"id\":\"a\",\"status\":200}\n")]);
    operator.run(&server.url(), &["import", "file"]);
    assert!(server.asked().body.contains("Молоко"));
}

#[test]
fn torn_utf_16_is_refused() {
    let operator = Operator::new();
    fs::write(operator.path("file"), b"\xff\xfe{\0}").unwrap();
    for arguments in [&["import", "file"][..], &["twin", "patch", "a", "@file"]] {
        let ran = operator.run(&Server::start([]).url(), arguments);
        assert!(ran.code == 2 && ran.stderr.contains("not UTF-16LE text"), "{ran:?}");
    }
}
