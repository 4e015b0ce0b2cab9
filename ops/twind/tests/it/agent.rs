//! Test helpers for an agent process that connects to a node and serves one device, `fridge`.

use std::ffi::OsStr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use twin_node_harness::Process;
use twin_node_harness::http::{Request, Response};
use twin_testkit::blocking::wait_for;

use crate::process::{Twind, without_traces};

/// An agent's process, which is killed when this is dropped.
pub struct Agent<'a> {
    _process: Process,
    folder: &'a Path,
}

impl<'a> Agent<'a> {
    pub fn start(program: &Path, folder: &'a Path, node: &str) -> Self {
        Self::start_with_env(program, folder, node, &[])
    }

    pub fn start_with_env(program: &Path, folder: &'a Path, node: &str, variables: &[(&str, &OsStr)]) -> Self {
        let mut command = Command::new(program);
        without_traces(&mut command);
        command.envs(variables.iter().copied());
        command.args(["--credentials", "box.json", "--state-dir", "state", "--content-listen", "", "--nodes", node]);
        let mut process = Process::start(command.current_dir(folder).stderr(Stdio::null()));
        let ready = process.line();
        assert!(ready.contains("ready"), "{ready}");
        Self { _process: process, folder }
    }

    /// Sends a request to the local API, and returns the whole response, which must be a success.
    pub fn ask(&self, request: &str, body: &str) -> Response {
        self.send(&Request::http_1_0(request).body(body))
    }

    /// Like [`Self::ask`], for a request with headers.
    pub fn send(&self, request: &Request) -> Response {
        let stream = UnixStream::connect(self.folder.join("state/agent.sock")).unwrap();
        let response = request.send(stream).unwrap();
        assert!(
            (200..300).contains(&response.status),
            "{}: {response:?}",
            String::from_utf8_lossy(&request.to_bytes())
        );
        response
    }

    pub fn report(&self, temperature: u64) {
        self.ask("PATCH /v1/twins/fridge/reported", &json!({ "temperature": temperature }).to_string());
    }

    pub fn until_desired(&self, text: &str) {
        wait_for(text, || self.ask("GET /v1/twins/fridge", ""), |twin| twin.text().contains(text));
    }
}

pub fn until_fridge(node: &Twind, accept: impl Fn(&Value) -> bool) -> Value {
    wait_for("the fridge's twin", || node.request("GET", "twins/fridge", None).1, accept)
}
