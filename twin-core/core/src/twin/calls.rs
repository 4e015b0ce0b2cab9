//! Direct method calls. Each is numbered and committed before it is sent, and is sent at most once.

use super::CommandEffect;
use super::incarnation::ExistingTwin;
use crate::command::{CommandAnswer, MethodCallOutcome};
use crate::limits::{CALL_BYTES_MAX, OPEN_CALLS_MAX};
use crate::numbers::CallNo;
use crate::payload::Payload;
use crate::refusal::Refusal;
use crate::rows::{RowKind, UnansweredCall};
use crate::rules::check_name;

/// The retry delay suggested to a caller when the twin has reached its limit of open calls.
const CALLS_RETRY_AFTER_MS: u64 = 1000;

impl ExistingTwin {
    pub(super) fn call(&mut self, method: String, payload: &Payload) -> Result<CommandEffect, Refusal> {
        check_name(&method, "method")?;
        // Check only the limit for MQTT devices, which is the largest. The smaller limit for gateways is checked where
        // the call is sent.
        payload.check_within("method call", CALL_BYTES_MAX)?;
        let Some(gateway) = self.gateway().cloned() else {
            return Err(Refusal::NotConnected { message: "no gateway currently serves the device".to_owned() });
        };
        if self.head.open_calls.len() >= OPEN_CALLS_MAX {
            return Err(Refusal::Busy {
                what: format!("the twin is at its limit of {OPEN_CALLS_MAX} open method calls"),
                retry_after_ms: CALLS_RETRY_AFTER_MS,
            });
        }
        let call = self.head.last_call.next();
        self.head.last_call = call;
        self.head.open_calls.push(UnansweredCall { call, method, gateway: gateway.clone() });
        Ok(CommandEffect { answer: CommandAnswer::CallOpened { call, gateway }, ..CommandEffect::done(RowKind::Head) })
    }

    pub(super) fn close_call(&mut self, call: CallNo, end: MethodCallOutcome) -> CommandEffect {
        let open = self.head.open_calls.len();
        self.head.open_calls.retain(|open| open.call != call);
        // Record the outcome even if the call is no longer open, since a grain closes all of its open calls as stale
        // when it is reloaded.
        let is_new = self.record_call_outcome(call, end);
        if self.head.open_calls.len() == open && !is_new {
            return CommandEffect::unchanged(CommandAnswer::Duplicate);
        }
        CommandEffect::done(RowKind::Head)
    }
}
