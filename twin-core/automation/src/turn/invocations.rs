//! The methods that a twin's behaviour has invoked.
//!
//! **Invariant:** an invocation is sent at most once, by the leader that committed its turn, and gets exactly one
//! outcome: the method call's result, or "unknown" at its deadline.

use twin_core::refusal::Refusal;

use super::behaviour::TwinBehaviour;
use super::mail::{post_cause, runs_on};
use super::turn::Turn;
use crate::agenda::OpenInvocation;
use crate::behaviour::{BehaviourCause, CauseKind, Invocation, MethodOutcome};
use crate::body::{beyond, invalid};
use crate::limits::{INVOCATION_GRACE_MS, INVOCATIONS_MAX};

impl TwinBehaviour<'_> {
    pub(super) fn open_invocations(&self) -> &[OpenInvocation] {
        self.state.as_ref().map_or(&[], |state| &state.invocations)
    }

    pub(super) fn check_invocation(&self, turn: &Turn<'_, '_>) -> Result<(), Refusal> {
        if turn.has_id_of_box() {
            return Err(invalid("/invoke", "a behaviour cannot invoke the methods of a box"));
        }
        if !runs_on(turn, CauseKind::Method) {
            return Err(invalid("/invoke", "`invoke` needs `method` in the behaviour's `on`, for the outcome"));
        }
        if self.open_invocations().len() >= INVOCATIONS_MAX {
            return Err(beyond(
                "/invoke",
                INVOCATIONS_MAX,
                format!("{INVOCATIONS_MAX} invoked methods of this twin have no outcome yet"),
            ));
        }
        Ok(())
    }

    pub(super) fn open_invocation(&mut self, turn: &mut Turn<'_, '_>, id: String, invocation: &Invocation) {
        let until = turn.now().plus(invocation.timeout_ms + INVOCATION_GRACE_MS);
        if let Some(state) = self.edit_state(turn) {
            state.invocations.push(OpenInvocation {
                id,
                until,
                unknown: invocation.outcome(Err(Refusal::OutcomeUnknown)),
            });
        }
    }

    /// Posts an invocation's outcome to the mailbox. Even a full mailbox accepts the outcome, since a twin has only a
    /// few open invocations.
    pub(super) fn end_invocation(&mut self, turn: &mut Turn<'_, '_>, id: &str, outcome: MethodOutcome) {
        if let Some(at) = self.open_invocations().iter().position(|open| open.id == id)
            && let Some(state) = self.edit_state(turn)
        {
            state.invocations.remove(at);
            post_cause(turn, BehaviourCause::Method(Box::new(outcome)));
        }
    }

    pub(super) fn expire_invocations(&mut self, turn: &mut Turn<'_, '_>) {
        let lost: Vec<_> = self.open_invocations().iter().filter(|open| open.until <= turn.now()).cloned().collect();
        for OpenInvocation { id, unknown, .. } in lost {
            self.end_invocation(turn, &id, unknown);
        }
    }
}
