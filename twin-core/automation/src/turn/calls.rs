//! Applies the result of a call, and stores its response under its idempotency key.
//!
//! **Invariant:** a call's effects and its stored response share one log entry. A call without an effect changes no
//! row, so it is treated as a read of the twin: its response waits until the entries in flight are committed and
//! leadership is confirmed.

use twin_core::behaviour_call::CallResponse;
use twin_core::limits::IDEMPOTENCY_KEPT_MIN;
use twin_core::refusal::Refusal;

use super::behaviour::{FAILED_ALARM, TwinBehaviour, lacks_room_for};
use super::mail::mailbox_full;
use super::reminders::Reminders;
use super::tracked::Tracked;
use super::turn::Turn;
use crate::agenda::KeptCallsStep;
use crate::alarm::AlarmSource;
use crate::behaviour::{CallCompletion, KeptCall, TurnBasis};
use crate::ending::Ending;
use crate::limits::{ERROR_BYTES_MAX, KEPT_CALLS_BYTES_MAX, KEPT_CALLS_STEP_MS};
use crate::request::TwinResponse;
use crate::time::SiteTime;

/// The number and total size of the call responses that a twin stores for replay on retries, by expiry time.
pub(super) struct Calls<'t> {
    pub(super) kept: Tracked<'t, Vec<KeptCallsStep>>,
}

impl Calls<'_> {
    /// Applies the result of a call. The response is `Stale` or `Completed`.
    pub(super) fn complete(
        &mut self,
        turn: &mut Turn<'_, '_>,
        twin_behaviour: &mut TwinBehaviour<'_>,
        reminders: &mut Reminders<'_>,
        completion: CallCompletion,
    ) -> Result<TwinResponse, Refusal> {
        let CallCompletion { basis, key, has_effect, outcome } = completion;
        // Check that there is room for the idempotency key before checking for staleness. Otherwise, after one call is
        // refused, the calls queued behind it would run again, only to be refused too.
        if key.is_some() {
            self.check_room_for_key(turn)?;
        }
        let Some(behaviour) = turn.behaviour() else { return Ok(TwinResponse::Stale) };
        let state = twin_behaviour.state_of(behaviour);
        if TurnBasis::of(turn.hooked.twin(), turn.definitions.revision, state) != Some(basis) {
            return Ok(TwinResponse::Stale);
        }
        if outcome.as_ref().is_ok_and(|output| lacks_room_for(turn, output)) {
            return Err(mailbox_full());
        }

        twin_behaviour.drop_if_unselected(turn);
        let applied = outcome.and_then(|mut output| {
            let response = output.take_response();
            if !has_effect {
                return Ok((response, None));
            }
            // The turn count restarts only when the definitions or the tags change, so these three numbers make the id
            // unique.
            let id = format!("call.{}.{}.{}", basis.revision, basis.tags, basis.turns);
            let invocation = twin_behaviour
                .apply(turn, reminders, behaviour, output, id, false)
                .map_err(|refusal| format!("{}: {refusal}", behaviour.script))?;
            Ok((response, invocation))
        });

        turn.effects.counts.behaviour_turns += u64::from(has_effect || applied.is_err());
        let (response, invocation) = applied.unwrap_or_else(|error| {
            let response = CallResponse::Failed(error.chars().take(ERROR_BYTES_MAX).collect());
            twin_behaviour.fail(turn, behaviour, error);
            (response, None)
        });
        if matches!(response, CallResponse::Reply(_)) {
            turn.clear_alarm(AlarmSource::System, FAILED_ALARM, turn.hooked.now(), Ending::Recovered);
        }

        if let Some((key, fingerprint)) = key {
            self.keep(turn, KeptCall { key, fingerprint, response: response.clone() });
        }
        Ok(TwinResponse::Completed { response: Some(response), invocation })
    }

    fn check_room_for_key(&self, turn: &Turn<'_, '_>) -> Result<(), Refusal> {
        let now = turn.now();
        let live = || self.kept.iter().filter(|step| now < step.until);
        if live().map(|step| step.bytes).sum::<u64>() < KEPT_CALLS_BYTES_MAX {
            return Ok(());
        }
        Err(Refusal::KeysUsedUp {
            keys: live().map(|step| step.keys).sum(),
            of: format!(
                "calls of twin {} ({} MiB with their replies)",
                turn.hooked.twin().id(),
                KEPT_CALLS_BYTES_MAX >> 20
            ),
            retry_after_ms: live().next().map_or(0, |step| step.until.since(now)),
        })
    }

    fn keep(&mut self, turn: &mut Turn<'_, '_>, kept: KeptCall) {
        let now = turn.now();
        let until = SiteTime(now.plus(IDEMPOTENCY_KEPT_MIN.as_millis() as u64).0.next_multiple_of(KEPT_CALLS_STEP_MS));
        let steps = self.kept.edit(turn);
        steps.retain(|step| now < step.until);
        if steps.last().is_none_or(|last| last.until < until) {
            steps.push(KeptCallsStep { until, keys: 0, bytes: 0 });
        }

        let Some(step) = steps.last_mut() else { return };
        step.keys += 1;
        step.bytes += kept.bytes() as u64;
        turn.effects.kept_call = Some(Box::new((step.until, kept)));
    }
}
