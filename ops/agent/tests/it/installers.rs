//! Installers and the agent's own updates, with shell scripts as the signed files.

use std::fs;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::json;
use twin_client::ConvergenceState;
use twin_testkit::blocking::{until, wait_for};

use crate::content::{rest, upload};
use crate::store::{AGENT, BOX, Store};

const KEY_ID: &[u8] = b"12345678";

/// A key that signs as minisign does.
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

    /// Uploads a signed script, and returns the value that names it.
    fn publish(&self, store: &Store, script: &str, comment: &str) -> String {
        let script = format!("#!/bin/sh\n# {comment}\n{script}\n");
        let id = upload(store, script.as_bytes());
        rest(store, "PUT", &format!("content/{id}/signature"), "text/plain", self.sign(&script, comment).as_bytes());
        format!("content/{id}")
    }
}

/// Restarts the agent with one installer, which has these further settings.
fn configure(store: &mut Store, signer: &Signer, settings: &str) {
    let text =
        format!("[a]\nproperty = 'firmware'\nkey = '{}'\nmodel = 'm'\nfloor = '1.2'\n{settings}", signer.public_key());
    fs::write(store.dir.path().join("installers.toml"), text).unwrap();
    store.restart_agent_with(&["--installers", "installers.toml"]);
}

#[track_caller]
fn rejection(store: &Store, twin: &str, value: &str) -> String {
    store.desire(twin, json!({ "firmware": value }));
    store.until_state(twin, "/firmware", ConvergenceState::Rejected)
}

#[track_caller]
fn install(store: &Store, twin: &str, value: &str) {
    store.desire(twin, json!({ "firmware": value }));
    store.until_reported(twin, |reported| reported["firmware"] == value);
}

fn runs(store: &Store) -> String {
    fs::read_to_string(store.dir.path().join("runs")).unwrap_or_default()
}

#[test]
fn a_command_runs_only_for_a_signed_file_of_its_model_and_never_twice() {
    let signer = Signer::new(1);
    let mut store = Store::start(&[]);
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

    // The script ends with the agent that started it.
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

#[test]
fn the_root_unit_verifies_the_file_by_its_own_settings() {
    let signer = Signer::new(1);
    let mut store = Store::start(&[]);
    let dir = store.dir.path().to_owned();
    configure(&mut store, &signer, "command = ['/bin/sh']\nsocket = 'root.sock'");
    fs::write(dir.join("root.toml"), fs::read_to_string(dir.join("installers.toml")).unwrap().replace("'1.2'", "'3'"))
        .unwrap();
    let listener = UnixListener::bind(dir.join("root.sock")).unwrap();
    // As systemd does for a socket with Accept=yes.
    let unit = std::thread::spawn(move || {
        for stream in listener.incoming().flatten().take(2) {
            let output = OwnedFd::from(stream.try_clone().unwrap());
            let mut command = Command::new(AGENT);
            command.args(["install", "root.toml", "."]).current_dir(&dir).stdin(OwnedFd::from(stream)).stdout(output);
            assert!(command.status().unwrap().success());
        }
    });
    let note = "echo $TWIN_VERSION >> runs";
    assert!(rejection(&store, BOX, &signer.publish(&store, note, "model=m version=2")).contains("floor 3"));
    install(&store, BOX, &signer.publish(&store, note, "model=m version=3"));
    assert_eq!(runs(&store), "3\n");
    unit.join().unwrap();
}

#[test]
fn a_version_that_crashes_hangs_or_loses_power_is_rejected_and_no_report_is_lost() {
    let signer = Signer::new(1);
    let mut store = Store::start(&[]);
    configure(&mut store, &signer, "agent = true");
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let unconnected = format!(
        "echo $$ > trial; exec {AGENT} --credentials bs-1.json --state-dir state --content-listen '' --installers installers.toml --nodes {}",
        silent.local_addr().unwrap()
    );
    // Reports through a version that is on trial, and returns its process id.
    let report_on_trial = |store: &Store, version: u32| {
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
    let rejected = |store: &Store| store.until_state(BOX, "/firmware", ConvergenceState::Rejected);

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
