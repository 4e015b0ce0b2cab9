//! The gateways of an audit, and their faults.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use rustix::process::Signal;
use twin_workloads::counters::NOT_REFUSED;
use twin_workloads::ledger::{check_count, report};

use crate::audit::gateway_process::GatewayProcess;
use crate::audit::network_paths::GatewayNodeLinks;
use crate::cluster::NodeFault;

/// The name of the invariant that a node never asks for a report that its gateway has already removed from the outbox.
pub(super) const NO_NUMBER_LOST: &str = "no number is declared lost";
/// Maximum time after the last report for the outboxes to become empty.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);

/// All gateways of an audit.
#[derive(Default)]
pub(super) struct GatewayProcesses {
    processes: Vec<GatewayProcess>,
    /// Each gateway's links; `None` if it reaches the nodes directly.
    links: Vec<Option<GatewayNodeLinks>>,
    /// The current timed fault: the gateway's index, the fault, and its end time.
    timed: Option<(usize, NodeFault, Instant)>,
}

impl GatewayProcesses {
    pub(super) fn add(&mut self, process: GatewayProcess, links: Option<GatewayNodeLinks>) {
        self.processes.push(process);
        self.links.push(links);
    }

    pub(super) fn start(&mut self) -> anyhow::Result<()> {
        self.processes.iter_mut().try_for_each(GatewayProcess::start)
    }

    pub(super) fn count(&self) -> usize {
        self.processes.len()
    }

    fn links(&self, at: usize) -> anyhow::Result<&GatewayNodeLinks> {
        self.links[at].as_ref().context("the gateway has no links that can be cut")
    }

    /// Injects a fault, which lasts until [`Self::restore`].
    pub(super) fn strike(&mut self, at: usize, fault: NodeFault) -> anyhow::Result<()> {
        match fault {
            NodeFault::Kill => self.processes[at].kill(),
            NodeFault::Pause => self.processes[at].signal(Signal::STOP),
            NodeFault::Cut(how) => self.links(at).map(|links| links.cut(how)),
            _ => bail!("gateways are not {fault}"),
        }
    }

    /// Injects a fault that [`Self::catch_up`] ends after `lasts`. Only one timed fault can be active at a time.
    pub(super) fn strike_for(&mut self, at: usize, fault: NodeFault, lasts: Duration) -> anyhow::Result<()> {
        self.timed = Some((at, fault, Instant::now() + lasts));
        self.strike(at, fault)
    }

    pub(super) fn has_timed_fault(&self) -> bool {
        self.timed.is_some()
    }

    /// Ends a fault.
    pub(super) fn restore(&mut self, at: usize, fault: NodeFault) -> anyhow::Result<()> {
        match fault {
            NodeFault::Kill => self.processes[at].start(),
            NodeFault::Pause => self.processes[at].signal(Signal::CONT),
            NodeFault::Cut(_) => self.links(at).map(GatewayNodeLinks::heal),
            _ => bail!("gateways are not {fault}"),
        }
    }

    /// Ends the timed fault if it has expired, and reads the journals. Fails if a gateway has exited unexpectedly.
    pub(super) fn catch_up(&mut self) -> anyhow::Result<()> {
        if let Some((at, fault, _)) = self.timed.take_if(|(_, _, until)| Instant::now() >= *until) {
            self.restore(at, fault)?;
        }
        self.processes.iter_mut().try_for_each(GatewayProcess::catch_up)
    }

    /// Stops the gateways' reporting, waits until their outboxes are empty, and terminates them.
    pub(super) fn drain(&mut self) -> anyhow::Result<()> {
        self.processes.iter_mut().try_for_each(GatewayProcess::begin_drain)?;
        let mut dead_letters = 0_u64;
        for mut gateway in self.processes.drain(..) {
            let drained = gateway.drained(DRAIN_TIMEOUT)?;
            check_count(NO_NUMBER_LOST, drained.numbers_lost, || format!("{drained:?}"));
            dead_letters += drained.dead_letters;
        }
        // A journal may lack refusals that arrived just before a kill, so also count the dead letters that no journal
        // recorded.
        let unnoted = dead_letters.saturating_sub(report().violations.get(NOT_REFUSED));
        check_count(NOT_REFUSED, unnoted, || format!("the gateways have {dead_letters} dead letters"));
        Ok(())
    }
}
