//! Tests the flags of `twind` that no other test covers.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use serde_json::{Value, json};
use twin_testkit::blocking::until;

use crate::cluster::three::twinctl;
use crate::process::{Twind, program, twind};

#[test]
fn zone_and_log_format_flags_take_effect() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let flags = ["--zone", "eu/berlin", "--log-format", "json"];
    let node =
        Twind::start_program(program(), &dir.path().join("data"), "127.0.0.1:0", &flags, File::create(&log).unwrap());
    assert_eq!(node.request("GET", "nodes", None).1["nodes"][0]["zone"], "eu/berlin");
    node.signal("-TERM");
    node.wait();
    let log = fs::read_to_string(log).unwrap();
    let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert!(lines.iter().any(|line| line["level"] == "INFO"), "{log}");
}

#[test]
fn smallest_audit_log_size_keeps_two_files_per_kind() {
    let dir = tempfile::tempdir().unwrap();
    Twind::start(dir.path()).kill();
    let file = |number: u8| dir.path().join(format!("audit/changes-{number:010}.jsonl"));
    assert!(file(1).exists());
    // The second audit file is full, so the next change starts a third file.
    fs::write(file(2), " ".repeat((2 << 20) - 1) + "\n").unwrap();
    let node = Twind::start_with(dir.path(), &["--audit-log-mib", "12"]);
    node.expect(201, "PUT", "sites/s", Some(json!({})));
    until("the oldest file is deleted", || !file(1).exists());
    assert!(file(2).exists() && file(3).exists());
}

#[test]
fn a_recovery_takes_a_missing_content_from_another_directory() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let node = Twind::start(&path("survivor"));
    fs::write(path("firmware"), "firmware").unwrap();
    let reference = twinctl(dir.path(), &node, &["content", "put", path("firmware").to_str().unwrap()]);
    let hash = reference.split('/').nth(1).expect(&reference);
    node.signal("-TERM");
    node.wait();
    assert!(Command::new("cp").arg("-a").args([path("survivor"), path("other")]).status().unwrap().success());
    fs::remove_file(path("survivor/content").join(hash)).unwrap();
    for (to, flags) in [("incomplete", &[][..]), ("complete", &["--also", "other"])] {
        let mut recover = twind(&["recover", "--data-dir", "survivor", "--to", to]);
        let output = recover.args(flags).current_dir(dir.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(path(to).join("content").join(hash).exists(), to == "complete", "{output:?}");
    }
}

#[test]
fn metrics_show_the_version_the_last_backup_and_the_expiry_of_the_current_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let issue = |year: i32| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(["twins.example".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        fs::write(path("tls.crt"), params.self_signed(&key).unwrap().pem()).unwrap();
        fs::write(path("tls.key"), key.serialize_pem()).unwrap();
    };
    issue(2100);
    let node =
        Twind::start_with(&dir.path().join("data"), &["--tls-cert", &path("tls.crt"), "--tls-key", &path("tls.key")]);
    assert_eq!(node.metric(concat!("twinmesh_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"}")), 1);

    let expiry =
        |of: &str| node.metric(&format!("twinmesh_certificate_expiry_timestamp_seconds{{certificate=\"{of}\"}}"));
    assert_eq!([expiry("rest"), expiry("ca")], [4_102_444_800, 253_402_214_400]);
    issue(2101);
    node.signal("-HUP");
    until("the new certificate's date is shown", || expiry("rest") == 4_133_980_800);

    let last_backup = || node.metric("twinmesh_last_backup_timestamp_seconds");
    assert_eq!(last_backup(), 0);
    let before = fs::metadata(path("tls.crt")).unwrap().mtime();
    twinctl(dir.path(), &node, &["backup", &path("backups")]);
    until("the backup is shown", || last_backup() != 0);
    assert!((before..before + 86_400).contains(&last_backup().cast_signed()));
}
