//! The demo's child processes: its nodes, and the main store's first proxy.
#![allow(clippy::disallowed_methods, reason = "the demo runs real processes")]

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cli::TracesArgs;

/// The addresses that a node listens on. They are saved, so that the node is found again after a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeAddresses {
    /// The listen address of the REST API.
    pub(crate) http: SocketAddr,
    /// The listen address for gateways.
    pub(crate) quic: SocketAddr,
    /// The listen address for other nodes.
    pub(crate) peer: SocketAddr,
    /// The address of the relay through which other nodes reach `peer`; `None` if they connect directly.
    pub(crate) wire: Option<SocketAddr>,
}

impl NodeAddresses {
    /// Reserves addresses that stay free while a killed node is down, so that it can restart on them. `http` overrides
    /// the REST address.
    pub(crate) fn reserve(http: Option<SocketAddr>) -> std::io::Result<Self> {
        let mut http = http.unwrap_or_else(|| (Ipv4Addr::LOCALHOST, 0).into());
        twin_ports::reserve_if_unset(&mut http)?;
        let quic = twin_ports::reserve()?;
        let peer = twin_ports::reserve()?;
        Ok(Self { http, quic, peer, wire: None })
    }

    /// The address that gateways connect to: `quic`, or the relay in front of it.
    pub(crate) fn for_gateways(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.quic.port()).into()
    }
}

/// A running child process.
#[derive(Debug)]
pub(crate) struct ChildProcess {
    child: Child,
    /// The child's standard input. The child stops when this pipe closes, which happens no matter how the demo ends.
    _alive: ChildStdin,
}

/// How a node is started.
#[derive(Clone, Debug)]
pub(crate) struct NodeStart {
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) at: NodeAddresses,
    /// The address of the cluster to join, and the file that holds the join token.
    pub(crate) join: Option<(String, PathBuf)>,
    pub(crate) traces: TracesArgs,
    /// Further flags of `twind serve`.
    pub(crate) flags: Vec<String>,
}

impl NodeStart {
    /// Starts the process, blocks until it serves requests, and returns it with its REST URL.
    pub(crate) fn run(&self) -> anyhow::Result<(ChildProcess, String)> {
        let log = self.log_path();
        let mut command = ChildProcess::command()?;
        command
            .args(["serve", "--until-stdin-ends", "--memory", "320MiB"])
            .args(["--node-name", &self.name, "--http", &self.at.http.to_string()])
            .args(["--quic", &self.at.quic.to_string(), "--peer", &self.at.peer.to_string(), "--data-dir"])
            .arg(&self.data_dir)
            .args(&self.flags);
        if let Some((at, token)) = &self.join {
            command.args(["--join", at, "--join-token-file"]).arg(token);
        }
        if let Some(collector) = &self.traces.otlp_endpoint {
            command.args(["--otlp-endpoint", collector]);
        }
        if let Some(ratio) = self.traces.trace_ratio {
            command.args(["--trace-ratio", &ratio.to_string()]);
        }
        if std::env::var_os("RUST_LOG").is_none() {
            command.env("RUST_LOG", "warn");
        }

        let mut process = ChildProcess::spawn(&mut command, &log)?;
        let stdout = process.child.stdout.take().context("cannot open the stdout of a node")?;
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line)?;
        let ready: Value = serde_json::from_str(&line).map_err(|_| {
            let said = std::fs::read_to_string(&log).unwrap_or_default();
            anyhow::anyhow!("node {} failed to start: {}", self.name, said.lines().last().unwrap_or("no output"))
        })?;
        let url = ready["http"].as_str().unwrap_or_default().to_owned();
        Ok((process, url))
    }

    fn log_path(&self) -> PathBuf {
        self.data_dir.with_extension("log")
    }
}

impl ChildProcess {
    /// A command that runs this executable.
    pub(crate) fn command() -> anyhow::Result<Command> {
        Ok(Command::new(std::env::current_exe().context("cannot find the twind executable")?))
    }

    /// Starts a command that stops when its standard input ends. Its standard error goes to `log`.
    pub(crate) fn spawn(command: &mut Command, log: &Path) -> anyhow::Result<Self> {
        let log_file = File::create(log).with_context(|| format!("cannot write {}", log.display()))?;

        // Use a separate process group, so that Ctrl-C reaches only the demo, which stops the store first.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log_file);
        let mut child = command.spawn().context("cannot start a child process")?;
        let alive = child.stdin.take().context("cannot open the stdin of a child process")?;
        Ok(Self { child, _alive: alive })
    }

    /// Kills the process with SIGKILL, to simulate a power cut.
    pub(crate) fn kill(mut self) {
        // Fails if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Stops the process gracefully, and blocks until it exits.
    pub(crate) fn stop(self) {
        let Self { mut child, _alive: alive } = self;
        drop(alive);
        let _ = child.wait();
    }

    /// Whether the process has exited.
    pub(crate) fn has_ended(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(_)))
    }
}

/// Addresses of the nodes of an earlier run, by name.
pub(crate) fn read_addresses(path: &Path) -> Vec<(String, NodeAddresses)> {
    std::fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}
