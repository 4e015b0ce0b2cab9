//! Scenario tests that drive one twin command by command.

mod alarms;
mod availability;
mod aws;
mod both;
mod gateways;
mod held;
mod lives;
mod recovered;
mod reporting;
mod steering;
mod wills;

use twin_core::command::{
    ChangeKind, CommandAnswer, MessageSender, Precondition, SectionChange, StateBody, TwinCommand,
};
use twin_core::document::TwinDocument;
use twin_core::ids::{GatewayId, GatewayName, SiteId, TwinId};
use twin_core::json::parse;
use twin_core::later_writes::OpenChanges;
use twin_core::numbers::{AttachmentNo, Boot, Floor, OutboxId, Seq, Stay, WallTime};
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::rows::TwinRows;
use twin_core::twin::{StepContext, StepResult, Twin};
use twin_core::value::Value;

pub(crate) fn json(text: &str) -> Value {
    parse(text.as_bytes(), "test").unwrap()
}

pub(crate) fn path(pointer: &str) -> Path {
    Path::from_pointer(pointer).unwrap()
}

pub(crate) fn set(pointer: &str, value: impl Into<Value>) -> Op {
    Op::Set { path: path(pointer), value: value.into() }
}

pub(crate) fn gateway(name: &str) -> GatewayId {
    GatewayId { site: SiteId::new("store-1").unwrap(), name: GatewayName::new(name).unwrap() }
}

pub(crate) fn sender(name: &str, boot: u64, counter: u32) -> MessageSender {
    MessageSender { gateway: gateway(name), outbox: OutboxId([1; 16]), stay: Stay { boot: Boot::new(boot), counter } }
}

/// A twin whose rows are stored after each step. Loading those rows must give the same twin.
pub(crate) struct Stored {
    pub(crate) twin: Twin,
    pub(crate) rows: TwinRows,
    pub(crate) floor: Floor,
    pub(crate) now: i64,
    /// The gateway that serves the device has been offline long enough for a takeover.
    pub(crate) holder_is_offline: bool,
}

impl Stored {
    pub(crate) fn new() -> Self {
        Self {
            twin: Twin::absent(TwinId::new("label-7").unwrap()),
            rows: TwinRows::default(),
            floor: Floor::new(0),
            now: 1_700_000_000_000,
            holder_is_offline: false,
        }
    }

    pub(crate) fn registered() -> Self {
        let mut stored = Self::new();
        stored.put("{}", "{}").answer.unwrap();
        stored
    }

    pub(crate) fn step(&mut self, command: TwinCommand) -> StepResult {
        self.now += 1000;
        let before = self.twin.clone();
        let (now, holder_is_offline) = (WallTime::new(self.now), self.holder_is_offline);
        let step = self.twin.step(
            command,
            StepContext { now, floor: self.floor, observed: true, holder_is_offline, open_changes: OpenChanges::NONE },
        );
        if step.changed.is_empty() {
            assert_eq!(self.twin, before);
        }
        self.rows.apply(self.twin.encode(step.changed));
        self.floor = step.delete_floor.unwrap_or(self.floor);
        assert_eq!(Twin::load(before.id().clone(), self.rows.clone()).unwrap(), self.twin);
        assert_eq!(Twin::reload(before.id().clone(), self.rows.clone()).unwrap(), self.twin);
        step
    }

    pub(crate) fn put(&mut self, tags: &str, desired: &str) -> StepResult {
        self.step(TwinCommand::put(Some(SiteId::new("store-1").unwrap()), json(tags), json(desired)))
    }

    pub(crate) fn patch(&mut self, pointer: &str, kind: ChangeKind) -> StepResult {
        let desired = Some(SectionChange { at: path(pointer), kind });
        self.step(TwinCommand::Steer { tags: None, desired, precondition: Precondition::None })
    }

    pub(crate) fn attach(&mut self, sender: &MessageSender, saw: u64) -> Result<u64, Refusal> {
        self.attach_as(sender, saw, true)
    }

    pub(crate) fn attach_as(&mut self, sender: &MessageSender, saw: u64, is_new: bool) -> Result<u64, Refusal> {
        let saw = AttachmentNo::new(saw);
        let command =
            TwinCommand::Attach { sender: sender.clone(), saw, may_create: false, is_new, knows: <_>::default() };
        match self.step(command).answer {
            Ok(CommandAnswer::Attached { attachment, .. }) => Ok(attachment.get()),
            Ok(CommandAnswer::Held(held)) => Err(Refusal::Conflict { last: held.last }),
            Ok(other) => panic!("{other:?}"),
            Err(refusal) => Err(refusal),
        }
    }

    pub(crate) fn state(&mut self, sender: &MessageSender, first: u64, last: u64, body: StateBody) -> StepResult {
        self.step(TwinCommand::State { sender: sender.clone(), first: Seq::new(first), last: Seq::new(last), body })
    }

    pub(crate) fn report(&mut self, sender: &MessageSender, seq: u64, ops: Vec<Op>) -> Result<CommandAnswer, Refusal> {
        self.state(sender, seq, seq, StateBody::Report(ops)).answer
    }

    pub(crate) fn event(&mut self, sender: &MessageSender, boot: u64, seq: u64) -> Result<CommandAnswer, Refusal> {
        let command = TwinCommand::Event {
            provenance: <_>::default(),
            sender: sender.clone(),
            boot: Boot::new(boot),
            seq: Seq::new(seq),
            name: "button".into(),
            payload: json("{}").into(),
        };
        self.step(command).answer
    }

    pub(crate) fn document(&self) -> TwinDocument {
        self.twin.document().unwrap()
    }

    pub(crate) fn convergence(&self, pointer: &str) -> String {
        let convergence = self.document().convergence;
        let property =
            convergence.as_object().unwrap().get(pointer).unwrap_or_else(|| panic!("no {pointer} in {convergence:?}"));
        property.as_object().unwrap()["state"].as_str().unwrap().to_owned()
    }
}
