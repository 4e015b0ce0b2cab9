//! Runs the turns of a round. A twin's causes run in arrival order, each on the predicted result of the previous turn,
//! so a batch for the runner has at most one turn per twin.

use std::collections::VecDeque;

use tokio::time::Instant;
use twin_automation::limits::ERROR_BYTES_MAX;
use twin_automation::{Activation, BehaviourCause, BehaviourOutput, Environment as _, LocalTime, TwinRequest};
use twin_core::behaviour_call::CallResponse;
use twin_core::grain::WAIT_FOR_GRAIN;
use twin_core::ids::{IdempotencyKey, TwinId};
use twin_core::numbers::WallTime;
use twin_core::refusal::Refusal;
use twin_core::trace::{Span, SpanKind, TWIN};
use twin_runner::{Code, FailureKind, Runner, Turn};

use super::{Claimed, Discard, Ran, Round, RoundEnd, retry_crashed};
use crate::behaviours::calls::{Called, NO_BEHAVIOUR};
use crate::behaviours::inbox::Inbox;
use crate::behaviours::logs::LogLine;
use crate::behaviours::schedule::{Claim, Next};
use crate::limits::{BATCH_TURNS_MAX, RETRY_PAUSE, ROUND_OUTPUT_BYTES_MAX, ROUND_TIME_MAX, RUNNER_RETRY_PAUSE};

/// A twin whose causes are being run.
struct Served<'a> {
    /// The twin's index in the claim.
    at: usize,
    inbox: Inbox,
    activation: Option<Activation<'a>>,
    /// The mailbox's latest sequence number when the oldest call outside the claim arrived. Later items must wait for
    /// that call. `None` if no such call is waiting.
    later_call: Option<u64>,
    used_keys: Vec<IdempotencyKey>,
}

/// A turn that is ready to run for a twin's oldest cause. The cause stays in its queue until the turn has run.
struct Prepared {
    cause: BehaviourCause,
    code: Code,
    input: String,
    now: WallTime,
    span: Span,
}

impl<'a> Round<'a> {
    /// Runs turns until none is left or the round is over, and sets when each twin is served next.
    pub(super) async fn serve(
        &mut self,
        runner: &mut Runner,
        claim: &mut Claim<'_, TwinId>,
        claimed: &mut [Claimed],
        inboxes: Vec<Result<Inbox, Next>>,
    ) {
        for (inbox, entry) in inboxes.iter().zip(&mut claim.entries) {
            entry.next = inbox.as_ref().map_or_else(|next| *next, |_| Next::First);
        }

        let mut unserved = inboxes.into_iter().enumerate().filter_map(|(at, inbox)| Some((at, inbox.ok()?)));
        let mut served = VecDeque::new();
        let mut batch: Vec<(Served<'a>, Prepared)> = Vec::new();
        while !self.is_over() {
            while batch.len() < BATCH_TURNS_MAX
                && let Some(mut twin) = served
                    .pop_front()
                    .or_else(|| unserved.next().map(|(at, inbox)| self.activate(at, &claimed[at], inbox)))
            {
                match self.prepare(runner, &mut claimed[twin.at], &mut twin).await {
                    Ok(prepared) => batch.push((twin, prepared)),
                    Err(next) => claim.entries[twin.at].next = next,
                }
            }
            if batch.is_empty() {
                return;
            }

            let inputs: Vec<_> = batch.iter().map(|(_, turn)| (&turn.code, turn.input.as_bytes())).collect();
            let turns = runner.run_some(&inputs).await;
            for ((mut twin, prepared), turn) in batch.drain(..turns.len()).zip(turns) {
                let turn = retry_crashed(runner, &prepared.code, &prepared.input, turn).await;
                let at = twin.at;
                self.cost += turn.cost;
                claim.charge(at, turn.cost);
                claim.entries[at].next = self.complete(&mut claimed[at], &mut twin, &prepared, turn);
                served.push_back(twin);
            }
        }
    }

    fn is_over(&self) -> bool {
        matches!(self.end, RoundEnd::NoRunner(_))
            || self.output_bytes >= ROUND_OUTPUT_BYTES_MAX
            || self.cost >= ROUND_TIME_MAX
    }

    fn activate(&self, at: usize, claimed: &Claimed, inbox: Inbox) -> Served<'a> {
        let runtime = &self.leader.runtime;
        // **Invariant:** a site's mailbox runs only that site's twins, since each mailbox has its own sequence numbers.
        let is_own = inbox.twin.site() == Some(&claimed.address.0);
        let mut activation = Activation::new(self.definitions, &inbox.twin, &inbox.agenda).filter(|_| is_own);
        if let Some(activation) = &mut activation {
            let now = self.leader.cell.clock().wall();
            activation.snapshot.local_time =
                runtime.utc_offset_s(&claimed.address.0, now).map(|offset_s| LocalTime { at: now, offset_s });
        }
        Served {
            at,
            inbox,
            activation,
            later_call: runtime.behaviours.calls.oldest(&claimed.address),
            used_keys: Vec::new(),
        }
    }

    /// Prepares the twin's next turn. If it has no further turn in this round, the error says when to serve it next.
    async fn prepare(
        &mut self,
        runner: &mut Runner,
        claimed: &mut Claimed,
        twin: &mut Served<'_>,
    ) -> Result<Prepared, Next> {
        let cause = self.next_cause(claimed, twin)?;
        let Some(Activation { behaviour, snapshot, .. }) = &twin.activation else {
            unreachable!("a behaviour has taken the cause")
        };
        let leader = self.leader;
        let code = leader.code_of(behaviour).await.map_err(|_| Next::After(RETRY_PAUSE))?;
        let offender = (snapshot.site.clone(), code.sha256());
        if let Some(suspension) = leader.runtime.behaviours.overruns.suspension(&offender, Instant::now()) {
            // Serve the twin again before the suspension ends, in case the code has been replaced by then.
            return Err(Next::After(suspension.min(RUNNER_RETRY_PAUSE)));
        }
        let now = leader.cell.clock().wall();
        if let BehaviourCause::Reminder { name, .. } = &cause
            && behaviour.takes_only_calls()
            && self.lacks_turn(runner, &code).await
        {
            let text = format!(
                "reminder {name} ran no code: export `turn` from an ES module, or add `reminder` to a script's `on`"
            );
            leader
                .runtime
                .log(behaviour.number, vec![LogLine { at: now, twin: snapshot.id.clone(), is_error: false, text }]);
            self.discard_item(claimed, twin);
            return Err(twin.next());
        }

        let waiting = match cause {
            BehaviourCause::Call(_) => claimed.calls.front().map(|waiting| waiting.span.clone()),
            _ => self.take_item_span(claimed, twin),
        };
        let span = waiting.unwrap_or_default().then("behaviour", SpanKind::Internal);
        span.set(TWIN, &snapshot.id);
        span.set("twinmesh.behaviour.script", &behaviour.script);
        Ok(Prepared { input: snapshot.input(&cause, now), cause, code, now, span })
    }

    /// Takes the span of the twin's oldest item, if it is traced.
    fn take_item_span(&self, claimed: &Claimed, twin: &Served<'_>) -> Option<Span> {
        let sequence = twin.inbox.items.front()?.sequence;
        self.leader.runtime.behaviours.traced_mail.take(|key| key.1 == sequence && key.0 == claimed.address.0).pop()
    }

    /// Returns whether the code lacks a `turn` export. May have to load the code, which counts towards the round's
    /// time. If loading fails, the turn fails too.
    async fn lacks_turn(&mut self, runner: &mut Runner, code: &Code) -> bool {
        let begun = Instant::now();
        let exports_turn = runner.exports_turn(code).await;
        self.cost += begun.elapsed();
        matches!(exports_turn, Ok(false))
    }

    /// Finds the twin's oldest cause that requires running the code. Older causes are handled here without the code:
    /// mailbox items are discarded, and calls are answered.
    fn next_cause(&mut self, claimed: &mut Claimed, twin: &mut Served<'_>) -> Result<BehaviourCause, Next> {
        while !(self.is_over() || twin.inbox.items.is_empty() && claimed.calls.is_empty()) {
            let Inbox { epoch, items, has_more, kept, .. } = &twin.inbox;
            epoch.ok_or(Next::After(RETRY_PAUSE))?;
            let next_call = claimed.calls.front().map(|waiting| waiting.after).or(twin.later_call);
            if let Some(mail) = items.front().filter(|mail| next_call.is_none_or(|after| mail.sequence <= after)) {
                if twin.activation.as_ref().is_some_and(|own| own.takes(mail.sequence, &mail.content)) {
                    return Ok(mail.content.cause.clone());
                }
                self.discard_item(claimed, twin);
                continue;
            }

            let Some(waiting) = claimed.calls.front() else { break };
            let call = &waiting.call;
            // Postpone the call if an unread item may precede it, or if an earlier call with the same idempotency key
            // is not committed yet.
            if items.is_empty() && *has_more || call.key.as_ref().is_some_and(|key| twin.used_keys.contains(key)) {
                break;
            }

            if waiting.is_abandoned() {
                claimed.calls.pop_front();
                continue;
            }

            let answer = if twin.inbox.twin.site() != Some(&claimed.address.0) {
                Err(Refusal::NotFound { twin: claimed.address.1.to_string() })
            } else if let Some(kept) = kept.iter().find(|kept| Some(kept.key()) == call.key.as_ref()) {
                kept.replay(call).map(|response| Called { response, is_replayed: true })
            } else {
                let activation = twin.activation.as_ref().ok_or_else(|| NO_BEHAVIOUR.to_owned());
                match activation.and_then(|own| own.behaviour.check_call(call)) {
                    Ok(()) => return Ok(BehaviourCause::Call(Box::new(call.clone()))),
                    Err(why) => Ok(CallResponse::NotCallable(why).into()),
                }
            };
            if let Some(waiting) = claimed.calls.pop_front() {
                waiting.answer(answer);
            }
        }
        Err(twin.next())
    }

    /// Discards the twin's oldest item.
    fn discard_item(&mut self, claimed: &Claimed, twin: &mut Served<'_>) {
        drop(self.take_item_span(claimed, twin));
        if let Some((epoch, mail)) = twin.inbox.epoch.zip(twin.inbox.items.pop_front()) {
            // Count the item as output, since returning a message to its sender writes it again.
            self.output_bytes += mail.bytes as usize;
            self.discards.push(Discard { at: twin.at, site: claimed.address.0.clone(), epoch, mail });
        }
    }

    /// Removes a turn's cause from its queue, and adds to the round the request that commits the turn's result. The
    /// return value says when to serve the twin next.
    fn complete(&mut self, claimed: &mut Claimed, twin: &mut Served<'_>, prepared: &Prepared, turn: Turn) -> Next {
        let Prepared { cause, code, now, span, .. } = prepared;
        let Some(activation) = &mut twin.activation else { unreachable!("a behaviour has taken the cause") };
        let behaviour = activation.behaviour;
        let runtime = &self.leader.runtime;
        let (site, id) = &claimed.address;
        let line = |text: String, is_error: bool| LogLine { at: *now, twin: id.clone(), is_error, text };

        let outcome = match turn.output {
            Ok(output) => {
                self.output_bytes += output.len();
                BehaviourOutput::parse(&output, cause).map_err(|refusal| format!("{}: {refusal}", behaviour.script))
            }
            Err(failure) if failure.kind == FailureKind::Unavailable => {
                runtime.log(behaviour.number, vec![line(failure.to_string(), true)]);
                self.end = RoundEnd::NoRunner(failure);
                return Next::After(RUNNER_RETRY_PAUSE);
            }
            Err(failure) => {
                if matches!(failure.kind, FailureKind::Deadline | FailureKind::Memory | FailureKind::Crashed) {
                    runtime.behaviours.overruns.add((site.clone(), code.sha256()), Instant::now());
                }
                Err(failure.to_string())
            }
        };

        span.set_number("twinmesh.behaviour.cpu_us", turn.cost.as_micros());
        if outcome.is_err() {
            span.fail("behaviour-failed");
        }
        let span = span.then(WAIT_FOR_GRAIN, SpanKind::Internal);

        let remark = match &outcome {
            Err(error) => Some(line(error.chars().take(ERROR_BYTES_MAX).collect(), true)),
            Ok(BehaviourOutput { remind: Some(_), .. }) if !behaviour.takes_own_reminders() => {
                Some(line("the reminder will run no code: add `reminder` to the behaviour's `on`".to_owned(), false))
            }
            Ok(_) => None,
        };
        let lines = turn.logs.into_iter().map(|text| line(text, false)).chain(remark).collect();

        let (request, call) = if let BehaviourCause::Call(call) = cause {
            twin.used_keys.extend(call.key.clone());
            (TwinRequest::CompleteCall(Box::new(activation.complete_call(call, outcome))), claimed.calls.pop_front())
        } else {
            let Some(mail) = twin.inbox.items.pop_front() else { unreachable!("the item has stayed in its queue") };
            (TwinRequest::Complete(Box::new(activation.complete(mail.sequence, mail.bytes, cause, outcome))), None)
        };
        self.ran.push((Ran { at: twin.at, behaviour: behaviour.number, lines, call, span }, (id.clone(), request)));
        twin.next()
    }
}

impl Served<'_> {
    fn next(&self) -> Next {
        if self.inbox.has_more || !self.inbox.items.is_empty() { Next::Again } else { Next::Idle }
    }
}
