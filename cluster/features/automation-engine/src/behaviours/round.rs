//! A worker's round: runs the mailbox items and the calls of some twins, and submits all results as one batch.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;
use twin_automation::limits::ERROR_BYTES_MAX;
use twin_automation::{
    Activation, BehaviourCause, BehaviourOutput, Definitions, Environment as _, Invocation, MailItem, TwinRequest,
    TwinResponse,
};
use twin_consensus::boxed_future;
use twin_core::behaviour_call::CallResponse;
use twin_core::ids::{IdempotencyKey, SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_runner::{Code, Failure, FailureKind, Runner, Turn};
use twin_storage::families::RowType;

use super::calls::{Called, NO_BEHAVIOUR};
use super::inbox::{self, Inbox};
use super::invoker;
use super::logs::LogLine;
use super::mailbox::StoredMail;
use super::schedule::{Claim, Next};
use super::waiting_calls::WaitingCall;
use crate::batch::Batch;
use crate::jobs::Leader;
use crate::limits::{RETRY_PAUSE, ROUND_OUTPUT_BYTES_MAX, ROUND_TIME_MAX, RUNNER_RETRY_PAUSE};

pub(super) enum RoundEnd {
    Done,
    /// The runner's process cannot be started.
    NoRunner(Failure),
}

/// A claimed twin.
struct Claimed {
    address: (SiteId, TwinId),
    /// The calls that have not run, oldest first.
    calls: VecDeque<WaitingCall>,
    /// The calls that must run again, which are older.
    stale: VecDeque<WaitingCall>,
    invocations: Vec<(String, Invocation)>,
}

/// An item or a call that has run.
struct Ran {
    /// The twin's index in the claim.
    at: usize,
    behaviour: u64,
    lines: Vec<LogLine>,
    call: Option<WaitingCall>,
}

/// An item that no behaviour takes.
struct Discard {
    at: usize,
    site: SiteId,
    epoch: u64,
    mail: StoredMail<MailItem>,
}

struct Round<'a> {
    leader: &'a Leader,
    definitions: &'a Definitions,
    /// The sum of the turns' costs.
    cost: Duration,
    output_bytes: usize,
    /// A request for each of `ran`.
    requests: Vec<(TwinId, TwinRequest)>,
    ran: Vec<Ran>,
    discards: Vec<Discard>,
    end: RoundEnd,
}

/// Serves a claim, and sets when each of its twins is served next.
#[boxed_future]
pub(super) async fn run(leader: &Leader, runner: usize, claim: &mut Claim<'_, TwinId>) -> Result<RoundEnd, Refusal> {
    let waiting = &leader.runtime.behaviours.calls;
    let claimed = claim.entries.iter().map(|(site, twin, _)| {
        let address = (site.clone(), twin.clone());
        Claimed { calls: waiting.take(&address), address, stale: VecDeque::new(), invocations: Vec::new() }
    });
    let mut claimed: Vec<Claimed> = claimed.collect();
    // The items that caused the claim or precede its calls, and the results of earlier claims, are applied after this.
    leader.runtime.lead.confirmed().await?;
    let keys = |twin: &Claimed| twin.calls.iter().filter_map(|waiting| waiting.call.key.clone()).collect();
    let twins = claimed.iter().map(|twin| (twin.address.clone(), keys(twin))).collect();
    let inboxes = leader.blocking(move |leader| inbox::read_all(leader, twins)).await?;
    let mut runner = leader.runtime.settings.runners.lock(runner).await;
    // Taken after the items, so that no item is judged by older definitions than those that posted it.
    let definitions = leader.runtime.definitions();
    let mut round = Round {
        leader,
        definitions: &definitions,
        cost: Duration::ZERO,
        output_bytes: 0,
        requests: Vec::new(),
        ran: Vec::new(),
        discards: Vec::new(),
        end: RoundEnd::Done,
    };
    for (at, inbox) in inboxes.into_iter().enumerate() {
        claim.entries[at].2 = match inbox {
            Err(_) => Next::After(RUNNER_RETRY_PAUSE),
            Ok(_) if round.is_over() => Next::First,
            Ok(inbox) => {
                let before = round.cost;
                let next = round.serve(&mut runner, (at, &mut claimed[at]), inbox).await;
                claim.charge(at, round.cost.saturating_sub(before));
                next
            }
        };
    }
    drop(runner);

    let Round { requests, ran, discards, end, .. } = round;
    let discarded: Vec<usize> = discards.iter().map(|discard| discard.at).collect();
    let submit = async { if requests.is_empty() { Vec::new() } else { leader.ask_twins(requests).await } };
    let (answers, is_discarded) = tokio::join!(submit, discard(leader, discards));
    // A twin's first cause that stays makes all its later ones stale, so the first one decides.
    let mut failed_at = None;
    for (ran, answer) in ran.into_iter().zip(answers) {
        let at = ran.at;
        if let Some(next) = claimed[at].settle(leader, ran, answer.and_then(|answer| TwinResponse::decode(&answer)))
            && failed_at.replace(at) != Some(at)
        {
            claim.entries[at].2 = next;
        }
    }
    if !is_discarded {
        for at in discarded {
            claim.entries[at].2 = Next::After(RETRY_PAUSE);
        }
    }
    join_all(claimed.into_iter().zip(&mut claim.entries).map(|(twin, (.., next))| twin.release(leader, next))).await;
    Ok(end)
}

impl Claimed {
    /// Takes the grain's response to a turn. Returns when to serve the twin again, if the turn's cause stays.
    fn settle(&mut self, leader: &Leader, ran: Ran, response: Result<TwinResponse, Refusal>) -> Option<Next> {
        match (response, ran.call) {
            (Ok(TwinResponse::Done), _) => {}
            (Ok(TwinResponse::Completed(response, invocation)), call) => {
                if let Some((call, response)) = call.zip(response) {
                    call.answer(Ok(response.into()));
                }
                self.invocations.extend(invocation.map(|invocation| *invocation));
            }
            (Ok(TwinResponse::Stale), call) => {
                self.stale.extend(call);
                return Some(Next::Again);
            }
            (Err(refusal), Some(call)) => {
                call.answer(Err(refusal));
                return None;
            }
            _ => return Some(Next::After(RETRY_PAUSE)),
        }
        leader.runtime.log(ran.behaviour, ran.lines);
        None
    }

    /// Sends the twin's invocations, and returns its remaining calls to their queue. Callers do not wait through a pause.
    async fn release(mut self, leader: &Leader, next: &mut Next) {
        let waiting = &leader.runtime.behaviours.calls;
        self.stale.append(&mut self.calls);
        if let Next::After(pause) = *next {
            let what =
                "the twin's behaviour is paused: its site is moving, its earlier causes wait, or its code cannot run";
            for call in self.stale.drain(..) {
                call.answer(Err(Refusal::Busy { what: what.to_owned(), retry_after_ms: pause.as_millis() as u64 }));
            }
        }
        waiting.put_back(&self.address, self.stale);
        if *next == Next::Idle && waiting.oldest(&self.address).is_some() {
            *next = Next::Again;
        }
        invoker::send_all(leader, &self.address, self.invocations).await;
    }
}

/// Removes items, and returns the messages among them to their senders. Returns whether all are gone.
async fn discard(leader: &Leader, discards: Vec<Discard>) -> bool {
    if discards.is_empty() {
        return true;
    }
    let remove_all = |batch: &mut Batch<'_>| {
        let mut is_complete = true;
        for Discard { site, epoch, mail, .. } in discards {
            if leader.open_epoch(&site) != Some(epoch) {
                is_complete = false;
                continue;
            }
            let message = if let BehaviourCause::Message(message) = mail.content.cause { Some(*message) } else { None };
            batch.remove_mail((&RowType::MAIL_ITEM, &site), (mail.key, mail.bytes), message);
        }
        is_complete
    };
    leader.runtime.write(remove_all).await == Ok(true)
}

/// Runs a turn, and again if the process ended: another process may have killed it.
pub(super) async fn run_turn(runner: &mut Runner, code: &Code, input: &str) -> Turn {
    let turn = runner.run(code, input.as_bytes()).await;
    let has_crashed = turn.output.as_ref().is_err_and(|failure| failure.kind == FailureKind::Crashed);
    if has_crashed { runner.run(code, input.as_bytes()).await } else { turn }
}

impl Round<'_> {
    fn is_over(&self) -> bool {
        matches!(self.end, RoundEnd::NoRunner(_))
            || self.output_bytes >= ROUND_OUTPUT_BYTES_MAX
            || self.cost >= ROUND_TIME_MAX
    }

    /// Runs a twin's items and calls in the order of their arrival, each on the predicted result of the one before.
    async fn serve(&mut self, runner: &mut Runner, (at, claimed): (usize, &mut Claimed), inbox: Inbox) -> Next {
        let Inbox { epoch, mut items, has_more, twin, agenda, kept } = inbox;
        let Claimed { address, calls, .. } = claimed;
        if items.is_empty() && calls.is_empty() {
            return Next::Idle;
        }
        let Some(epoch) = epoch else { return Next::After(RETRY_PAUSE) };
        let site = &address.0;
        let runtime = &self.leader.runtime;
        let mut activation = Activation::new(self.definitions, &twin, &agenda);
        if let Some(activation) = &mut activation {
            let now = self.leader.cell.clock().wall();
            activation.snapshot.local_time = runtime.utc_offset_s(site, now).map(|offset_s| (now, offset_s));
        }
        let later_call = runtime.behaviours.calls.oldest(address);
        let mut used_keys: Vec<IdempotencyKey> = Vec::new();
        while !self.is_over() {
            let next_call = calls.front().map(|waiting| waiting.after).or(later_call);
            if items.front().is_some_and(|mail| next_call.is_none_or(|after| mail.sequence <= after))
                && let Some(mail) = items.pop_front()
            {
                let Some(activation) = activation.as_mut().filter(|own| own.takes(mail.sequence, &mail.content)) else {
                    // A message that returns to its sender is written again.
                    self.output_bytes += mail.bytes as usize;
                    self.discards.push(Discard { at, site: site.clone(), epoch, mail });
                    continue;
                };
                let cause = &mail.content.cause;
                let (outcome, lines) = match self.run_code(runner, activation, cause).await {
                    Ok(ran) => ran,
                    Err(next) => return next,
                };
                let completion = activation.complete((mail.sequence, mail.bytes), cause, outcome);
                self.requests.push((twin.id().clone(), TwinRequest::Complete(Box::new(completion))));
                self.ran.push(Ran { at, behaviour: activation.behaviour.number, lines, call: None });
                continue;
            }
            // An unread item may precede the call, and a repeated key must wait until its first call is committed.
            let must_wait = |waiting: &WaitingCall| {
                items.is_empty() && has_more || waiting.call.key.as_ref().is_some_and(|key| used_keys.contains(key))
            };
            if calls.front().is_some_and(must_wait) {
                break;
            }
            let Some(waiting) = calls.pop_front() else { break };
            if waiting.is_abandoned() {
                continue;
            }
            if twin.site() != Some(site) {
                waiting.answer(Err(Refusal::NotFound { twin: twin.id().to_string() }));
                continue;
            }
            if let Some(kept) = kept.iter().find(|kept| Some(kept.key()) == waiting.call.key.as_ref()) {
                let replayed = kept.replay(&waiting.call).map(|response| Called { response, is_replayed: true });
                waiting.answer(replayed);
                continue;
            }
            let callable = activation.as_mut().ok_or_else(|| NO_BEHAVIOUR.to_owned());
            let activation = match callable.and_then(|own| own.behaviour.check_call(&waiting.call).map(|()| own)) {
                Ok(activation) => activation,
                Err(why) => {
                    waiting.answer(Ok(CallResponse::NotCallable(why).into()));
                    continue;
                }
            };
            let (outcome, lines) =
                match self.run_code(runner, activation, &BehaviourCause::Call(Box::new(waiting.call.clone()))).await {
                    Ok(ran) => ran,
                    Err(next) => {
                        calls.push_front(waiting);
                        return next;
                    }
                };
            let completion = activation.complete_call(&waiting.call, outcome);
            used_keys.extend(waiting.call.key.clone());
            self.requests.push((twin.id().clone(), TwinRequest::CompleteCall(Box::new(completion))));
            self.ran.push(Ran { at, behaviour: activation.behaviour.number, lines, call: Some(waiting) });
        }
        if has_more || !items.is_empty() { Next::Again } else { Next::Idle }
    }

    /// Runs the code on a cause, and returns its output or error, and its log. Fails with the twin's pause if the code cannot run now.
    async fn run_code(
        &mut self,
        runner: &mut Runner,
        Activation { behaviour, snapshot, .. }: &Activation<'_>,
        cause: &BehaviourCause,
    ) -> Result<(Result<BehaviourOutput, String>, Vec<LogLine>), Next> {
        let leader = self.leader;
        let overruns = &leader.runtime.behaviours.overruns;
        let code = leader.code_of(behaviour).await.map_err(|_| Next::After(RETRY_PAUSE))?;
        let offender = (snapshot.site.clone(), code.sha256());
        if let Some(suspension) = overruns.suspension(&offender, Instant::now()) {
            // Checked again meanwhile, in case the code is replaced.
            return Err(Next::After(suspension.min(RUNNER_RETRY_PAUSE)));
        }
        let now = leader.cell.clock().wall();
        let Turn { output, logs, cost } = run_turn(runner, &code, &snapshot.input(cause, now)).await;
        self.cost += cost;
        let line = |text: String, is_error: bool| LogLine { at: now, twin: snapshot.id.clone(), is_error, text };
        let outcome = match output {
            Ok(output) => {
                self.output_bytes += output.len();
                BehaviourOutput::parse(&output, cause).map_err(|refusal| format!("{}: {refusal}", behaviour.script))
            }
            Err(failure) if failure.kind == FailureKind::Unavailable => {
                leader.runtime.log(behaviour.number, vec![line(failure.to_string(), true)]);
                self.end = RoundEnd::NoRunner(failure);
                return Err(Next::After(RUNNER_RETRY_PAUSE));
            }
            Err(failure) => {
                if matches!(failure.kind, FailureKind::Deadline | FailureKind::Memory | FailureKind::Crashed) {
                    overruns.add(offender, Instant::now());
                }
                Err(failure.to_string())
            }
        };
        let error = outcome.as_ref().err().map(|error| line(error.chars().take(ERROR_BYTES_MAX).collect(), true));
        let lines = logs.into_iter().map(|text| line(text, false)).chain(error).collect();
        Ok((outcome, lines))
    }
}
