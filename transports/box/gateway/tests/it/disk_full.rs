//! Tests of a full disk: messages that need a write are refused with a clear error, accepted messages are kept, sending
//! continues, and everything resumes once space is freed. They use an in-memory disk, or a real tmpfs of a few
//! megabytes.

use std::assert_matches;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use redb::StorageBackend;
use serde_json::json;
use twin_faulty_disk::FaultyDisk;
use twin_gateway::{AppendError, Gateway, OUTBOX_FILE, Options, OutboxDisk, Report, ReportError};
use twin_testkit::until;
use twin_visible_skip::skipped;

use crate::crashes::report_at;
use crate::node::{Node, TwinBackend, id, within};

/// How long a test waits to confirm that something does not happen.
const A_WHILE: Duration = Duration::from_millis(400);

/// Adapts the faulty disk to `OutboxDisk`.
#[derive(Clone, Debug)]
struct Faulty(FaultyDisk);

impl OutboxDisk for Faulty {
    fn open(&self) -> io::Result<(Box<dyn StorageBackend>, bool)> {
        self.0.open(OUTBOX_FILE)
    }

    fn put_in_place(&self) -> io::Result<()> {
        self.0.put_in_place(OUTBOX_FILE)
    }

    fn path(&self) -> PathBuf {
        Path::new("/faulty").join(OUTBOX_FILE)
    }
}

fn options(node: &Node, disk: &FaultyDisk) -> Options {
    let mut options = node.options("g1", Path::new("/unused"));
    options.disk = Some(Arc::new(Faulty(disk.clone())));
    options
}

/// Points the options at an address where no node listens.
fn offline(mut options: Options) -> Options {
    options.node = "127.0.0.1:9".into();
    options
}

/// Makes the gateway shut down without draining its outbox.
fn brief(mut options: Options) -> Options {
    options.drain_timeout = Duration::ZERO;
    options
}

type BlockedReportTask = tokio::task::JoinHandle<Result<(), ReportError>>;

/// Reports until the disk is full. Returns the number of durable reports, and the task of the report that is blocked.
async fn fill(gateway: &Gateway) -> (u64, BlockedReportTask) {
    for promised in 0..10_000 {
        let reporting = gateway.clone();
        let mut report = tokio::spawn(async move {
            let filler = "x".repeat(3_000);
            reporting.report(&id(&format!("filler-{promised}")), &json!({ "filler": filler })).await.map(drop)
        });
        loop {
            match tokio::time::timeout(A_WHILE, &mut report).await {
                Ok(done) => break done.unwrap().expect("promised, or waiting"),
                Err(_) if gateway.status().disk_full => return (promised, report),
                // The disk is only slow: keep waiting.
                Err(_) => {}
            }
        }
    }
    panic!("10,000 reports found room");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn full_disk_refuses_reports_keeps_durable_ones_and_recovers() {
    let node = Node::start(TwinBackend::new(true));
    let disk = FaultyDisk::new();
    let gateway = Gateway::open(offline(options(&node, &disk))).unwrap();
    let label = id("label");
    for n in 1..=20 {
        gateway.report(&label, &json!({ "n": n })).await.unwrap();
    }
    disk.leave_room(Some(0));
    let (_, mut last) = fill(&gateway).await;
    let refused = gateway.report(&label, &json!({"n": 21})).await.unwrap_err();
    assert_matches!(&refused, ReportError::Append(AppendError::NoRoom { .. }));
    assert!(refused.is_full() && refused.retry_after() >= Some(Duration::from_secs(1)), "{refused}");
    let told = refused.to_string();
    assert!(told.contains("/faulty/outbox.redb") && told.contains("free some space"), "{told}");
    tokio::time::timeout(A_WHILE, &mut last).await.expect_err("a promise without room");
    let status = gateway.status();
    assert!(status.disk_full && status.disk_failure.is_none(), "a full disk is not a failed disk");

    disk.leave_room(None);
    within("the promise", last).await.unwrap().unwrap();
    until("reports are taken again", || !gateway.status().disk_full).await;
    gateway.report(&label, &json!({"n": 22})).await.unwrap();
    let messages = gateway.status().backlog_messages;
    assert!(messages >= 22, "{messages}");
    gateway.shutdown().await;
    drop(gateway);
    let gateway = Gateway::open(options(&node, &disk)).unwrap();
    assert_eq!(gateway.status().backlog_messages, messages);
    within("all acks", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported(&label), r#"{"n":22}"#);
    assert_eq!(node.world.reported_version(&label), 22, "each of 21 once, on top of the attach");
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn full_disk_accepts_only_reports_that_an_ack_makes_durable() {
    let node = Node::start(TwinBackend::new(true));
    let disk = FaultyDisk::new();
    // With fast acks, messages are durable on the node without being written.
    let gateway = Gateway::open(options(&node, &disk)).unwrap();
    let label = id("label");
    // Send many reports: the gateway must measure the ack latency, and on a busy machine a single ack may be slow.
    for _ in 0..50 {
        within("the ack", gateway.report(&label, &json!({"n": 0})).await.unwrap().acked()).await.unwrap();
    }
    until("what was attached is durable", || gateway.status().flash_written_bytes > 0).await;
    disk.leave_room(Some(0));
    // Reports with a source position must be written to disk. These reports exceed the file's reserved space, so the
    // gateway detects the full disk.
    let filler = twin_core::json::parse(json!({"filler": "x".repeat(4_000)}).to_string().as_bytes(), "test").unwrap();
    let fillers = (1..=400).map(|n| Report::new(id(&format!("filler-{n}")), filler.clone()).at("source", n));
    let found = tokio::spawn({
        let (gateway, fillers) = (gateway.clone(), fillers.collect());
        async move { gateway.report_all(fillers).await.map(drop) }
    });
    until("no room", || gateway.status().disk_full).await;
    for n in 1..=50 {
        let receipt = within("the promise", gateway.report(&label, &json!({ "n": n }))).await.unwrap();
        within("the ack", receipt.acked()).await.unwrap();
    }
    assert_eq!(node.world.reported(&label), r#"{"n":50}"#);
    // Messages that an ack alone cannot make durable are refused: a report with a source position, and a report for a
    // device whose attachment is not stored.
    for refused in [
        report_at(&gateway, &label, json!({"n": 51}), "source", 500).await.unwrap_err(),
        gateway.report(&id("new"), &json!({"n": 1})).await.unwrap_err(),
    ] {
        assert_matches!(&refused, ReportError::Append(AppendError::NoRoom { .. }));
    }
    assert!(!found.is_finished(), "a position is promised by the disk only");
    disk.leave_room(None);
    within("the promise", found).await.unwrap().unwrap();
    within("all acks", gateway.drained()).await.unwrap();
    report_at(&gateway, &label, json!({"n": 52}), "source", 501).await.unwrap();
    gateway.shutdown().await;
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_blocked_on_a_full_disk_shuts_down_and_reopens() {
    let node = Node::start(TwinBackend::new(true));
    let disk = FaultyDisk::new();
    let gateway = Gateway::open(brief(offline(options(&node, &disk)))).unwrap();
    gateway.report(&id("label"), &json!({"n": 1})).await.unwrap();
    disk.leave_room(Some(0));
    let (_, waiting) = fill(&gateway).await;
    assert!(!within("the end", gateway.shutdown()).await);
    let error = within("an answer", waiting).await.unwrap().unwrap_err();
    assert_matches!(error, ReportError::NotDurable { .. });
    drop(gateway);
    let gateway = Gateway::open(options(&node, &disk)).unwrap();
    assert!(gateway.status().backlog_messages >= 1);
    disk.leave_room(None);
    within("all acks", gateway.drained()).await.unwrap();
    gateway.shutdown().await;
}

/// A first start fails on a full disk, because the outbox file has no reserved space yet.
#[twin_sim_kernel::test]
async fn first_start_on_a_full_disk_fails_with_advice() {
    let node = Node::start(TwinBackend::new(true));
    let disk = FaultyDisk::new();
    disk.leave_room(Some(0));
    let error = Gateway::open(options(&node, &disk)).unwrap_err().to_string();
    assert!(error.contains("/faulty/outbox.redb") && error.contains("has free space"), "{error}");
}

/// Shuts the gateway down and releases its outbox.
async fn stop(gateway: Gateway) {
    gateway.shutdown().await;
    drop(gateway);
}

#[twin_sim_kernel::test(flavor = "multi_thread")]
async fn gateway_reopens_on_a_full_disk_and_sends_its_backlog() {
    let node = Node::start(TwinBackend::new(true));
    for (reports, bytes) in [(0, 0), (1, 10), (7, 200), (400, 200), (700, 4_000)] {
        let disk = FaultyDisk::new();
        let brief = || brief(offline(options(&node, &disk)));
        let label = id(&format!("label-{reports}"));
        let gateway = Gateway::open(brief()).unwrap();
        for n in 1..=reports {
            let report = json!({ "n": n, "filler": "x".repeat(bytes) });
            gateway.report(&label, &report).await.unwrap();
        }
        let messages = gateway.status().backlog_messages;
        stop(gateway).await;
        disk.leave_room(Some(0));
        // A supervisor may restart the gateway any number of times.
        for round in 0..20 {
            let opened = Gateway::open(brief());
            let gateway = opened.unwrap_or_else(|error| panic!("{reports} reports, start {round}: {error}"));
            assert_eq!(gateway.status().backlog_messages, messages);
            stop(gateway).await;
        }
        let gateway = Gateway::open(options(&node, &disk)).unwrap();
        if reports > 0 {
            within("all acks", gateway.drained()).await.unwrap();
            assert!(node.world.reported(&label).ends_with(&format!("\"n\":{reports}}}")));
        }
        // This report needs a write, which may have to wait for free space.
        let last = tokio::spawn({
            let (gateway, label) = (gateway.clone(), label.clone());
            async move { report_at(&gateway, &label, json!({"n": 999}), "source", 1).await.map(drop) }
        });
        // Give the report time to hit the full disk.
        let finds_out = until("the report has ended", || last.is_finished());
        drop(tokio::time::timeout(A_WHILE, finds_out).await);
        disk.leave_room(None);
        // The report was either refused with `NoRoom`, or is durable now.
        if let Err(refused) = within("an answer", last).await.unwrap() {
            assert_matches!(&refused, ReportError::Append(AppendError::NoRoom { .. }));
            until("reports are taken again", || !gateway.status().disk_full).await;
            report_at(&gateway, &label, json!({"n": 999}), "source", 1).await.unwrap();
        }
        within("all acks", gateway.drained()).await.unwrap();
        assert!(node.world.reported(&label).contains("\"n\":999"));
        stop(gateway).await;
    }
}

/// A tmpfs of a given size, unmounted on drop.
struct Mounted(tempfile::TempDir);

impl Mounted {
    fn new(size: &str) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let mount = std::process::Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
            .arg(dir.path())
            .stderr(std::process::Stdio::null())
            .status();
        mount.is_ok_and(|status| status.success()).then_some(Self(dir))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // If unmounting fails, the directory stays behind and `umount` prints the error.
        drop(std::process::Command::new("umount").arg(self.0.path()).status());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn real_full_disk_refuses_reports_and_recovers() {
    let Some(mounted) = Mounted::new("3m") else {
        skipped("an outbox on a real full disk: mounting a tmpfs of 3 MB needs root");
        return;
    };
    let node = Node::start(TwinBackend::new(true));
    let state = mounted.0.path().join("state");
    let gateway = Gateway::open(offline(node.options("g1", &state))).unwrap();
    let label = id("label");
    gateway.report(&label, &json!({"n": 1})).await.unwrap();
    let (promised, waiting) = fill(&gateway).await;
    let refused = gateway.report(&label, &json!({"n": 2})).await.unwrap_err();
    assert_matches!(&refused, ReportError::Append(AppendError::NoRoom { .. }));
    // The operator frees space.
    let status = std::process::Command::new("mount").args(["-o", "remount,size=64m"]).arg(mounted.0.path()).status();
    assert!(status.unwrap().success());
    within("the promise", waiting).await.unwrap().unwrap();
    assert!(promised > 100, "{promised}");
    gateway.report(&label, &json!({"n": 3})).await.unwrap();
    gateway.shutdown().await;
    drop(gateway);
    let gateway = Gateway::open(node.options("g1", &state)).unwrap();
    assert_eq!(gateway.status().backlog_messages, promised + 3, "what was promised, and nothing else");
    within("all acks", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported(&label), r#"{"n":3}"#);
    gateway.shutdown().await;
    drop(gateway);
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_reopens_on_a_real_disk_filled_by_other_files() {
    let Some(mounted) = Mounted::new("8m") else {
        return skipped("a gateway that opens on a full disk: mounting a tmpfs of 8 MB needs root");
    };
    let node = Node::start(TwinBackend::new(true));
    let (state, others) = (mounted.0.path().join("state"), mounted.0.path().join("others"));
    let gateway = Gateway::open(brief(offline(node.options("g1", &state)))).unwrap();
    let label = id("label");
    gateway.report(&label, &json!({"n": 1})).await.unwrap();
    stop(gateway).await;
    let mut taken = std::fs::File::create(&others).unwrap();
    while io::Write::write_all(&mut taken, &[7; 4096]).is_ok() {}
    for _ in 0..5 {
        stop(Gateway::open(brief(offline(node.options("g1", &state)))).unwrap()).await;
    }
    let gateway = Gateway::open(node.options("g1", &state)).unwrap();
    within("all acks", gateway.drained()).await.unwrap();
    assert_eq!(node.world.reported(&label), r#"{"n":1}"#);
    std::fs::remove_file(others).unwrap();
    gateway.report(&label, &json!({"n": 2})).await.unwrap();
    stop(gateway).await;
}
