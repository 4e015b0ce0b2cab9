//! A twin's committed state while its mailbox is processed, outside the grain.
//!
//! Each turn starts from the predicted result of the previous turn, so many turns of one twin can be in flight. The
//! grain accepts a [`Completion`] only if its [`TurnBasis`] still matches the twin. A wrong prediction therefore causes
//! a rerun, and never a wrong effect.
//!
//! Without prediction, each message would take a commit round trip, which would limit the throughput of a twin that
//! aggregates a whole site.

use serde::{Deserialize, Serialize};
use twin_core::ids::IdempotencyKey;
use twin_core::numbers::{Incarnation, Version};
use twin_core::once::RequestFingerprint;
use twin_core::twin::Twin;

use super::{BehaviourCause, BehaviourOutput, Call, CauseKind, MailItem, TwinSnapshot};
use crate::agenda::{Agenda, BehaviourState};
use crate::definitions::{Behaviour, Definitions};

/// The versions of all inputs that a turn has read, except `reported`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TurnBasis {
    pub(crate) revision: u64,
    pub(crate) incarnation: Incarnation,
    pub(crate) consumed: u64,
    pub(crate) tags: Version,
    pub(crate) desired: Version,
    pub(crate) turns: u64,
}

/// The result of running one mailbox item, which is submitted to the grain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Completion {
    pub(crate) basis: TurnBasis,
    /// The item's sequence number.
    pub(crate) sequence: u64,
    /// The item's size in its mailbox.
    pub(crate) item_bytes: u64,
    /// The number of reports that the item represents; zero for other causes.
    pub(crate) reports: u64,
    /// The behaviour's output, or the error message if the run failed.
    pub(crate) outcome: Result<BehaviourOutput, String>,
}

/// The result of running a call, which is submitted to the grain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CallCompletion {
    pub(crate) basis: TurnBasis,
    /// The key under which the response is kept, with the call's fingerprint.
    pub(crate) key: Option<(IdempotencyKey, RequestFingerprint)>,
    pub(crate) has_effect: bool,
    /// The behaviour's output, or the error message if the run failed.
    pub(crate) outcome: Result<BehaviourOutput, String>,
}

/// The working state of a twin while its behaviour processes mailbox items and calls.
#[derive(Debug)]
pub struct Activation<'a> {
    /// The twin's behaviour.
    pub behaviour: &'a Behaviour,
    /// The twin, as the next turn sees it.
    pub snapshot: TwinSnapshot,
    definitions: &'a Definitions,
    basis: TurnBasis,
}

impl TurnBasis {
    pub(crate) fn of(twin: &Twin, revision: u64, state: Option<&BehaviourState>) -> Option<Self> {
        let (consumed, turns) = state.map_or((0, 0), |state| (state.consumed, state.turns));
        let tags = twin.tags()?.version();
        let desired = twin.desired()?.version();
        Some(Self { revision, incarnation: twin.incarnation()?, consumed, tags, desired, turns })
    }
}

impl<'a> Activation<'a> {
    /// Creates an activation from a twin and its agenda, read at the same moment. Returns `None` if the twin does not
    /// exist or has no behaviour.
    pub fn new(definitions: &'a Definitions, twin: &Twin, agenda: &Agenda) -> Option<Self> {
        let behaviour = &definitions.behaviours[definitions.behaviour_of(twin)?];
        let state = agenda.behaviour.as_deref().filter(|state| state.number == behaviour.number);
        let snapshot = TwinSnapshot::of(twin, state.and_then(|state| state.state.clone()))?;
        Some(Self { behaviour, snapshot, definitions, basis: TurnBasis::of(twin, definitions.revision, state)? })
    }

    /// Returns true if this behaviour should run the mailbox item. Otherwise the item is discarded.
    pub fn takes(&self, sequence: u64, item: &MailItem) -> bool {
        // A message that was posted before its twin existed has no incarnation.
        let creates = || {
            item.incarnation.get() == 0
                && self.definitions.creation(&self.snapshot.id, &self.snapshot.site, &item.cause).is_some()
        };
        sequence > self.basis.consumed
            && (item.incarnation == self.basis.incarnation || creates())
            && self.behaviour.takes(&item.cause, &self.snapshot.site)
    }

    /// Ends the turn of the item with this sequence number and size, and predicts the state for the next turn.
    pub fn complete(
        &mut self,
        sequence: u64,
        item_bytes: u64,
        cause: &BehaviourCause,
        outcome: Result<BehaviourOutput, String>,
    ) -> Completion {
        let basis = self.basis;
        self.basis.consumed = sequence;
        if let Ok(output) = &outcome {
            self.predict(output);
        }
        let reports = match cause {
            BehaviourCause::Change { section: CauseKind::Reported, count, .. } => *count,
            _ => 0,
        };
        Completion { basis, sequence, item_bytes, reports, outcome }
    }

    /// Ends the turn of a call, and predicts the state for the next turn.
    pub fn complete_call(&mut self, call: &Call, outcome: Result<BehaviourOutput, String>) -> CallCompletion {
        let basis = self.basis;
        let effect = outcome.as_ref().ok().filter(|output| output.has_effect(self.snapshot.state.as_deref()));
        if let Some(output) = effect {
            self.predict(output);
        }
        let has_effect = effect.is_some();
        CallCompletion { basis, key: call.key_to_keep(has_effect), has_effect, outcome }
    }

    fn predict(&mut self, output: &BehaviourOutput) {
        self.basis.turns += 1;
        if self.snapshot.follow(output) {
            self.basis.desired = self.basis.desired.next();
        }
    }
}

impl TwinSnapshot {
    /// Copies a twin's sections. Returns `None` if the twin does not exist.
    pub fn of(twin: &Twin, state: Option<String>) -> Option<Self> {
        Some(Self {
            id: twin.id().clone(),
            site: twin.site()?.clone(),
            tags: twin.tags()?.to_value(),
            desired: twin.desired()?.to_value(),
            reported: twin.reported()?.to_value(),
            state,
            local_time: None,
        })
    }
}
