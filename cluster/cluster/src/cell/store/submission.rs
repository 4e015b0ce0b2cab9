//! Checks commands against the node's budgets, and passes the admitted commands to the grains.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use twin_consensus::refusals::{out_of, owner_changed};
use twin_consensus::{CommitPermit, LeaderHandle};
use twin_core::command::{HookRequestClass, TwinCommand};
use twin_core::grain::ReplyHandle;
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_transports::server::SubmittedMessage;

use super::admission::AdmissionPermit;
use super::cell::CellStore;
use super::committed_read::or_committed;
use super::leadership::CellLeadership;
use crate::cell::counters::ClusterCounters;
use crate::limits::RETRY_BUSY_MS;

/// Selects the budgets that a command is checked against. A mixed batch uses the highest class among its commands, in
/// declaration order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum BudgetClass {
    /// Reads, which need only memory, and only while they are in flight.
    Read,
    /// Alarms, attaches that an alarm is waiting for, and urgent requests to hooks. Like [`Self::Rows`], but a share of
    /// each budget is reserved for this class.
    Alarms,
    /// Writes, which need room in memory, in the budget for dirty rows, in the log and on disk.
    Rows,
    /// Device events. Like [`Self::Rows`], but refused earlier under load, which leaves headroom for other writes.
    Events,
}

impl BudgetClass {
    fn of(command: &TwinCommand) -> Self {
        match command {
            TwinCommand::Alarm { .. } => Self::Alarms,
            TwinCommand::Event { .. } | TwinCommand::UnnumberedEvent { .. } => Self::Events,
            TwinCommand::Hook(request) => match request.class {
                HookRequestClass::Read => Self::Read,
                HookRequestClass::Write => Self::Rows,
                HookRequestClass::Urgent => Self::Alarms,
            },
            TwinCommand::InSite { command, .. } => Self::of(command),
            command if command.is_read() => Self::Read,
            _ => Self::Rows,
        }
    }
}

/// The bytes charged for a command in addition to its payload: its queue slot, closures and row overhead.
const COMMAND_OVERHEAD_BYTES: usize = 512;

impl CellStore {
    /// Submits a command to a twin, or refuses it if a budget is exhausted.
    pub(crate) fn submit(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        let claim = BudgetClass::of(&command);
        self.submit_as(claim, twin, command, bytes, reply);
    }

    /// Like [`Self::submit`], for a command that an alarm is waiting for. The command is charged to the budget reserved
    /// for alarms.
    pub(crate) fn submit_urgent(&self, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        self.submit_as(BudgetClass::Alarms, twin, command, bytes, reply);
    }

    fn submit_as(&self, claim: BudgetClass, twin: &TwinId, command: TwinCommand, bytes: usize, reply: ReplyHandle) {
        let owner = self.leadership.read().clone().ok_or_else(owner_changed);
        match owner.and_then(|leadership| Ok((self.admit(1, bytes, claim)?, leadership))) {
            Err(refusal) => reply.send(Err(refusal)),
            Ok((admitted, leadership)) => {
                let stalled = leadership.lead.is_stalled();
                let reply = if stalled { or_committed(&leadership, twin, &command, reply) } else { reply };
                self.give(&leadership, std::iter::once((twin.clone(), command, reply)), admitted);
            }
        }
    }

    /// Submits a batch of commands in order. The batch is admitted as a whole; if it is not, every command gets the
    /// refusal.
    pub(crate) fn submit_all(&self, batch: Vec<SubmittedMessage>) {
        self.submit_all_to(self.leadership.read().clone(), batch);
    }

    /// Like [`Self::submit_all`], for commands based on rows that were read in the leader epoch of `lead`. Refused if
    /// that epoch has ended.
    pub(crate) fn submit_all_under(&self, lead: &LeaderHandle, batch: Vec<SubmittedMessage>) {
        let now = self.leadership.read().clone();
        self.submit_all_to(now.filter(|now| now.lead.epoch == lead.epoch), batch);
    }

    fn submit_all_to(&self, owner: Option<Arc<CellLeadership>>, batch: Vec<SubmittedMessage>) {
        let bytes = batch.iter().map(|submission| submission.bytes).sum();
        let owner = owner.ok_or_else(owner_changed);
        let claim =
            batch.iter().map(|submission| BudgetClass::of(&submission.command)).max().unwrap_or(BudgetClass::Read);
        match owner.and_then(|leadership| Ok((self.admit(batch.len(), bytes, claim)?, leadership))) {
            Err(refusal) => batch.into_iter().for_each(|submission| submission.reply.send(Err(refusal.clone()))),
            Ok((admitted, leadership)) => {
                let stalled = leadership.lead.is_stalled();
                let commands = batch.into_iter().map(|SubmittedMessage { twin, command, reply, .. }| {
                    let reply = if stalled { or_committed(&leadership, &twin, &command, reply) } else { reply };
                    (twin, command, reply)
                });
                self.give(&leadership, commands, admitted);
            }
        }
    }

    /// Admits the writes of one transaction, and returns the current leadership with the permit.
    pub(super) fn admit_writes(
        &self,
        commands: usize,
        bytes: usize,
    ) -> Result<(Arc<CellLeadership>, CommitPermit), Refusal> {
        let leadership = self.leadership.read().clone().ok_or_else(owner_changed)?;
        let admitted = self.admit(commands, bytes, BudgetClass::Rows)?;
        let admission: CommitPermit = Arc::new(admitted);
        Ok((leadership, admission))
    }

    /// Admits a batch of `commands` commands whose payloads total `bytes`. If the batch is refused, counts all its
    /// commands as refused.
    fn admit(&self, commands: usize, bytes: usize, claim: BudgetClass) -> Result<AdmissionPermit, Refusal> {
        let admitted = self.try_admit(bytes + commands * COMMAND_OVERHEAD_BYTES, claim);
        if admitted.is_err() {
            if claim == BudgetClass::Alarms {
                ClusterCounters::count(&self.counters.alarms_busy);
            }
            self.counters.commands_busy.fetch_add(commands as u64, Ordering::Relaxed);
        }
        admitted
    }

    fn try_admit(&self, bytes: usize, claim: BudgetClass) -> Result<AdmissionPermit, Refusal> {
        // Writes also need room in the budget for dirty rows, in the log and on disk. Except for alarms, the check also
        // counts the bytes of the commands already in flight.
        match claim {
            BudgetClass::Read => Ok(()),
            BudgetClass::Alarms => self.budgets.admit_alarms(bytes as u64),
            BudgetClass::Rows | BudgetClass::Events => {
                self.budgets.admit((self.admission.admitted_bytes() + bytes) as u64)
            }
        }
        .map_err(|pressure| out_of(&pressure))?;
        if claim == BudgetClass::Events && !self.load().takes_events() {
            let what = "the node is too heavily loaded to accept events".into();
            return Err(Refusal::Busy { what, retry_after_ms: RETRY_BUSY_MS });
        }
        let busy = || Refusal::Busy { what: "too many commands are in progress".into(), retry_after_ms: RETRY_BUSY_MS };
        let admitted =
            if claim == BudgetClass::Alarms { self.admission.admit_alarms(bytes) } else { self.admission.admit(bytes) };
        admitted.ok_or_else(busy)
    }

    fn give(
        &self,
        leadership: &Arc<CellLeadership>,
        commands: impl Iterator<Item = (TwinId, TwinCommand, ReplyHandle)>,
        admitted: AdmissionPermit,
    ) {
        let is_current = || self.is_current(leadership.lead.epoch);
        let request = self.current_span();
        let commands = commands.map(|(twin, command, reply)| (twin, command, reply.traced_under(&request)));
        self.grains.submit(leadership, is_current, commands, &(Arc::new(admitted) as CommitPermit));
    }
}
