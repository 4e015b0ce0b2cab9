//! The gateways of an audit: started, killed, waited for, and in the end compared with the twins.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use rustix::process::Signal;

use crate::audit::gateway_process::{GatewayProcess, GatewayProcessConfig};
use crate::audit::network_paths::GatewayNodeLinks;
use crate::audit::verdict::AuditVerdict;
use crate::cluster::NodeFault;
use crate::rest::{AuditedTwinFields, NodeRestClient};

/// The outboxes must be empty this long after the last report.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);

/// All gateways of an audit.
pub(crate) struct GatewayProcesses {
    processes: Vec<GatewayProcess>,
    /// Of each; empty: they reach the nodes directly.
    ways: Vec<GatewayNodeLinks>,
}

impl GatewayProcesses {
    /// Starts them. `nodes`: where they connect, `host:port` with commas between.
    pub(crate) fn start(
        rest: &NodeRestClient,
        dir: &Path,
        nodes: &str,
        count: u32,
        kind: GatewayProcessConfig,
    ) -> anyhow::Result<Self> {
        let start = |number| start(rest, dir, number, nodes.to_owned(), kind);
        Ok(Self { processes: (0..count).map(start).collect::<anyhow::Result<_>>()?, ways: Vec::new() })
    }

    /// Starts gateways whose paths to the nodes can be cut.
    pub(crate) fn start_apart(
        rest: &NodeRestClient,
        dir: &Path,
        nodes: &[SocketAddr],
        count: u32,
        kind: GatewayProcessConfig,
    ) -> anyhow::Result<Self> {
        let ways: Vec<GatewayNodeLinks> =
            (0..count).map(|_| GatewayNodeLinks::to(nodes)).collect::<std::io::Result<_>>()?;
        let start = |(number, ways): (u32, &GatewayNodeLinks)| start(rest, dir, number, ways.addresses(), kind);
        let processes = (0..).zip(&ways).map(start).collect::<anyhow::Result<_>>()?;
        Ok(Self { processes, ways })
    }

    pub(crate) fn count(&self) -> usize {
        self.processes.len()
    }

    /// Lets something happen to one.
    pub(crate) fn strike(&mut self, at: usize, fault: NodeFault) -> anyhow::Result<()> {
        match fault {
            NodeFault::Kill => self.kill(at),
            NodeFault::Pause => self.pause(at),
            NodeFault::Cut(how) => {
                self.ways.get(at).context("a gateway without ways of its own")?.cut(how);
                Ok(())
            }
            _ => bail!("gateways are not {fault}"),
        }
    }

    /// Takes it back.
    pub(crate) fn restore(&mut self, at: usize, fault: NodeFault) -> anyhow::Result<()> {
        match fault {
            NodeFault::Kill => self.start_again(at),
            NodeFault::Pause => self.resume(at),
            NodeFault::Cut(_) => {
                self.ways.get(at).context("a gateway without ways of its own")?.heal();
                Ok(())
            }
            _ => bail!("gateways are not {fault}"),
        }
    }

    /// Kills one.
    pub(crate) fn kill(&mut self, at: usize) -> anyhow::Result<()> {
        self.processes[at].kill()
    }

    /// Pauses one.
    pub(crate) fn pause(&self, at: usize) -> anyhow::Result<()> {
        self.processes[at].signal(Signal::STOP)
    }

    /// Lets it go on.
    pub(crate) fn resume(&self, at: usize) -> anyhow::Result<()> {
        self.processes[at].signal(Signal::CONT)
    }

    /// Starts it again.
    pub(crate) fn start_again(&mut self, at: usize) -> anyhow::Result<()> {
        self.processes[at].start()
    }

    /// Reads what is new in the journals: acknowledged reports of each gateway. An error if one ended by itself.
    pub(crate) fn acks(&mut self) -> anyhow::Result<Vec<u64>> {
        let acks = |gateway: &mut GatewayProcess| {
            gateway.check()?;
            gateway.journal.catch_up()?;
            Ok(gateway.journal.acks())
        };
        self.processes.iter_mut().map(acks).collect()
    }

    /// Lets them report nothing more, and waits until their outboxes are empty.
    pub(crate) fn drain(&mut self, verdict: &mut AuditVerdict) -> anyhow::Result<()> {
        for gateway in &mut self.processes {
            gateway.begin_drain()?;
        }
        for gateway in &mut self.processes {
            let drained = gateway.drained(DRAIN_TIMEOUT)?;
            verdict.numbers_lost += drained.numbers_lost;
            verdict.refused += drained.dead_letters.max(gateway.journal.refused());
        }
        Ok(())
    }

    /// Compares what they noted with the twins as they are in the end.
    pub(crate) fn compare(&self, end: &HashMap<String, AuditedTwinFields>, verdict: &mut AuditVerdict) {
        for gateway in &self.processes {
            for (device, noted) in gateway.device_ids().zip(gateway.journal.devices()) {
                verdict.device(&device, *noted, end.get(&device));
            }
        }
    }
}

fn start(
    rest: &NodeRestClient,
    dir: &Path,
    number: u32,
    nodes: String,
    kind: GatewayProcessConfig,
) -> anyhow::Result<GatewayProcess> {
    let mut gateway = GatewayProcess::new(rest, dir, &format!("gateway-{number}"), nodes, kind)?;
    gateway.start()?;
    Ok(gateway)
}
