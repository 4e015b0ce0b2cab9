//! A queue of commands that wait until their twin's id has been claimed.

use std::collections::{HashMap, VecDeque};

use parking_lot::Mutex;
use twin_core::command::TwinCommand;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;

use super::claims::creation_site;
use crate::limits::{CLAIMS_AT_ONCE_MAX, CLAIMS_WAITING_MAX, RETRY_BUSY_MS};

/// A command with its admission size and reply handle, not yet passed to its grain.
pub(crate) struct SubmittedCommand {
    pub(crate) command: TwinCommand,
    pub(crate) bytes: usize,
    pub(crate) reply: ReplyHandle,
    /// Whether an alarm is waiting for this command. If so, the command may use the admission budget reserved for
    /// alarms.
    pub(crate) urgent: bool,
}

/// Commands that wait for a claim on their twin's id, in submission order for each twin.
#[derive(Default)]
pub(crate) struct ClaimQueue(Mutex<ClaimQueueState>);

#[derive(Default)]
struct ClaimQueueState {
    /// Each twin's commands, with the round in which each was queued.
    given: HashMap<TwinId, VecDeque<(u64, SubmittedCommand)>>,
    /// The number of batches of ids that have been taken to be claimed.
    round: u64,
    count: usize,
    /// The claims that have not been requested yet.
    wanted: Vec<(TwinId, SiteId)>,
    is_requesting: bool,
}

impl ClaimQueue {
    /// Queues the command if earlier commands for its twin are waiting for a claim, so that it cannot overtake them. If
    /// the queue is full, refuses the command as busy instead. Returns the command to the caller if its twin has no
    /// waiting commands.
    pub(crate) fn queue_if_twin_waits(&self, twin: &TwinId, given: SubmittedCommand) -> Option<SubmittedCommand> {
        let mut state = self.0.lock();
        if state.count == 0 {
            return Some(given);
        }
        let round = state.round;
        let is_full = state.count >= CLAIMS_WAITING_MAX;
        let Some(others) = state.given.get_mut(twin) else { return Some(given) };
        if is_full {
            drop(state);
            refuse_as_busy(given);
            return None;
        }
        others.push_back((round, given));
        state.count += 1;
        None
    }

    /// Queues a command until `site` has claimed the twin's id, or refuses it as busy if the queue is full. Returns
    /// `true` if the caller must start the task that requests claims.
    pub(crate) fn wait(&self, twin: &TwinId, site: SiteId, given: SubmittedCommand) -> bool {
        let mut state = self.0.lock();
        if state.count >= CLAIMS_WAITING_MAX {
            drop(state);
            refuse_as_busy(given);
            return false;
        }
        state.count += 1;
        let round = state.round;
        let others = state.given.entry(twin.clone()).or_default();
        others.push_back((round, given));
        if others.len() == 1 {
            state.wanted.push((twin.clone(), site));
        }
        !std::mem::replace(&mut state.is_requesting, true)
    }

    /// Whether the twin's first queued command may create the twin for a caller who is limited to one site.
    pub(crate) fn is_for_one_site(&self, twin: &TwinId) -> bool {
        let state = self.0.lock();
        state
            .given
            .get(twin)
            .and_then(VecDeque::front)
            .is_some_and(|(_, given)| given.command.creates_for_site().is_some())
    }

    /// Takes the next batch of ids to claim. Returns `None` if no ids remain; the task that requests claims must then
    /// end.
    pub(crate) fn next_wanted(&self) -> Option<Vec<(TwinId, SiteId)>> {
        let mut state = self.0.lock();
        let count = state.wanted.len().min(CLAIMS_AT_ONCE_MAX);
        state.is_requesting = count > 0;
        state.round += 1;
        (count > 0).then(|| state.wanted.drain(..count).collect())
    }

    /// Takes the next command of a twin whose claim was granted or refused. After `None`, the twin's new commands are
    /// no longer queued.
    ///
    /// **Invariant:** a refusal is given only to commands that arrived before the claim was requested. The other site's
    /// twin may have been deleted since, so a later command stays queued, and its claim is requested again.
    pub(crate) fn take(&self, twin: &TwinId, is_refused: bool) -> Option<SubmittedCommand> {
        let state = &mut *self.0.lock();
        let queue = state.given.get_mut(twin)?;

        let late = queue.front().filter(|(round, _)| is_refused && *round == state.round);
        if let Some(site) = late.and_then(|(_, given)| creation_site(&given.command)) {
            state.wanted.retain(|(other, _)| other != twin);
            state.wanted.push((twin.clone(), site));
            return None;
        }

        let given = queue.pop_front().map(|(_, given)| given);
        if given.is_some() {
            state.count -= 1;
        } else {
            state.given.remove(twin);
        }
        given
    }
}

fn refuse_as_busy(command: SubmittedCommand) {
    let what = "too many new twins are waiting for their ids to be reserved".to_owned();
    command.reply.send(Err(Refusal::Busy { what, retry_after_ms: RETRY_BUSY_MS }));
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn commands_behind_a_pending_claim_are_bounded() {
        let (answers, answered) = channel();
        let command = || {
            let answers = answers.clone();
            let reply = ReplyHandle::once(move |answer| drop(answers.send(answer)));
            SubmittedCommand { command: TwinCommand::Read, bytes: 0, reply, urgent: false }
        };
        let queue = ClaimQueue::default();
        let twin = TwinId::new("new").unwrap();
        queue.wait(&twin, SiteId::default_site(), command());
        for _ in 0..CLAIMS_WAITING_MAX {
            assert!(queue.queue_if_twin_waits(&twin, command()).is_none());
        }
        assert!(matches!(answered.try_iter().collect::<Vec<_>>()[..], [Err(Refusal::Busy { .. })]));
    }

    #[test]
    fn a_command_gets_no_refusal_that_was_requested_before_it_arrived() {
        let put = || {
            let empty = twin_core::value::Value::empty_object;
            let precondition = twin_core::command::Precondition::None;
            let command = TwinCommand::Put { site: None, tags: Some(empty()), desired: Some(empty()), precondition };
            SubmittedCommand { command, bytes: 0, reply: ReplyHandle::once(drop), urgent: false }
        };
        let queue = ClaimQueue::default();
        let twin = TwinId::new("new").unwrap();

        queue.wait(&twin, SiteId::default_site(), put());
        let wanted = queue.next_wanted();
        queue.queue_if_twin_waits(&twin, put());
        assert!(queue.take(&twin, true).is_some() && queue.take(&twin, true).is_none());

        assert_eq!(queue.next_wanted(), wanted);
        assert!(queue.take(&twin, true).is_some());
    }
}
