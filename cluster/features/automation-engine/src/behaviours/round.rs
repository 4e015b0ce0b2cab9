//! A worker's round: reads the mailboxes of some twins, runs their items, and submits all results as one batch.

use std::time::Duration;

use tokio::time::Instant;
use twin_automation::limits::ERROR_BYTES_MAX;
use twin_automation::{
    Activation, Agenda, BehaviourCause, BehaviourOutput, Definitions, MailItem, TwinRequest, TwinResponse,
};
use twin_consensus::boxed_future;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::twin::Twin;
use twin_runner::{Code, Failure, FailureKind, Runner, Turn};
use twin_storage::families::RowType;

use super::logs::LogLine;
use super::mailbox::{StoredMail, read_mail};
use super::schedule::{Claim, Next};
use crate::batch::Batch;
use crate::jobs::Leader;
use crate::keys;
use crate::limits::{PAGE, RETRY_PAUSE, ROUND_OUTPUT_BYTES_MAX, ROUND_TIME_MAX, RUNNER_RETRY_PAUSE, TWIN_ITEMS_MAX};

pub(super) enum RoundEnd {
    Done,
    /// The runner's process cannot be started.
    NoRunner(Failure),
}

/// A twin's oldest items, and the twin as it was after they were read.
struct Inbox {
    site: SiteId,
    /// The site's epoch before the reads; `None`: the site is moving or being deleted.
    epoch: Option<u64>,
    items: Vec<StoredMail<MailItem>>,
    has_more: bool,
    twin: Twin,
}

/// An item that has run.
struct Ran {
    /// The twin's index in the claim.
    at: usize,
    behaviour: u64,
    lines: Vec<LogLine>,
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
    // The items that caused the claim, and the results of earlier claims, are applied after this.
    leader.runtime.lead.confirmed().await?;
    let twins = claim.entries.iter().map(|(site, twin, _)| (site.clone(), twin.clone())).collect();
    let inboxes = leader.blocking(move |leader| read_inboxes(leader, twins)).await?;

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
                let next = round.serve(&mut runner, at, inbox).await;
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
    // A twin's first item that stays makes all its later ones stale, so the first one decides.
    let mut failed_at = None;
    for (Ran { at, behaviour, lines }, answer) in ran.into_iter().zip(answers) {
        let next = match answer.and_then(|answer| TwinResponse::decode(&answer)) {
            Ok(TwinResponse::Done) => {
                leader.runtime.log(behaviour, lines);
                continue;
            }
            Ok(TwinResponse::Stale) => Next::Again,
            _ => Next::After(RETRY_PAUSE),
        };
        if failed_at.replace(at) != Some(at) {
            claim.entries[at].2 = next;
        }
    }
    if !is_discarded {
        for at in discarded {
            claim.entries[at].2 = Next::After(RETRY_PAUSE);
        }
    }
    Ok(end)
}

/// Blocks.
fn read_inboxes(leader: &Leader, twins: Vec<(SiteId, TwinId)>) -> Result<Vec<Result<Inbox, Refusal>>, Refusal> {
    let limit = (2 * PAGE / twins.len().max(1)).clamp(1, TWIN_ITEMS_MAX);
    let read = |(site, twin): &(SiteId, TwinId)| {
        let epoch = leader.open_epoch(site);
        (epoch, read_mail::<MailItem>(leader.cell.reader(), (&RowType::MAIL_ITEM, site), twin.as_str(), limit))
    };
    let mail: Vec<_> = twins.iter().map(read).collect();
    // Read after the items: a twin that is missing now, or is another incarnation, can never take them.
    let (sites, ids): (Vec<SiteId>, Vec<TwinId>) = twins.into_iter().unzip();
    let mut inboxes = Vec::with_capacity(ids.len());
    for ((site, (epoch, mail)), twin) in sites.into_iter().zip(mail).zip(leader.cell.read_twins(&ids)?) {
        inboxes.push(mail.and_then(|(items, has_more)| Ok(Inbox { site, epoch, items, has_more, twin: twin? })));
    }
    Ok(inboxes)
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

    /// Runs a twin's items in order, each on the predicted result of the one before.
    async fn serve(&mut self, runner: &mut Runner, at: usize, inbox: Inbox) -> Next {
        let Inbox { site, epoch, items, has_more, twin } = inbox;
        if items.is_empty() {
            return Next::Idle;
        }
        let Some(epoch) = epoch else { return Next::After(RETRY_PAUSE) };
        // As in the grain, an unreadable agenda begins anew.
        let agenda: Agenda = twin.hook_row().and_then(|row| keys::parse(row).ok()).unwrap_or_default();
        let (leader, mut activation) = (self.leader, Activation::new(self.definitions, &twin, &agenda));
        let overruns = &leader.runtime.behaviours.overruns;
        for mail in items {
            if self.is_over() {
                return Next::Again;
            }
            let Some(activation) = activation.as_mut().filter(|own| own.takes(mail.sequence, &mail.content)) else {
                // A message that returns to its sender is written again.
                self.output_bytes += mail.bytes as usize;
                self.discards.push(Discard { at, site: site.clone(), epoch, mail });
                continue;
            };
            let (behaviour, cause, now) = (activation.behaviour, &mail.content.cause, leader.cell.clock().wall());
            let Ok(code) = leader.code_of(behaviour).await else { return Next::After(RETRY_PAUSE) };
            let offender = (site.clone(), code.sha256());
            if let Some(suspension) = overruns.suspension(&offender, Instant::now()) {
                // Checked again meanwhile, in case the code is replaced.
                return Next::After(suspension.min(RUNNER_RETRY_PAUSE));
            }
            let Turn { output, logs, cost } = run_turn(runner, &code, &activation.snapshot.input(cause, now)).await;
            self.cost += cost;
            let line = |text: String, is_error: bool| LogLine { at: now, twin: twin.id().clone(), is_error, text };
            let outcome = match output {
                Ok(output) => {
                    self.output_bytes += output.len();
                    BehaviourOutput::parse(&output, cause).map_err(|refusal| format!("{}: {refusal}", behaviour.script))
                }
                Err(failure) if failure.kind == FailureKind::Unavailable => {
                    leader.runtime.log(behaviour.number, vec![line(failure.to_string(), true)]);
                    self.end = RoundEnd::NoRunner(failure);
                    return Next::After(RUNNER_RETRY_PAUSE);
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
            let completion = activation.complete((mail.sequence, mail.bytes), cause, outcome);
            self.requests.push((twin.id().clone(), TwinRequest::Complete(Box::new(completion))));
            self.ran.push(Ran { at, behaviour: behaviour.number, lines });
        }
        if has_more { Next::Again } else { Next::Idle }
    }
}
