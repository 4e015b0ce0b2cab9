//! Tests the first start of a data directory on a full disk. The error must report the lack of space and the amount
//! needed, and must not blame any other cause.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use twin_testkit::blocking::until;
use twin_testkit::ports::free_local;

use crate::full_disk::{Disk, get_at};
use crate::process::{Twind, twind};
use crate::restored::{back_up, restore};

/// Starts a node on a full disk. Returns its error message, and true if the node kept running (with `/readyz` reporting
/// `disk-full`) or false if it exited.
fn start_on_full_disk(data_dir: &Path) -> (String, bool) {
    let dir = data_dir.to_str().unwrap();
    let addr = free_local();
    let http = addr.to_string();
    let args = ["dev", "--data-dir", dir, "--http", &http, "--quic", "127.0.0.1:0", "--log", "error"];
    let mut child = twind(&args).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut message = None;
    until("the node exits, or reports why it waits", || {
        message = get_at(addr, "/readyz").filter(|(_, answer)| answer["code"] == "disk-full");
        message.is_some() || child.try_wait().unwrap().is_some()
    });
    if let Some((_, answer)) = message {
        child.kill().unwrap();
        child.wait().unwrap();
        return (answer["detail"].as_str().unwrap().to_owned(), true);
    }
    let output = child.wait_with_output().unwrap();
    assert!(!output.status.success());
    (String::from_utf8(output.stderr).unwrap(), false)
}

/// Checks that the message names the data directory, a byte count and the remedy, and blames no other cause.
fn assert_reports_full_disk(message: &str, data_dir: &Path, when: &str) {
    for word in ["busy", "damaged", "corrupt", "panicked"] {
        assert!(!message.contains(word), "{when}: {message}");
    }
    for text in [data_dir.to_str().unwrap(), "make room"] {
        assert!(message.contains(text), "{when}: {message}");
    }
    let bytes = |text: &str| text.split(|sign: char| !sign.is_ascii_digit()).any(|number| number.len() >= 8);
    assert!(bytes(message), "{when}: the message lacks the space needed: {message}");
}

#[test]
fn restored_directory_reports_full_disk_and_starts_once_space_is_freed() {
    let folder = tempfile::tempdir().unwrap();
    let node = Twind::start(&folder.path().join("node"));
    let backup = folder.path().join("a.twinbackup");
    back_up(&node, &backup);
    node.kill();
    for left in [0, 1 << 20, 20 << 20, 50 << 20, 70 << 20] {
        let Some(disk) = Disk::new("200m") else { return };
        restore(&backup, &disk.data_dir(), &[]).unwrap();
        disk.leave(left);
        let (message, runs) = start_on_full_disk(&disk.data_dir());
        assert_reports_full_disk(&message, &disk.data_dir(), &format!("{left} bytes left"));
        assert!(!runs, "the node must exit at once: {message}");
        disk.make_room();
        let node = Twind::start(&disk.data_dir());
        node.expect(200, "GET", "sites", None);
        node.kill();
    }
    // The restore itself runs out of space.
    for left in [0, 8 << 10, 40 << 10] {
        let Some(disk) = Disk::new("200m") else { return };
        std::fs::create_dir(disk.data_dir()).unwrap();
        disk.leave(left);
        let message = restore(&backup, &disk.data_dir(), &[]).unwrap_err();
        assert!(
            !message.contains("damaged") && !message.contains("corrupt") && !message.contains("panicked"),
            "{left} bytes left: {message}"
        );
        assert!(
            message.contains("make room") && message.contains(disk.data_dir().to_str().unwrap()),
            "{left}: {message}"
        );
        disk.make_room();
        restore(&backup, &disk.data_dir(), &[]).unwrap();
    }
}

#[test]
fn start_after_interrupted_first_start_reports_full_disk() {
    let mut ran_on = 0;
    for step in (0..30_u64).step_by(3) {
        let Some(disk) = Disk::new("200m") else { return };
        let dir = disk.data_dir();
        let args = ["dev", "--data-dir", dir.to_str().unwrap(), "--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"];
        let mut child = twind(&args).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        std::thread::sleep(Duration::from_millis(3 + 4 * step));
        child.kill().unwrap();
        child.wait().unwrap();
        disk.fill();
        let (message, runs) = start_on_full_disk(&dir);
        assert_reports_full_disk(&message, &dir, &format!("cut short at step {step}"));
        ran_on += u32::from(runs);
        disk.make_room();
        let node = Twind::start(&dir);
        node.expect(200, "GET", "sites", None);
        node.kill();
    }
    println!("{ran_on} started all the same");
}
