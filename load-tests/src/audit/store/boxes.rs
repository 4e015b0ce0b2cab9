//! A box of the audited store: its agent, and its own line to the nodes.

use std::path::Path;
use std::time::{Duration, Instant};

use super::model::LineCut;
use super::plan::BoxAction;
use crate::agent_process::{AgentApi, AgentProcess, AgentSpec};
use crate::audit::SITE;
use crate::audit::network_paths::GatewayNodeLinks;
use crate::cluster::ClusterNodes;

pub(super) struct StoreBox {
    spec: AgentSpec,
    line: GatewayNodeLinks,
    /// `None` between a kill and the next start.
    process: Option<AgentProcess>,
    /// The cuts of the current round.
    pub(super) cuts: Vec<LineCut>,
}

impl StoreBox {
    /// Registers a box and starts its agent.
    pub(super) fn start(members: &ClusterNodes, dir: &Path, index: usize) -> anyhow::Result<Self> {
        let (line, name) = (GatewayNodeLinks::to(&members.quic_addrs())?, format!("box-{index}"));
        let spec = AgentSpec::register(&members.rests()[0], (SITE, name.as_str()), dir, line.addresses())?;
        let process = Some(spec.start(&[])?);
        Ok(Self { spec, line, process, cuts: Vec::new() })
    }

    pub(super) fn api(&self) -> AgentApi {
        self.spec.api()
    }

    /// Fails if the agent has ended by itself.
    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        self.process.as_mut().map_or(Ok(()), AgentProcess::check)
    }

    /// Carries out an action. A cut is recorded slightly shorter than it was, so that the line was certainly down throughout.
    pub(super) fn apply(&mut self, action: BoxAction, begun: Instant) -> anyhow::Result<()> {
        self.check()?;
        match action {
            BoxAction::Kill => self.process = None,
            BoxAction::Start => self.process = Some(self.spec.start(&[])?),
            BoxAction::Cut(kind) => {
                self.line.cut(kind);
                self.cuts.push(LineCut { kind, during: begun.elapsed()..Duration::MAX });
            }
            BoxAction::Heal => {
                if let Some(cut) = self.cuts.last_mut() {
                    cut.during.end = begun.elapsed();
                }
                self.line.heal();
            }
        }
        Ok(())
    }
}
