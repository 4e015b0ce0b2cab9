//! `twinctl backup s3://...` with a failing store, write-only credentials, or an interruption.

use std::process::Stdio;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use twin_testkit::blocking::until;

use crate::backup::node_that_ends_by;
use crate::object_store::{Moto, back_up_at, backup, command_at};
use crate::store_proxy::{LOST, ObjectStoreProxy, Request};
use crate::twinctl::Operator;

const MIB: usize = 1024 * 1024;
const EXISTS: &str = "412 Precondition Failed";

#[test]
fn write_only_credentials_suffice_and_all_parts_but_the_last_are_equal() {
    let Some(moto) = Moto::start() else { return };
    let operator = Operator::new();
    let may_only_write = |request: &Request| {
        let writes = ["PUT", "POST", "DELETE"].iter().any(|method| request.line.starts_with(method));
        (!writes).then_some("403 Forbidden")
    };
    let door = ObjectStoreProxy::before(&moto.address, may_only_write);
    for (at, bytes) in [("01", 1000), ("02", 20 * MIB)] {
        let ran = back_up_at(&door.address, &operator, backup(at, bytes), "s3://backups/p");
        assert_eq!(ran.code, 0, "{ran:?}");
    }
    let seen = door.seen();
    let parts: Vec<usize> =
        seen.iter().filter(|request| request.line.contains("partNumber=")).map(|request| request.body_bytes).collect();
    let last = parts.iter().min().unwrap();
    assert_eq!(parts.iter().filter(|part| *part != last).collect::<Vec<_>>(), [&(8 * MIB); 2], "{parts:?}");
    // Only requests that create an object are conditional.
    let conditional: Vec<&Request> = seen.iter().filter(|request| request.if_none_match.is_some()).collect();
    let [whole, completes] = conditional.as_slice() else { panic!("{seen:?}") };
    assert!(whole.line.starts_with("PUT") && completes.completes(), "{conditional:?}");
}

/// Unlike Amazon S3, moto enforces `If-None-Match` only for a single PUT, so the proxy refuses multipart completions in
/// its place.
#[test]
fn no_backup_is_ever_replaced_and_one_that_is_refused_leaves_no_parts() {
    let Some(moto) = Moto::start() else { return };
    let operator = Operator::new();
    let door = ObjectStoreProxy::before(&moto.address, |request| (request.completes()).then_some(EXISTS));
    assert_eq!(back_up_at(&door.address, &operator, backup("01", 1000), "s3://backups/p").code, 0);
    for bytes in [1000, 20 * MIB] {
        let again = back_up_at(&door.address, &operator, backup("01", bytes), "s3://backups/p");
        assert_eq!(again.code, 1, "{again:?}");
        assert!(again.stderr.contains("never overwrites"), "{again:?}");
    }
    assert_eq!(moto.unfinished(), 0);
}

#[test]
fn lost_final_response_reports_that_the_backup_may_exist() {
    let Some(moto) = Moto::start() else { return };
    for (at, bytes) in [("01", 1000), ("02", 20 * MIB)] {
        let operator = Operator::new();
        let lost = AtomicBool::new(false);
        let door = ObjectStoreProxy::before(&moto.address, move |request| {
            let makes_object = request.if_none_match.is_some();
            let is_first = makes_object && !lost.swap(true, Ordering::Relaxed);
            if is_first { Some(LOST) } else { request.completes().then_some(EXISTS) }
        });
        let ran = back_up_at(&door.address, &operator, backup(at, bytes), "s3://backups/p");
        assert_eq!(ran.code, 1, "{ran:?}");
        assert!(ran.stderr.contains("may already be complete") && !ran.stderr.contains("never overwrites"), "{ran:?}");
        assert!(!ran.stderr.contains("failed to abort"), "{ran:?}");
        assert!(moto.ask("GET", "/backups?list-type=2").contains(&format!("1730{at}Z.twinbackup")));
    }
}

#[test]
fn store_without_conditional_writes_accepts_backups() {
    let Some(moto) = Moto::start() else { return };
    let operator = Operator::new();
    let door = ObjectStoreProxy::before(&moto.address, |request| {
        request.if_none_match.is_some().then_some("501 Not Implemented")
    });
    for (at, bytes) in [("01", 1000), ("02", 10 * MIB)] {
        let ran = back_up_at(&door.address, &operator, backup(at, bytes), "s3://backups/p");
        assert_eq!(ran.code, 0, "{ran:?}");
    }
}

#[test]
fn a_store_that_is_busy_for_some_seconds_is_waited_for() {
    const BUSY: Duration = Duration::from_secs(6);
    let Some(moto) = Moto::start() else { return };
    let operator = Operator::new();
    let first = OnceLock::new();
    let door = ObjectStoreProxy::before(&moto.address, move |_| {
        (first.get_or_init(Instant::now).elapsed() < BUSY).then_some("503 Slow Down")
    });
    let ran = back_up_at(&door.address, &operator, backup("01", 10 * MIB), "s3://backups/p");
    assert_eq!(ran.code, 0, "{ran:?}");
}

#[test]
fn an_interrupted_backup_leaves_no_parts() {
    let Some(moto) = Moto::start() else { return };
    for (signal, exit_code) in [("-INT", 130), ("-TERM", 143)] {
        let operator = Operator::new();
        let mut most = backup("01", 20 * MIB);
        most.truncate(18 * MIB);
        // A slow node, which sends all but the end of the backup.
        let (done, waits) = mpsc::channel::<()>();
        let url = node_that_ends_by(most, move |stream| {
            let _ = waits.recv();
            drop(stream);
        });
        let arguments = ["--url", &url, "--token-file", "admin.token", "backup", "s3://backups/p"];
        let running = command_at(&moto.address, &operator, &arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        until("an upload begins", || moto.unfinished() != 0);
        let pid = running.id().to_string();
        assert!(std::process::Command::new("kill").args([signal, &pid]).status().unwrap().success());
        let ended = running.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert_eq!(ended.status.code(), Some(exit_code), "{said}");
        assert!(said.contains("interrupted; no backup was saved"), "{said}");
        assert_eq!(moto.unfinished(), 0);
        drop(done);
    }
}
