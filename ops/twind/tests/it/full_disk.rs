//! Tests a node on a disk that other programs have filled.

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use twin_client::{ApiPath, Method, Request};
use twin_node::limits::BATCH_STALL_TIMEOUT;
use twin_node_harness::http;
use twin_testkit::blocking::until;
use twin_testkit::ports::free_local;
use twin_visible_skip::skipped;

use crate::process::{TIMEOUT, Twind, twind};

/// A tmpfs of a fixed size, which is unmounted on drop.
pub struct Disk(tempfile::TempDir);

impl Disk {
    /// Mounts the tmpfs. If mounting is not permitted, reports the test as skipped and returns `None`.
    pub fn new(size: &str) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
            .arg(dir.path())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success());
        if !mounted {
            skipped(&format!("a node on a full disk: mounting a tmpfs of {size} needs root"));
        }
        mounted.then_some(Self(dir))
    }

    pub fn data_dir(&self) -> PathBuf {
        self.0.path().join("data")
    }

    /// Fills the disk to the last byte, as another program might.
    pub fn fill(&self) {
        let mut others = File::create(self.0.path().join("others")).unwrap();
        while others.write_all(&[7; 4096]).is_ok() {}
        assert!(
            File::create(self.0.path().join("one")).unwrap().write_all(&[7]).is_err(),
            "the disk must be completely full"
        );
    }

    pub fn make_room(&self) {
        std::fs::remove_file(self.0.path().join("others")).unwrap();
    }

    /// Fills the disk, leaving `bytes` free.
    pub fn leave(&self, bytes: u64) {
        self.fill();
        let others = File::options().write(true).open(self.0.path().join("others")).unwrap();
        others.set_len(others.metadata().unwrap().len() - bytes).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A failed unmount is ignored. Its only symptom is a leftover folder.
        drop(Command::new("umount").arg(self.0.path()).status());
    }
}

/// Sends a GET without a token, and returns the status and body; `None` if there is no response.
pub fn get_at(addr: SocketAddr, path: &str) -> Option<(u16, Value)> {
    let response = http::Request::new(format!("GET {path}")).send(http::tcp(addr, TIMEOUT).ok()?).ok()?;
    Some(response.status_and_json())
}

fn get(node: &Twind, path: &str) -> (u16, Value) {
    get_at(node.door.addr, path).unwrap()
}

fn put(node: &Twind, twin: &str, value: u64) -> (u16, Value) {
    node.request("PUT", &format!("twins/{twin}"), Some(json!({"tags": {"value": value}})))
}

fn value(node: &Twind, twin: &str) -> Value {
    let read = node.expect(200, "GET", &format!("twins/{twin}"), None);
    read["tags"]["value"].clone()
}

#[test]
fn node_serves_reads_on_full_disk_and_writes_once_space_is_freed() {
    for killed in [false, true] {
        let Some(disk) = Disk::new("200m") else { return };
        let node = Twind::start(&disk.data_dir());
        for twin in 0..20 {
            assert_eq!(put(&node, &format!("t{twin}"), twin).0, 201);
        }
        if killed {
            node.kill();
        } else {
            node.signal("-TERM");
            assert!(node.wait().0.success());
        }
        disk.fill();
        let node = Twind::start(&disk.data_dir());
        assert_eq!(get(&node, "/healthz").0, 200);
        let (status, said) = get(&node, "/readyz");
        assert_eq!((status, &said["code"]), (503, &json!("disk-full")), "{said}");
        let detail = said["detail"].as_str().unwrap();
        for part in [disk.data_dir().to_str().unwrap(), " bytes left", "67108864", "make room"] {
            assert!(detail.contains(part), "{part}: {detail}");
        }
        assert_eq!(value(&node, "t7"), 7);
        let (status, refused) = put(&node, "t7", 8);
        assert_eq!(status, 429, "{refused}");
        assert!(refused["retryAfterMs"].as_u64().is_some_and(|ms| ms >= 1000), "{refused}");
        // Startup may free a page or two that it used temporarily.
        assert!(node.metric("twinmesh_disk_free_bytes") < 64 * 1024);
        disk.make_room();
        assert!(node.metric("twinmesh_disk_free_bytes") > 100_000_000, "free space is measured on each scrape");
        until("ready", || get(&node, "/readyz").0 == 200);
        until("a write", || put(&node, "t7", 9).0 == 200);
        assert_eq!(value(&node, "t7"), 9);
        node.signal("-TERM");
        assert!(node.wait().0.success());
    }
}

/// Whether the journal's last written page has too little space left for the records written at startup. Punching holes
/// in the file leaves that page allocated, so its free space is usable even on a full disk.
fn last_journal_page_is_full(data_dir: &Path) -> bool {
    let Ok(journal) = std::fs::read(data_dir.join("log.journal")) else { return false };
    let end = (journal.iter().rposition(|byte| *byte != 0).unwrap() + 1).next_multiple_of(512);
    end.next_multiple_of(4096) - end <= 512
}

/// The journal is a sparse file whose unused slots have no disk blocks, as after a copy by a tool that leaves holes.
#[test]
fn start_with_sparse_log_reports_full_disk_and_waits_for_space() {
    let Some(disk) = Disk::new("200m") else { return };
    let data_dir = disk.data_dir();
    let mut value_now = 0;
    // The node may write again between the inner check and the kill, so this condition checks the journal again after
    // the kill.
    while !last_journal_page_is_full(&data_dir) {
        let node = Twind::start(&data_dir);
        loop {
            value_now += 1;
            assert!(put(&node, "t", value_now).0 < 300 && value_now < 300);
            // Waits for the node to write its commit index, which it does once it is idle.
            std::thread::sleep(Duration::from_millis(300));
            if last_journal_page_is_full(&data_dir) {
                break;
            }
        }
        node.kill();
    }
    let dug = Command::new("fallocate").arg("--dig-holes").arg(data_dir.join("log.journal")).status();
    if !dug.is_ok_and(|status| status.success()) {
        skipped("a start whose log finds no room: there is no fallocate that digs holes");
        return;
    }
    disk.fill();
    let addr = free_local();
    let starting = std::thread::spawn({
        let data_dir = data_dir.clone();
        move || Twind::start_with(&data_dir, &["--http", &addr.to_string()])
    });
    until("an answer", || get_at(addr, "/healthz").is_some_and(|(status, _)| status == 200));
    let (status, said) = get_at(addr, "/readyz").unwrap();
    assert_eq!((status, &said["code"]), (503, &json!("disk-full")), "{said}");
    assert!(said["detail"].as_str().unwrap().contains(data_dir.to_str().unwrap()), "{said}");
    let (status, said) = get_at(addr, "/api/v1/twins/t").unwrap();
    assert!(status == 503 && said["retryAfterMs"].as_u64().is_some(), "{said}");
    // The liveness probe succeeds while the node's startup waits for disk space.
    assert_eq!(get_at(addr, "/healthz").unwrap().0, 200);
    disk.make_room();
    let node = starting.join().unwrap();
    until("ready", || get(&node, "/readyz").0 == 200);
    assert_eq!(value(&node, "t"), value_now);
    node.signal("-TERM");
    assert!(node.wait().0.success());
}

#[test]
fn full_disk_neither_hangs_writes_or_shutdown_nor_loses_acked_writes() {
    let Some(disk) = Disk::new("200m") else { return };
    let node = Twind::start(&disk.data_dir());
    assert_eq!(put(&node, "t", 0).0, 201);
    disk.fill();
    let mut acked = 0;
    for value in 1..200 {
        let (status, answer) = put(&node, "t", value);
        match status {
            200 => acked = value,
            // The refusal must name the disk as its cause, not a timeout.
            429 | 503 => {
                assert!(answer["retryAfterMs"].as_u64().is_some(), "{answer}");
                assert!(answer["detail"].as_str().unwrap().contains("disk"), "{answer}");
            }
            other => panic!("{other}: {answer}"),
        }
    }
    assert!(value(&node, "t").as_u64() >= Some(acked));
    node.signal("-TERM");
    let (status, _) = node.wait();
    assert!(status.success(), "{status}");
    let node = Twind::start(&disk.data_dir());
    assert!(value(&node, "t").as_u64() >= Some(acked), "acked {acked}");
    node.kill();
}

/// A backup must be audited, so while the audit log cannot be written, backups are refused with an error that names the
/// full disk. Warnings about lost audit entries are rate-limited.
#[test]
fn audit_log_on_full_disk_refuses_backups_and_rate_limits_warnings() {
    let Some(disk) = Disk::new("200m") else { return };
    let log = tempfile::NamedTempFile::new().unwrap();
    let node = Twind::start_logging(&disk.data_dir(), log.reopen().unwrap());
    assert_eq!(put(&node, "t", 1).0, 201);
    disk.fill();
    let (mut lost, begun) = (0, Instant::now());
    // Writes to the audit log still succeed until the last allocated page of each current audit file is full.
    until("a backup is refused", || node.request("POST", "backup", None).0 == 503);
    while lost < 300 {
        let before = node.metric("twinmesh_audit_lost_total");
        let (status, refused) = node.request("POST", "backup", None);
        assert_eq!((status, &refused["code"]), (503, &json!("audit-unavailable")), "{refused}");
        let detail = refused["detail"].as_str().unwrap();
        for text in ["disk is full", disk.data_dir().to_str().unwrap(), "make room", "nothing was changed"] {
            assert!(detail.contains(text), "{text}: {detail}");
        }
        put(&node, "t", lost);
        lost += node.metric("twinmesh_audit_lost_total") - before;
    }
    node.signal("-TERM");
    assert!(node.wait().0.success());
    let seconds = begun.elapsed().as_secs();
    let said = std::fs::read_to_string(log.path()).unwrap();
    let told = said.lines().filter(|line| line.contains("audit log")).count() as u64;
    assert!((1..=3 * seconds + 6).contains(&told), "{told} warnings in {seconds} s for {lost} lost entries");
}

/// Sends these lines as a batch and returns a result for each.
fn batch(node: &Twind, path: &str, lines: &[Value]) -> Vec<Value> {
    let body = lines.iter().fold(String::new(), |body, line| body + &line.to_string() + "\n");
    let request = Request::new(Method::POST, ApiPath::new(path)).body("application/x-ndjson", body);
    let results = String::from_utf8(node.client().send(&request).unwrap().body).unwrap();
    results.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn batch_on_full_disk_promptly_refuses_each_item_like_a_single_write() {
    let Some(disk) = Disk::new("200m") else { return };
    let node = Twind::start(&disk.data_dir());
    let ids: Vec<String> = (0..300).map(|number| format!("t{number}")).collect();
    let changes = |value: u64| ids.iter().map(|id| json!({"id": id, "tags": {"value": value}})).collect::<Vec<_>>();
    assert!(batch(&node, "imports", &changes(1)).iter().all(|result| result["status"] == 201));
    disk.fill();
    until("the node detects the full disk", || get(&node, "/readyz").0 == 503);
    for path in ["twins:batchUpdate", "imports"] {
        let begun = Instant::now();
        let results = batch(&node, path, &changes(2));
        assert!(begun.elapsed() < BATCH_STALL_TIMEOUT, "{path}: the batch waited for disk space");
        assert_eq!(results.len(), ids.len());
        let (status, single) = put(&node, "t7", 3);
        for (result, id) in results.iter().zip(&ids) {
            assert_eq!(result["id"], **id);
            assert_eq!((&result["status"], &result["code"]), (&json!(status), &single["code"]), "{result}");
            assert_eq!(result["retryAfterMs"], single["retryAfterMs"], "{result}");
        }
    }
    disk.make_room();
    until("a write", || put(&node, "t7", 9).0 == 200);
    let results = batch(&node, "twins:batchUpdate", &changes(4));
    assert!(results.iter().all(|result| result["status"] == 200), "{results:?}");
    node.kill();
}

/// The disk fills up during a batch. Items already handed to the log wait for space, and later items are refused.
#[test]
fn batch_that_runs_out_of_space_promptly_returns_all_results() {
    let Some(disk) = Disk::new("200m") else { return };
    let node = Twind::start(&disk.data_dir());
    let changes = |value: u64| {
        (0..2_000)
            .map(|n| json!({"id": format!("t{n}"), "tags": {"value": value, "filler": "x".repeat(500)}}))
            .collect::<Vec<_>>()
    };
    assert!(batch(&node, "imports", &changes(0)).iter().all(|result| result["status"] == 201));
    disk.fill();
    let mut slowest = Duration::ZERO;
    // Sends batches until one is refused entirely. The first batches still fit into the space that is already allocated
    // for the log.
    for value in 1..200 {
        let begun = Instant::now();
        let results = batch(&node, "twins:batchUpdate", &changes(value));
        slowest = slowest.max(begun.elapsed());
        assert_eq!(results.len(), 2_000);
        let refused: Vec<&Value> = results.iter().filter(|result| result["status"] != 200).collect();
        assert!(refused.iter().all(|result| result["retryAfterMs"].as_u64().is_some()), "{refused:?}");
        if refused.len() == results.len() {
            break;
        }
    }
    println!("the slowest batch took {slowest:?}");
    assert!(slowest < BATCH_STALL_TIMEOUT, "{slowest:?}: the batch waited for disk space");
    disk.make_room();
    until("a write", || put(&node, "t7", 9).0 == 200);
    node.kill();
}

#[test]
fn first_start_on_too_small_disk_reports_space_needed() {
    let Some(disk) = Disk::new("48m") else { return };
    let dir = disk.data_dir();
    let ran = twind(&["dev", "--data-dir", dir.to_str().unwrap(), "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"])
        .output()
        .unwrap();
    let said = String::from_utf8(ran.stderr).unwrap();
    assert!(!ran.status.success());
    let free = said.split(" bytes free").next().unwrap().rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    let needed = said.split("needs ").nth(1).unwrap().split(':').next().unwrap().parse::<u64>().unwrap();
    assert!(free <= 48 << 20 && needed > 64 << 20 && needed < 128 << 20, "{said}");
    // With as much space as the error message asked for, the node starts and accepts a write.
    let Some(disk) = Disk::new(&(needed + (1 << 20)).to_string()) else { return };
    let node = Twind::start(&disk.data_dir());
    assert_eq!(put(&node, "t", 1).0, 201);
    node.kill();
}
