//! Runs the real `twin-sim` program on recordings that tests write.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::OnceLock;

use serde_json::{Value, json};
use twin_gateway::Credentials;
use twin_testkit::blocking::until;

use crate::process::{Twind, without_traces};

/// The path of `twin-sim`.
pub fn program() -> &'static Path {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| built("twin-sim"))
}

/// The path of the workspace program `name`, in the same directory as `twind`. Builds the program if it is missing.
pub fn built(name: &str) -> PathBuf {
    let ours = Path::new(env!("CARGO_BIN_EXE_twind"));
    let program = ours.with_file_name(format!("{name}{}", std::env::consts::EXE_SUFFIX));
    if !program.exists() {
        let profile = ours.parent().unwrap();
        let mut build = Command::new(env!("CARGO"));
        build.args(["build", "--bin", name, "--target-dir"]).arg(profile.parent().unwrap());
        // Builds from the workspace root without `-p`, so that dependencies keep their features and are not rebuilt.
        build.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
        if profile.ends_with("release") {
            build.arg("--release");
        }
        assert!(build.status().unwrap().success(), "{name} could not be built");
    }
    program
}

/// A simulated gateway that runs `twin-sim replay`, with a folder for its credentials and recordings.
pub struct Simulator {
    /// The path of the `twin-sim` binary to run.
    pub program: PathBuf,
    folder: tempfile::TempDir,
    site: String,
    quic: String,
}

impl Simulator {
    /// Creates the site with open enrolment if necessary, and adds a gateway to it.
    pub fn new(node: &Twind, site: &str, gateway: &str) -> Self {
        assert!(node.request("PUT", &format!("sites/{site}"), Some(json!({"enrolment": "open"}))).0 < 300);
        let credentials = node.expect(201, "POST", &format!("sites/{site}/gateways"), Some(json!({"name": gateway})));
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("gw.json"), credentials.to_string()).unwrap();
        Self {
            program: program().to_owned(),
            folder,
            site: site.to_owned(),
            quic: node.ready["quic"].as_str().unwrap().to_owned(),
        }
    }

    /// Prepares a simulator whose gateway has a certificate, generated here, instead of a secret.
    pub fn certified(node: &Twind, site: &str, gateway: &str) -> Self {
        assert!(node.request("PUT", &format!("sites/{site}"), Some(json!({"enrolment": "open"}))).0 < 300);
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(vec![format!("{gateway}.store.example")]).unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        let body = json!({"name": gateway, "certificate": pem});
        let (status, credentials) = node.request("POST", &format!("sites/{site}/gateways"), Some(body));
        assert_eq!((status, &credentials["secret"]), (201, &Value::Null), "{credentials}");
        let folder = tempfile::tempdir().unwrap();
        for (field, content) in [("certificateFile", pem), ("keyFile", key.serialize_pem())] {
            std::fs::write(folder.path().join(credentials[field].as_str().unwrap()), content).unwrap();
        }
        std::fs::write(folder.path().join("gw.json"), credentials.to_string()).unwrap();
        Self {
            program: program().to_owned(),
            folder,
            site: site.to_owned(),
            quic: node.ready["quic"].as_str().unwrap().to_owned(),
        }
    }

    /// Prepares a simulator that uses existing credentials, and connects to `nodes`.
    pub fn of(credentials: &Credentials, nodes: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        credentials.save(folder.path().join("gw.json")).unwrap();
        Self { program: program().to_owned(), folder, site: credentials.site.to_string(), quic: nodes.to_owned() }
    }

    pub fn quic(&self) -> &str {
        &self.quic
    }

    /// Writes a recording.
    pub fn recording(&self, name: &str, content: &str) {
        std::fs::write(self.folder.path().join(name), content).unwrap();
    }

    fn command(&self, rate: &str, files: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .current_dir(self.folder.path())
            .args(["replay", "--cluster", &self.quic, "--credentials", "gw.json", "--site", &self.site, "--rate", rate])
            .args(files)
            .env_remove("RUST_LOG")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        without_traces(&mut command);
        command
    }

    pub fn start(&self, rate: &str, files: &[&str]) -> Running {
        Running(Some(self.command(rate, files).spawn().unwrap()))
    }

    /// Starts a replay that traces the fraction `ratio` of its batches, and exports the spans to `collector`.
    pub fn traced(&self, ratio: &str, collector: &str, files: &[&str]) -> Running {
        let mut command = self.command("max", files);
        command.args(["--trace-ratio", ratio]).env("OTEL_EXPORTER_OTLP_ENDPOINT", collector);
        Running(Some(command.spawn().unwrap()))
    }

    /// Replaces the CA in this gateway's credentials with the CA that `other` trusts.
    pub fn trust(&self, other: &Self) {
        let read = |simulator: &Self| -> Value {
            serde_json::from_slice(&std::fs::read(simulator.folder.path().join("gw.json")).unwrap()).unwrap()
        };
        let mut credentials = read(self);
        credentials["ca"] = read(other)["ca"].clone();
        std::fs::write(self.folder.path().join("gw.json"), credentials.to_string()).unwrap();
    }

    /// Replaces this gateway's credentials with those of `of`.
    pub fn take_credentials(&self, of: &Self) {
        std::fs::copy(of.folder.path().join("gw.json"), self.folder.path().join("gw.json")).unwrap();
    }

    /// Rotates the gateway's key, and saves the new credentials, which contain the node's current CA.
    pub fn renew(&self, node: &Twind, gateway: &str) {
        let keys = format!("sites/{}/gateways/{gateway}/keys", self.site);
        let credentials = node.expect(201, "POST", &keys, Some(json!({"overlapSeconds": 0})));
        std::fs::write(self.folder.path().join("gw.json"), credentials.to_string()).unwrap();
    }

    /// Runs `twin-sim dead-letters` with these arguments on the replay's outbox.
    pub fn dead_letters(&self, arguments: &[&str]) {
        let mut command = Command::new(&self.program);
        command.current_dir(self.folder.path()).arg("dead-letters").args(arguments).args(["--state", "gw.replay"]);
        let output = command.env_remove("RUST_LOG").output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Runs a replay to its end, at full speed.
    pub fn replay(&self, files: &[&str]) -> Ended {
        self.start("max", files).ended()
    }
}

/// A running replay process, which is killed on drop.
pub struct Running(Option<Child>);

impl Running {
    pub fn has_ended(&mut self) -> bool {
        self.0.as_mut().unwrap().try_wait().unwrap().is_some()
    }

    pub fn signal(&self, signal: &str) {
        let pid = self.0.as_ref().unwrap().id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
    }

    pub fn ended(mut self) -> Ended {
        until("the replay ends", || self.has_ended());
        Ended::from(self.0.take().unwrap().wait_with_output().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The exit code and output of a replay.
#[derive(Debug)]
pub struct Ended {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl From<Output> for Ended {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
    }
}
