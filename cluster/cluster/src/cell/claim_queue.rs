//! Commands that wait for the claims of their twins' ids.

use std::collections::{HashMap, VecDeque};

use parking_lot::Mutex;
use twin_core::command::TwinCommand;
use twin_core::grain::ReplyHandle;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;

use crate::limits::{CLAIMS_AT_ONCE_MAX, CLAIMS_WAITING_MAX, RETRY_BUSY_MS};

/// A command on its way into the cell.
pub(crate) struct SubmittedCommand {
    pub(crate) command: TwinCommand,
    pub(crate) bytes: usize,
    pub(crate) reply: ReplyHandle,
    /// An alarm waits for the claim.
    pub(crate) urgent: bool,
}

/// Commands of a further cell that wait for claims, those of a twin in their order.
#[derive(Default)]
pub(crate) struct ClaimQueue(Mutex<ClaimQueueState>);

#[derive(Default)]
struct ClaimQueueState {
    given: HashMap<TwinId, VecDeque<SubmittedCommand>>,
    count: usize,
    /// The claims that were not asked for yet.
    wanted: Vec<(TwinId, SiteId)>,
    is_asking: bool,
}

impl ClaimQueue {
    /// Has a command wait if others of its twin do; gives it back if not.
    pub(crate) fn behind_others(&self, twin: &TwinId, given: SubmittedCommand) -> Option<SubmittedCommand> {
        let mut state = self.0.lock();
        if state.count == 0 {
            return Some(given);
        }
        let Some(others) = state.given.get_mut(twin) else { return Some(given) };
        others.push_back(given);
        state.count += 1;
        None
    }

    /// Makes a command wait for the claim of this site. `true`: nobody asks for claims at the moment.
    pub(crate) fn wait(&self, twin: &TwinId, site: SiteId, given: SubmittedCommand) -> bool {
        let mut state = self.0.lock();
        if state.count >= CLAIMS_WAITING_MAX {
            drop(state);
            let what = "too many new twins are waiting for their ids to be reserved".to_owned();
            given.reply.send(Err(Refusal::Busy { what, retry_after_ms: RETRY_BUSY_MS }));
            return false;
        }
        state.count += 1;
        let others = state.given.entry(twin.clone()).or_default();
        others.push_back(given);
        if others.len() == 1 {
            state.wanted.push((twin.clone(), site));
        }
        !std::mem::replace(&mut state.is_asking, true)
    }

    /// Is the command that wants the twin's claim from a caller who is limited to one site?
    pub(crate) fn is_for_one_site(&self, twin: &TwinId) -> bool {
        let state = self.0.lock();
        state.given.get(twin).and_then(VecDeque::front).is_some_and(|given| given.command.creates_for_site().is_some())
    }

    /// Next ids to ask for; `None`: there are none, and the asker ends.
    pub(crate) fn next_wanted(&self) -> Option<Vec<(TwinId, SiteId)>> {
        let mut state = self.0.lock();
        let count = state.wanted.len().min(CLAIMS_AT_ONCE_MAX);
        state.is_asking = count > 0;
        (count > 0).then(|| state.wanted.drain(..count).collect())
    }

    /// The next command of a twin whose claim is settled; `None`: there are no more, and later ones do not wait.
    pub(crate) fn take(&self, twin: &TwinId) -> Option<SubmittedCommand> {
        let mut state = self.0.lock();
        let given = state.given.get_mut(twin)?.pop_front();
        if given.is_some() {
            state.count -= 1;
        } else {
            state.given.remove(twin);
        }
        given
    }
}
