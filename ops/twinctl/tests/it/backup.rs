//! `twinctl backup`, against a real node and against an interrupted stream.

use std::fs;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use twin_node::NodeOptions;
use twin_node_harness::http::{Received, response_text};
use twin_node_harness::start_node;

use crate::twinctl::{Operator, Ran};

/// The files in the backup directory.
fn files(operator: &Operator) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(operator.path("backups")) else { return Vec::new() };
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Backs up a real node into the directory `backups`.
async fn of_a_node(operator: &Operator, more: &[&str]) -> Ran {
    let data = tempfile::tempdir().unwrap();
    let node = start_node(NodeOptions::local(data.path())).await;
    fs::write(operator.path("admin.token"), node.admin_token()).unwrap();
    let (url, arguments) = (node.http_url().to_owned(), [&["backup", "backups"], more].concat());
    let ran = tokio::task::block_in_place(|| operator.run(&url, &arguments));
    node.shutdown().await;
    ran
}

/// Starts a fake node that responds to one request with `body`. Returns its URL.
pub(crate) fn node_that_says(body: Vec<u8>) -> String {
    node_that_ends_by(body, |_| ())
}

/// Starts a fake node that responds to the first request with `body`, and passes the connection to `end`. Later
/// requests get an empty object. Returns its URL.
pub(crate) fn node_that_ends_by(body: Vec<u8>, end: impl FnOnce(TcpStream) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        Received::read(&stream).unwrap();
        let head = response_text("200 OK", "Content-Type: application/vnd.twinmesh.backup\r\n", None);
        stream.write_all(head.as_bytes()).unwrap();
        // Ignore write errors: an interrupted client stops reading.
        let _ = stream.write_all(&body);
        end(stream);

        for mut stream in listener.incoming().flatten() {
            Received::read(&stream).unwrap();
            stream.write_all(response_text("200 OK", "", Some("{}")).as_bytes()).unwrap();
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_is_one_file_readable_only_by_its_owner() {
    let operator = Operator::new();
    let ran = of_a_node(&operator, &[]).await;
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "quiet when not on a terminal: {ran:?}");
    let files = files(&operator);
    let [file] = files.as_slice() else { panic!("{files:?}") };
    assert!(ran.stdout.contains(file.file_name().unwrap().to_str().unwrap()), "{ran:?}");
    assert_eq!(fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    let content = fs::read(file).unwrap();
    let text = String::from_utf8_lossy(&content);
    assert!(text.starts_with("TWINBKUP") && text.contains("PRIVATE KEY"), "the backup contains the CA's key");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_without_keys_contains_no_private_key() {
    let operator = Operator::new();
    let ran = of_a_node(&operator, &["--without-keys", "--json"]).await;
    let said: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!((&said["keys"], &said["lineage"]), (&serde_json::json!(false), &serde_json::json!(1)));
    let content = fs::read(&files(&operator)[0]).unwrap();
    assert_eq!(said["bytes"], content.len());
    assert!(!String::from_utf8_lossy(&content).contains("PRIVATE KEY"));
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_or_corrupt_backup_is_not_kept() {
    let operator = Operator::new();
    of_a_node(&operator, &[]).await;
    let file = files(&operator).remove(0);
    let whole = fs::read(&file).unwrap();
    fs::remove_file(file).unwrap();
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 4;
    let cut = |at: usize| whole[..at].to_vec();
    for (body, said) in [
        (cut(5), "truncated"),
        (cut(whole.len() / 2), "truncated"),
        (cut(whole.len() - 1), "truncated"),
        (flipped, "corrupt"),
        (b"{\"not\": \"a backup\"}".to_vec(), "not a Twinmesh backup"),
    ] {
        let ran = operator.run(&node_that_says(body), &["backup", "backups"]);
        assert_eq!(ran.code, 1, "{ran:?}");
        assert!(ran.stderr.contains(said) && ran.stderr.contains("no backup was saved"), "{said}: {ran:?}");
        assert_eq!(files(&operator), Vec::<PathBuf>::new());
    }
    assert_eq!(operator.run(&node_that_says(whole), &["backup", "backups"]).code, 0);
}

#[test]
fn unwritable_directory_fails_before_any_request() {
    let operator = Operator::new();
    fs::write(operator.path("backups"), "a file").unwrap();
    // Nothing listens on this port, so any request would cause exit code 3.
    let ran = operator.run("http://127.0.0.1:9", &["backup", "backups"]);
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(ran.stderr.contains("backups"), "{ran:?}");
}
