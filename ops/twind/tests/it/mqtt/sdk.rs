//! Runs the unmodified SDKs in child processes: `azure-iot-device` and `awsiotsdk` for Python, and `azure-iot-device`
//! and `aws-iot-device-sdk` for Node.js.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use serde_json::{Value, json};
use twin_node_harness::Process;
use twin_visible_skip::skipped;

use super::certificate::Certificate;
use super::{Node, name_of};

const AZURE_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/mqtt/azure_device.py");
const AZURE_NODE_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/mqtt/azure_device.js");
const AWS_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/mqtt/aws_client.py");
const AWS_NODE_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/mqtt/aws_firmware.js");
const HOST_NAMES_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/mqtt/host_names.js");
/// Timeout for reading each line of output from the SDK's process.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The Python interpreter for Azure's SDKs: `TWINMESH_AZURE_PYTHON`, or else `python3`. If it lacks `module`, reports
/// the test as skipped and returns `None`.
pub fn python_with(module: &str) -> Option<String> {
    python("TWINMESH_AZURE_PYTHON", module, "Azure's SDK")
}

fn python(variable: &str, module: &str, sdk: &str) -> Option<String> {
    let python = std::env::var(variable).unwrap_or_else(|_| "python3".to_owned());
    let found = Command::new(&python).args(["-c", &format!("import {module}")]).stderr(Stdio::null()).status();
    if !found.is_ok_and(|status| status.success()) {
        skipped(&format!("{sdk}: no Python with {module} here"));
        return None;
    }
    Some(python)
}

/// A Node.js command that finds packages in `TWINMESH_AZURE_NODE`, or else in its default paths. If `package` is
/// missing, reports the test as skipped and returns `None`.
pub fn node_js_with(package: &str) -> Option<Command> {
    let node = || {
        let mut command = Command::new("node");
        command.args(["--require", HOST_NAMES_SCRIPT]);
        if let Ok(folder) = std::env::var("TWINMESH_AZURE_NODE") {
            command.env("NODE_PATH", format!("{folder}/node_modules"));
        }
        command
    };
    let found = node().args(["-e", &format!("require.resolve('{package}')")]).stderr(Stdio::null()).status();
    if !found.is_ok_and(|status| status.success()) {
        skipped(&format!("a cloud's SDK: no Node.js with {package} here"));
        return None;
    }
    Some(node())
}

pub struct Device {
    process: Process,
    input: ChildStdin,
    lines: Receiver<Value>,
    heard: Vec<Value>,
}

impl Device {
    /// Starts a device that uses Azure's Python SDK. Returns `None` if the SDK is not installed.
    pub fn start(node: &Node, id: &str, key: &str) -> Option<Self> {
        Self::start_with(node, &format!("HostName={};DeviceId={id};SharedAccessKey={key}", node.host), None)
    }

    /// Starts a device that authenticates with a certificate instead of a key.
    pub fn start_x509(node: &Node, id: &str, certificate: &Certificate) -> Option<Self> {
        Self::start_with(node, &format!("HostName={};DeviceId={id};x509=true", node.host), Some(certificate))
    }

    /// Starts a device that is configured for `hub`, with the node as its `GatewayHostName`.
    pub fn start_behind(node: &Node, hub: &str, id: &str, key: &str) -> Option<Self> {
        let connection = format!("HostName={hub};DeviceId={id};SharedAccessKey={key};GatewayHostName={}", node.host);
        Self::start_with(node, &connection, None)
    }

    /// Starts a device whose tokens expire after `seconds`. The SDK renews each token two minutes before it expires.
    pub fn start_renewing(node: &Node, id: &str, key: &str, seconds: u32) -> Option<Self> {
        let mut command = Command::new(python_with("azure.iot.device")?);
        let connection = format!("HostName={};DeviceId={id};SharedAccessKey={key}", node.host);
        command.args([AZURE_SCRIPT, &connection]).arg(node.ca_file()).env("SASTOKEN_TTL", seconds.to_string());
        Some(Self::run(command))
    }

    /// Starts a device that connects over a WebSocket to port 443.
    pub fn start_by_websocket(node: &Node, id: &str, key: &str) -> Option<Self> {
        let mut command = Command::new(python_with("azure.iot.device")?);
        let connection = format!("HostName={};DeviceId={id};SharedAccessKey={key}", node.host);
        command.args([AZURE_SCRIPT, &connection]).arg(node.ca_file()).env("BY_WEBSOCKET", "1");
        Some(Self::run(command))
    }

    /// Starts a device that uses the SDK for Node.js over a WebSocket.
    pub fn start_node_by_websocket(node: &Node, id: &str, key: &str) -> Option<Self> {
        let mut command = node_js_with("azure-iot-device-mqtt")?;
        let connection = format!("HostName={};DeviceId={id};SharedAccessKey={key}", node.host);
        command.args([AZURE_NODE_SCRIPT, &connection]).arg(node.ca_file()).env("BY_WEBSOCKET", "1");
        Some(Self::run(command))
    }

    /// Starts a device that uses the SDK for Node.js.
    pub fn start_node(node: &Node, id: &str, key: &str) -> Option<Self> {
        let mut command = node_js_with("azure-iot-device-mqtt")?;
        let connection = format!("HostName={};DeviceId={id};SharedAccessKey={key}", name_of(&node.host));
        command.args([AZURE_NODE_SCRIPT, &connection]).arg(node.ca_file());
        Some(Self::run(command))
    }

    fn start_with(node: &Node, connection: &str, certificate: Option<&Certificate>) -> Option<Self> {
        let mut command = Command::new(python_with("azure.iot.device")?);
        command.args([AZURE_SCRIPT, connection]).arg(node.ca_file());
        command.args(certificate.iter().flat_map(|certificate| [&certificate.file, &certificate.key_file]));
        Some(Self::run(command))
    }

    /// Starts an AWS client with this MQTT version. Without a port, it uses the SDK's default.
    pub fn start_aws(node: &Node, version: u8, port: Option<u16>, id: &str, certificate: &Certificate) -> Option<Self> {
        let mut command = Command::new(python("TWINMESH_AWS_PYTHON", "awsiot", "AWS's SDK")?);
        let port = port.map_or_else(String::new, |port| port.to_string());
        command.args([AWS_SCRIPT, &version.to_string(), &node.host, &port]).arg(node.ca_file()).arg(id);
        command.args([&certificate.file, &certificate.key_file]);
        Some(Self::run(command))
    }

    /// Starts an AWS thing that uses version 1 of AWS's SDK for Node.js.
    pub fn start_aws_node(node: &Node, thing: &str, certificate: &Certificate) -> Option<Self> {
        let mut command = node_js_with("aws-iot-device-sdk")?;
        command.args([AWS_NODE_SCRIPT, &name_of(&node.host)]).arg(node.ca_file()).arg(thing);
        command.args([&certificate.file, &certificate.key_file]);
        Some(Self::run(command))
    }

    fn run(mut command: Command) -> Self {
        let mut process = Process::start(command.stdin(Stdio::piped()).stderr(Stdio::null()));
        let (say, lines) = channel();
        let output = BufReader::new(process.stdout.take().unwrap());
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| say.send(serde_json::from_str(&line).unwrap()))
        });
        Self { input: process.stdin.take().unwrap(), process, lines, heard: Vec::new() }
    }

    /// Runs an SDK call and returns its result, or the name or message of its exception.
    pub fn try_do(&mut self, command: Value) -> Result<Value, String> {
        writeln!(self.input, "{command}").unwrap();
        loop {
            let line = self.lines.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("{command}: {error}"));
            if let Some(done) = line.get("done") {
                return Ok(done.clone());
            }
            if let Some(failed) = line.get("failed") {
                return Err(failed.as_str().unwrap().to_owned());
            }
            self.heard.push(line);
        }
    }

    pub fn do_(&mut self, command: Value) -> Value {
        self.try_do(command.clone()).unwrap_or_else(|error| panic!("{command}: {error}"))
    }

    /// Returns the oldest unread event of this kind, and waits for one if necessary.
    pub fn next_event(&mut self, what: &str) -> Value {
        loop {
            if let Some(at) = self.heard.iter().position(|line| line.get(what).is_some()) {
                return self.heard.remove(at)[what].take();
            }
            self.heard.push(self.lines.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("no {what}: {error}")));
        }
    }

    /// Skips events of this kind until one has this value.
    pub fn wait_for_event(&mut self, what: &str, value: &Value) {
        while self.next_event(what) != *value {}
    }

    /// Suspends the device's process, so that it stays connected but silent.
    pub fn freeze(&self) {
        self.process.signal("-STOP");
    }

    /// Resumes the suspended process.
    pub fn thaw(&self) {
        self.process.signal("-CONT");
    }

    pub fn get(&mut self) -> Value {
        self.do_(json!(["get"]))
    }
}
