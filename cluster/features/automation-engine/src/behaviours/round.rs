//! A worker's round: runs the mailbox items and calls of the claimed twins, and submits all results as one batch.

mod turns;

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::join_all;
use twin_automation::{BehaviourCause, Definitions, Invocation, MailItem, TwinRequest, TwinResponse};
use twin_consensus::boxed_future;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::trace::Span;
use twin_runner::{Code, Failure, FailureKind, Runner, Turn};
use twin_storage::families::RowType;

use super::logs::LogLine;
use super::mailbox::StoredMail;
use super::schedule::{Claim, Next};
use super::waiting_calls::WaitingCall;
use super::{creation, inbox, invoker};
use crate::batch::Batch;
use crate::jobs::Leader;
use crate::limits::{RETRY_PAUSE, RUNNER_RETRY_PAUSE};

pub(super) enum RoundEnd {
    Done,
    /// The runner's process cannot be started.
    NoRunner(Failure),
}

/// A twin that this round has claimed from the schedule.
struct Claimed {
    address: (SiteId, TwinId),
    /// The calls that have not run, oldest first.
    calls: VecDeque<WaitingCall>,
    /// The calls that must run again. They are older than `calls`.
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
    /// The span that covers the wait for the grain to handle the result.
    span: Span,
}

/// A mailbox item that no behaviour accepts.
struct Discard {
    at: usize,
    site: SiteId,
    epoch: u64,
    mail: StoredMail<MailItem>,
}

struct Round<'a> {
    leader: &'a Leader,
    definitions: &'a Definitions,
    /// The total time that the round's turns have used.
    cost: Duration,
    output_bytes: usize,
    ran: Vec<(Ran, (TwinId, TwinRequest))>,
    discards: Vec<Discard>,
    end: RoundEnd,
}

/// Runs one round for the twins of a claim, and sets when each twin is served next.
#[boxed_future]
pub(super) async fn run(leader: &Leader, runner: usize, claim: &mut Claim<'_, TwinId>) -> Result<RoundEnd, Refusal> {
    let waiting = &leader.runtime.behaviours.calls;
    let claimed = claim.entries.iter().map(|entry| {
        let address = (entry.site.clone(), entry.addressee.clone());
        Claimed { calls: waiting.take(&address), address, stale: VecDeque::new(), invocations: Vec::new() }
    });
    let mut claimed: Vec<Claimed> = claimed.collect();

    // Wait until earlier writes are applied: the mailbox items that caused the claim or precede the claimed twins'
    // calls, and the results of earlier claims.
    leader.runtime.lead.confirmed().await?;
    let keys = |twin: &Claimed| twin.calls.iter().filter_map(|waiting| waiting.call.key.clone()).collect();
    let twins = claimed.iter().map(|twin| (twin.address.clone(), keys(twin))).collect();
    let inboxes = leader.blocking(move |leader| inbox::read_all(leader, twins)).await?;
    let inboxes = inboxes.into_iter().zip(&claimed).map(|(inbox, twin)| match inbox {
        Ok(inbox) if !creation::waits_for_twin(leader, &twin.address, &inbox) => Ok(inbox),
        Ok(_) if twin.calls.is_empty() => Err(Next::Idle),
        Ok(_) => Err(Next::After(RETRY_PAUSE)),
        Err(_) => Err(Next::After(RUNNER_RETRY_PAUSE)),
    });
    let inboxes = inboxes.collect();

    let mut runner = leader.runtime.settings.runners.lock(runner).await;
    // Read the definitions after the items, so that they are at least as new as the definitions under which each item
    // was posted.
    let definitions = leader.runtime.definitions();
    let mut round = Round {
        leader,
        definitions: &definitions,
        cost: Duration::ZERO,
        output_bytes: 0,
        ran: Vec::new(),
        discards: Vec::new(),
        end: RoundEnd::Done,
    };
    round.serve(&mut runner, claim, &mut claimed, inboxes).await;
    drop(runner);

    let Round { mut ran, discards, end, .. } = round;
    ran.sort_by_key(|(ran, _)| ran.at);
    let spans = ran.iter_mut().map(|(ran, _)| std::mem::take(&mut ran.span)).collect();
    let (ran, requests): (Vec<_>, Vec<_>) = ran.into_iter().unzip();
    let discarded: Vec<usize> = discards.iter().map(|discard| discard.at).collect();
    let submit =
        async { if requests.is_empty() { Vec::new() } else { leader.ask_twins_traced(requests, spans).await } };
    let (answers, is_discarded) = tokio::join!(submit, discard(leader, discards));

    // If one of a twin's causes stays queued, the results of all its later causes are stale. So the first failure
    // determines when the twin is served next.
    let mut failed_at = None;
    for (ran, answer) in ran.into_iter().zip(answers) {
        let at = ran.at;
        let response = answer.and_then(|answer| TwinResponse::decode(&answer));
        if let Some(next) = claimed[at].settle(leader, ran, response)
            && failed_at.replace(at) != Some(at)
        {
            claim.entries[at].next = next;
        }
    }

    if !is_discarded {
        for at in discarded {
            claim.entries[at].next = Next::After(RETRY_PAUSE);
        }
    }
    join_all(claimed.into_iter().zip(&mut claim.entries).map(|(twin, entry)| twin.release(leader, &mut entry.next)))
        .await;
    Ok(end)
}

impl Claimed {
    /// Handles the grain's response to a turn. If the turn's cause stays queued, the result says when to serve the twin
    /// again.
    fn settle(&mut self, leader: &Leader, ran: Ran, response: Result<TwinResponse, Refusal>) -> Option<Next> {
        match (response, ran.call) {
            (Ok(TwinResponse::Done), _) => {}
            (Ok(TwinResponse::Completed { response, invocation }), call) => {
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
            (_, call) => {
                self.stale.extend(call);
                return Some(Next::After(RETRY_PAUSE));
            }
        }

        leader.runtime.log(ran.behaviour, ran.lines);
        None
    }

    /// Sends the twin's invocations, and returns its remaining calls to their queue. If the twin is paused, the calls
    /// are refused as busy instead.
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

/// Removes mailbox items, and returns the messages among them to their senders. Returns whether all items were removed.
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

/// Retries a turn once if the runner's process died, since the process may have been killed from outside.
pub(super) async fn retry_crashed(runner: &mut Runner, code: &Code, input: &str, turn: Turn) -> Turn {
    let has_crashed = turn.output.as_ref().is_err_and(|failure| failure.kind == FailureKind::Crashed);
    if has_crashed { runner.run(code, input.as_bytes()).await } else { turn }
}
