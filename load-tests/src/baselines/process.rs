//! Runs a baseline server in a separate process, like the node.

use std::ffi::OsStr;
use std::io::BufRead as _;
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use twin_node_harness::Process;

/// A process that runs a hidden server subcommand, which prints its address as the first line. Killed when dropped.
pub(crate) struct BaselineProcess {
    _child: Process,
    pub(crate) addr: SocketAddr,
}

impl BaselineProcess {
    /// Starts the process, and waits until it serves.
    pub(crate) fn start(subcommand: &str, argument: impl AsRef<OsStr>) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(subcommand).arg(argument).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = Process::spawn(&mut command).with_context(|| subcommand.to_owned())?;
        let mut line = String::new();
        child.output().read_line(&mut line)?;
        let addr = line.trim().parse().with_context(|| format!("{subcommand} said {line:?}"))?;
        Ok(Self { _child: child, addr })
    }
}
