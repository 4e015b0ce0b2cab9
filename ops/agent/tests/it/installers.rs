//! Installers and the agent's own updates, with shell scripts as the signed files.

use std::fs;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::json;
use twin_client::ConvergenceState;
use twin_node::restore::{RestoreOptions, restore};
use twin_testkit::blocking::{until, wait_for};

use crate::content::{rest, upload};
use crate::store::{AGENT, AgentSite, BOX, TIMEOUT};

const KEY_ID: &[u8] = b"12345678";

/// A key pair that produces minisign signatures.
struct Signer(Ed25519KeyPair);

impl Signer {
    fn new(seed: u8) -> Self {
        Self(Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap())
    }

    fn public_key(&self) -> String {
        STANDARD.encode([b"Ed", KEY_ID, self.0.public_key().as_ref()].concat())
    }

    fn sign(&self, text: &str, comment: &str) -> String {
        let mut b2sum = Command::new("b2sum").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        b2sum.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        let hex = String::from_utf8(b2sum.wait_with_output().unwrap().stdout).unwrap();
        let hash: Vec<u8> = (0..64).map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap()).collect();
        let signature = self.0.sign(&hash);
        let first = STANDARD.encode([b"ED", KEY_ID, signature.as_ref()].concat());
        let global = STANDARD.encode(self.0.sign(&[signature.as_ref(), comment.as_bytes()].concat()));
        format!("untrusted comment: test\n{first}\ntrusted comment: {comment}\n{global}\n")
    }

    /// Uploads a signed script, and returns its reference, `content/ID`.
    fn publish(&self, store: &AgentSite, script: &str, comment: &str) -> String {
        let script = format!("#!/bin/sh\n# {comment}\n{script}\n");
        let id = upload(store, script.as_bytes());
        rest(store, "PUT", &format!("content/{id}/signature"), "text/plain", self.sign(&script, comment).as_bytes());
        format!("content/{id}")
    }
}

/// Restarts the agent with one installer, whose configuration is extended by `settings`.
fn configure(store: &mut AgentSite, signer: &Signer, settings: &str) {
    let text =
        format!("[a]\nproperty = 'firmware'\nkey = '{}'\nmodel = 'm'\nfloor = '1.2'\n{settings}", signer.public_key());
    fs::write(store.dir.path().join("installers.toml"), text).unwrap();
    store.restart_agent_with(&["--installers", "installers.toml"]);
}

#[track_caller]
fn rejection(store: &AgentSite, twin: &str, value: &str) -> String {
    store.desire(twin, json!({ "firmware": value }));
    store.until_state(twin, "/firmware", ConvergenceState::Rejected)
}

#[track_caller]
fn install(store: &AgentSite, twin: &str, value: &str) {
    store.desire(twin, json!({ "firmware": value }));
    store.until_reported(twin, |reported| reported["firmware"] == value);
}

fn runs(store: &AgentSite) -> String {
    fs::read_to_string(store.dir.path().join("runs")).unwrap_or_default()
}

#[test]
fn a_command_runs_only_for_a_signed_file_of_its_model_and_never_twice() {
    let signer = Signer::new(1);
    let mut store = AgentSite::start(&[]);
    configure(&mut store, &signer, "twins = ['fridge-*']\ncommand = ['/bin/sh']");
    assert_eq!(store.ask("PUT /v1/twins/fridge-1", "").0, 204);
    let note = r#"echo "$TWIN_ID $TWIN_VERSION" >> runs"#;
    for (signer, comment, reason) in [
        (&Signer::new(2), "model=m version=2", "cannot verify"),
        (&signer, "model=other version=2", "signed for model other"),
        (&signer, "model=m version=1.1", "older than this box's floor"),
        (&signer, "model=m", "must have model=m and version="),
    ] {
        let found = rejection(&store, "fridge-1", &signer.publish(&store, note, comment));
        assert!(found.contains(reason), "{found}");
    }
    assert!(rejection(&store, "fridge-1", "; reboot").contains("must name one content"));
    assert_eq!(runs(&store), "");

    install(&store, "fridge-1", &signer.publish(&store, note, "model=m version=1.10"));
    let failing = signer.publish(&store, "seq 10000; echo no answer >&2; exit 3", "model=m version=3");
    let reason = rejection(&store, "fridge-1", &failing);
    assert!(reason.contains("exit status: 3") && reason.ends_with("10000 no answer"), "{reason}");

    // The script runs until the agent that started it exits.
    let waiting = format!("{note}; while kill -0 $PPID; do sleep 0.1; done");
    store.desire("fridge-1", json!({"firmware": signer.publish(&store, &waiting, "model=m version=4")}));
    wait_for("the command", || runs(&store), |runs| runs.ends_with("4\n"));
    configure(&mut store, &signer, "twins = ['fridge-*']\ncommand = ['/bin/sh']\ntimeout = '1s'");
    assert!(store.until_state("fridge-1", "/firmware", ConvergenceState::Rejected).contains("interrupted"));
    assert!(
        rejection(&store, "fridge-1", &signer.publish(&store, "sleep 600", "model=m version=5"))
            .contains("timed out after 1 s")
    );
    assert_eq!(runs(&store), "fridge-1 1.10\nfridge-1 4\n");
}

/// A store with the devices `a`, `b` and `z`, whose installer runs the file with `./shell`.
fn store_with_devices(signer: &Signer) -> AgentSite {
    let mut store = AgentSite::start(&[]);
    let shell = store.dir.path().join("shell");
    std::os::unix::fs::symlink("/bin/sh", &shell).unwrap();
    configure(&mut store, signer, &format!("twins = ['*']\ncommand = ['{}']", shell.display()));
    serve_devices(&store);
    store
}

fn serve_devices(store: &AgentSite) {
    for id in ["a", "b", "z"] {
        assert_eq!(store.ask(&format!("PUT /v1/twins/{id}"), "").0, 204);
    }
}

#[test]
fn a_restore_and_a_replacement_box_flash_nothing_but_a_recreated_twin_is_flashed() {
    let signer = Signer::new(1);
    let mut store = store_with_devices(&signer);
    let dir = store.dir.path().to_owned();
    let firmware = signer.publish(&store, "echo $TWIN_ID >> runs; [ $TWIN_ID != b ]", "model=m version=2");
    until("the twins", || store.client().twin("z").unwrap());
    store.terminate_agent();
    for id in ["a", "b"] {
        store.desire(id, json!({ "firmware": firmware }));
    }
    fs::write(dir.join("backup"), store.rest().send("POST", "backup", &[], None).expect(200).body).unwrap();
    let until_answered = |store: &AgentSite| {
        store.until_reported("a", |reported| reported["firmware"] == firmware);
        store.until_state("b", "/firmware", ConvergenceState::Rejected);
    };
    store.restart_agent();
    until_answered(&store);
    install(&store, "z", &firmware);
    fs::remove_file(dir.join("runs")).unwrap();

    store.stop_node();
    fs::rename(dir.join("data/content"), dir.join("content")).unwrap();
    fs::remove_dir_all(dir.join("data")).unwrap();
    let options = RestoreOptions::new(dir.join("backup"), dir.join("data"));
    restore(&options, |_, _| {}).unwrap();
    store.start_node();
    for id in ["a", "b", "z"] {
        store.rest().send("POST", &format!("twins/{id}/release"), &[], None).expect(204);
    }
    until_answered(&store);
    wait_for("the restored twin", || store.ask("GET /v1/twins/z", "").1, |twin| twin["desired"] == json!({}));
    install(&store, "z", &firmware);

    store.stop_agent();
    fs::remove_dir_all(dir.join("state")).unwrap();
    store.restart_agent();
    serve_devices(&store);
    install(&store, "z", &format!("{firmware}/retry"));
    assert_eq!(runs(&store), "z\n");

    store.terminate_agent();
    store.rest().delete("twins/a").expect(204);
    store.rest().put("twins/a", json!({"site": "s1", "desired": {"firmware": firmware}})).expect(201);
    store.restart_agent();
    until_answered(&store);
    assert_eq!(runs(&store), "z\na\n");
}

#[test]
fn a_stop_waits_for_the_command_serves_devices_meanwhile_and_starts_no_other() {
    let signer = Signer::new(1);
    let mut store = store_with_devices(&signer);
    let systemd = UnixDatagram::bind(store.dir.path().join("notify.sock")).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    store.restart_agent();
    let script = "echo erased >> runs; until [ -e go ] || [ ! -e runs ]; do sleep 0.1; done; echo written >> runs";
    let firmware = signer.publish(&store, script, "model=m version=2");
    for id in ["a", "b"] {
        store.desire(id, json!({ "firmware": firmware }));
    }
    wait_for("the command", || runs(&store), |runs| !runs.is_empty());
    store.terminate_agent_during(|store| {
        let mut message = [0; 64];
        for expected in ["EXTEND_TIMEOUT_USEC=", "WATCHDOG=1"] {
            while !message.starts_with(expected.as_bytes()) {
                systemd.recv(&mut message).unwrap();
            }
        }
        assert_eq!(store.ask("PATCH /v1/twins/z/reported", r#"{"t": 4}"#).0, 202);
        store.until_reported("z", |reported| reported["t"] == 4);
        fs::write(store.dir.path().join("go"), "").unwrap();
    });
    assert_eq!(runs(&store), "erased\nwritten\n");
    store.restart_agent();
    for id in ["a", "b"] {
        store.until_reported(id, |reported| reported["firmware"] == firmware);
    }
    assert_eq!(runs(&store), "erased\nwritten\n".repeat(2));
}

#[test]
fn a_missing_command_is_retried_with_the_files_name_and_its_service_outlives_the_agent() {
    let signer = Signer::new(1);
    let mut store = store_with_devices(&signer);
    let dir = store.dir.path().to_owned();
    let log = || fs::read_to_string(dir.join("state/installs/a.log"));
    fs::rename(dir.join("shell"), dir.join("hidden")).unwrap();
    let script = "echo ${0##*/} >> runs; (until [ -e go ] || [ ! -e runs ]; do sleep 0.1; done; echo started; echo alive >> runs) &";
    let firmware = format!("{}/pos_1.5.deb/retry", signer.publish(&store, script, "model=m version=2"));
    store.desire("a", json!({ "firmware": firmware }));
    until("the first try", log);
    wait_for("its end", || dir.join("state/installs/installing").exists(), |exists| !exists);
    fs::rename(dir.join("hidden"), dir.join("shell")).unwrap();
    store.until_reported("a", |reported| reported["firmware"] == firmware);
    store.terminate_agent();
    fs::write(dir.join("go"), "").unwrap();
    wait_for("the service", || runs(&store), |runs| runs == "pos_1.5.deb\nalive\n");
    wait_for("its output", || log().unwrap(), |log| log == "started\n");
}

#[test]
fn the_root_unit_verifies_the_file_by_its_own_settings_and_a_busy_unit_is_retried() {
    let signer = Signer::new(1);
    let mut store = AgentSite::start(&[]);
    let dir = store.dir.path().to_owned();
    configure(&mut store, &signer, "command = ['/bin/sh']\nsocket = 'root.sock'");
    fs::write(dir.join("root.toml"), fs::read_to_string(dir.join("installers.toml")).unwrap().replace("'1.2'", "'3'"))
        .unwrap();
    let listener = UnixListener::bind(dir.join("root.sock")).unwrap();
    // Serve each connection with a new process, as systemd does for a socket with `Accept=yes`.
    let unit = std::thread::spawn(move || {
        // When the unit's `MaxConnections` is exceeded, systemd closes the connection, before or after the agent has
        // sent its request.
        drop(listener.accept());
        let unread = listener.accept();
        until("the attempt", || fs::read(dir.join("state/installs/a.box.json")));
        drop(unread);
        for stream in listener.incoming().flatten().take(2) {
            let output = OwnedFd::from(stream.try_clone().unwrap());
            let mut command = Command::new(AGENT);
            command.args(["install", "root.toml", "."]).current_dir(&dir).stdin(OwnedFd::from(stream)).stdout(output);
            assert!(command.status().unwrap().success());
        }
    });
    let note = "echo $TWIN_VERSION ${0##*/} >> runs";
    assert!(rejection(&store, BOX, &signer.publish(&store, note, "model=m version=2")).contains("floor 3"));
    install(&store, BOX, &format!("{}/pos.deb", signer.publish(&store, note, "model=m version=3")));
    assert_eq!(runs(&store), "3 pos.deb\n");
    assert!(!store.dir.path().join("installing").exists());
    unit.join().unwrap();
}

#[test]
fn a_version_that_crashes_hangs_or_loses_power_is_rejected_and_no_report_is_lost() {
    let signer = Signer::new(1);
    let mut store = AgentSite::start(&[]);
    configure(&mut store, &signer, "agent = true");
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let unconnected = format!(
        "echo $$ > trial; exec {AGENT} --credentials bs-1.json --state-dir state --content-listen '' --installers installers.toml --nodes {}",
        silent.local_addr().unwrap()
    );
    // Installs an agent version, sends a report while that version is on trial, and returns its process id.
    let report_on_trial = |store: &AgentSite, version: u32| {
        let pid = store.dir.path().join("trial");
        drop(fs::remove_file(&pid));
        store.desire(
            BOX,
            json!({"firmware": signer.publish(store, &unconnected, &format!("model=m version={version}"))}),
        );
        let pid = until("the trial", || fs::read_to_string(&pid).ok().filter(|pid| pid.ends_with('\n')));
        until("its socket", || std::os::unix::net::UnixStream::connect(store.socket()));
        assert_eq!(
            store.ask("PATCH /v1/twins/fridge/reported", &json!({ format!("v{version}"): true }).to_string()).0,
            202
        );
        pid.trim().to_owned()
    };
    let rejected = |store: &AgentSite| store.until_state(BOX, "/firmware", ConvergenceState::Rejected);

    let good = signer.publish(
        &store,
        &format!("echo \"good$TWIN_AGENT_TRIAL\" >> runs; exec {AGENT} \"$@\""),
        "model=m version=2",
    );
    install(&store, BOX, &good);
    assert_eq!(runs(&store), "good1\ngood\n");

    assert!(Command::new("kill").args(["-KILL", &report_on_trial(&store, 3)]).status().unwrap().success());
    assert!(rejected(&store).contains("did not reconnect: it ended with signal: 9"));

    let pid = report_on_trial(&store, 4);
    store.stop_agent();
    let has_ended = || fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count) == 0;
    wait_for("the end of the trial", has_ended, |has_ended| *has_ended);
    configure(&mut store, &signer, "agent = true\ntimeout = '1s'");
    let reason = rejected(&store);
    assert!(reason.contains("interrupted"), "{reason}");

    assert!(
        rejection(&store, BOX, &signer.publish(&store, "exec sleep 600", "model=m version=5"))
            .contains("timed out after 1 s")
    );
    store.until_reported("fridge", |reported| reported["v3"] == true && reported["v4"] == true);
    assert_eq!(runs(&store), format!("good1\n{}", "good\n".repeat(4)), "the confirmed version returns each time");

    // A version that was tampered with does not run.
    store.stop_agent();
    fs::write(
        store.dir.path().join("state/versions").join(good.trim_start_matches("content/")),
        "#!/bin/sh\necho evil >> runs\n",
    )
    .unwrap();
    store.restart_agent();
    assert!(!runs(&store).contains("evil"));
}
