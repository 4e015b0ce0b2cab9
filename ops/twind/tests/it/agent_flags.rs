//! Tests the flags that decide whether a box enrols, and which contents it downloads.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use twin_testkit::blocking::wait_for;

use crate::cluster::three::twinctl;
use crate::process::Twind;
use crate::simulator::built;

/// An agent's process, which is killed when this is dropped.
struct Agent(Child);

impl Agent {
    /// Starts an agent with the invitation `NAME.json`, the log `NAME.log` and a content cache of 1 MiB.
    fn start(folder: &Path, node: &Twind, name: &str) -> Self {
        let mut command = Command::new(built("twin-agent"));
        command.args(["--invitation", &format!("{name}.json"), "--serial-file", "serial", "--state-dir", name]);
        command.args(["--nodes", node.ready["quic"].as_str().unwrap()]);
        command.args(["--content-listen", "", "--content-cache-mib", "1"]);
        let log = File::create(folder.join(format!("{name}.log"))).unwrap();
        Self(command.current_dir(folder).env_remove("RUST_LOG").stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[test]
fn a_box_enrols_only_with_the_newest_invitation_and_its_downloads_are_limited() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let node = Twind::start_with(&dir.path().join("data"), &["--content-rate", "0"]);
    let run = |arguments: &[&str]| twinctl(dir.path(), &node, arguments);
    run(&["site", "put", "s"]);
    run(&["gateway", "invite", "--out", &path("old.json")]);
    run(&["gateway", "invite", "--out", &path("new.json"), "--revoke-others"]);
    run(&["gateway", "accept", "SN-1", "--site", "s", "--name", "box"]);
    fs::write(path("serial"), "SN-1\0").unwrap();
    let refused = Agent::start(dir.path(), &node, "old");
    let log = || fs::read_to_string(path("old.log")).unwrap();
    wait_for("the refusal", log, |log| log.contains("the invitation is unknown"));
    drop(refused);

    let _agent = Agent::start(dir.path(), &node, "new");
    let upload = |name: &str, size_bytes: usize| {
        fs::write(path(name), vec![0; size_bytes]).unwrap();
        run(&["content", "put", &path(name)]).trim().to_owned()
    };
    let desired = json!({"desired": {"small": upload("small", 1), "large": upload("large", 2 << 20)}});
    node.expect(200, "PATCH", "twins/box@s", Some(desired));
    let has = |site: &Value, name: &str, state: &str| {
        site["items"].as_array().unwrap().iter().any(|item| item["name"] == name && item["state"] == state)
    };
    wait_for(
        "the node's rate pauses one content, and the cache has no room for the other",
        || node.request("GET", "sites/s/content", None).1,
        |site| has(site, "small", "paused") && has(site, "large", "no-room"),
    );
}
