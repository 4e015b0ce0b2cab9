//! Tests `twinctl backup` through a standby.

use std::assert_matches;
use std::process::Command;

use serde_json::json;
use twin_testkit::blocking::wait_for;

use crate::cluster::three::{Three, answer};
use crate::process::Twind;
use crate::restored::restore;
use crate::simulator::built;

#[test]
fn backup_through_standby_is_restorable() {
    let three = Three::start();
    let put = answer(three.any(), "PUT", "twins/sign", Some(json!({"desired": {"text": "open"}})));
    assert_matches!(put.0, 200 | 201, "{put:?}");
    let (token, backups) = (three.folder.path().join("token"), three.folder.path().join("backups"));
    std::fs::write(&token, &three.token).unwrap();
    std::fs::create_dir(&backups).unwrap();
    // Retried, because a backup fails if an election interrupts it.
    let take = || {
        let standby = three.members[(three.active() + 1) % 3].process();
        let mut twinctl = Command::new(built("twinctl"));
        twinctl.arg("backup").arg(&backups).args(["--url", standby.ready["http"].as_str().unwrap(), "--token-file"]);
        twinctl.arg(&token).output().unwrap()
    };
    wait_for("a backup is taken", take, |taken| taken.status.success());
    let files: Vec<_> = std::fs::read_dir(&backups).unwrap().map(|file| file.unwrap().path()).collect();
    let [backup] = &files[..] else { panic!("{files:?}") };
    let to = three.folder.path().join("restored");
    restore(backup, &to, &[]).unwrap();
    let restored = Twind::start(&to);
    assert_eq!(restored.request("GET", "twins/sign", None).1["properties"]["desired"]["text"], "open");
}
