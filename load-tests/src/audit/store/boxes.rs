//! A box of the audited store: its agent, and its own network link to the nodes.

use std::path::Path;
use std::time::Duration;

use twin_workloads::ledger::now;
use twin_workloads::store::{LineCut, StoreBox};

use super::plan::BoxAction;
use crate::agent_process::{AgentProcess, AgentSpec};
use crate::audit::SITE;
use crate::audit::network_paths::GatewayNodeLinks;
use crate::cluster::ClusterNodes;

pub(super) struct BoxProcess {
    spec: AgentSpec,
    line: GatewayNodeLinks,
    /// `None` between a kill and the next start.
    process: Option<AgentProcess>,
    /// The box as the workload sees it.
    pub(super) shared: &'static StoreBox,
}

impl BoxProcess {
    /// Registers a box and starts its agent.
    pub(super) fn start(members: &ClusterNodes, dir: &Path, index: usize) -> anyhow::Result<Self> {
        let line = GatewayNodeLinks::to(&members.quic_addrs())?;
        let name = format!("box-{index}");
        let spec = AgentSpec::register(&members.rests()[0], (SITE, name.as_str()), dir, line.addresses())?;
        let process = Some(spec.start()?);
        Ok(Self { shared: StoreBox::new(spec.api()), spec, line, process })
    }

    /// Fails if the agent has exited unexpectedly.
    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        self.process.as_mut().map_or(Ok(()), AgentProcess::check)
    }

    /// Carries out an action. A partition is recorded as slightly shorter than it was, so that the link was certainly
    /// down throughout the recorded interval.
    pub(super) fn apply(&mut self, action: BoxAction) -> anyhow::Result<()> {
        self.check()?;
        match action {
            BoxAction::Kill => self.process = None,
            BoxAction::Start => self.process = Some(self.spec.start()?),
            BoxAction::Cut(kind) => {
                self.line.cut(kind);
                self.shared.cuts.lock().push(LineCut { kind, during: now()..Duration::MAX });
            }
            BoxAction::Heal => {
                if let Some(cut) = self.shared.cuts.lock().last_mut() {
                    cut.during.end = now();
                }
                self.line.heal();
            }
        }
        Ok(())
    }
}
