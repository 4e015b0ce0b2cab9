//! The calls that wait for their turns, in the leader's memory.
//!
//! **Invariant:** a twin's calls run in the order of their arrival. So a retry never overtakes an attempt that has
//! reached this leader.

use std::collections::VecDeque;

use foldhash::HashMap;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use twin_automation::Call;
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::trace::{SITE, Span, SpanKind};

use super::WAIT_FOR_BEHAVIOUR;
use super::calls::Called;
use crate::limits::{
    CALL_OVERHEAD_BYTES, CALLS_BYTES_MAX, RETRY_PAUSE, SITE_CALLS_BYTES_MAX, TWIN_CALLS_BYTES_MAX, TWIN_ITEMS_MAX,
};

type Response = Result<Called, Refusal>;

/// A call and its caller. Dropping it tells the caller that the outcome is unknown.
pub(super) struct WaitingCall {
    pub(super) call: Call,
    /// The latest sequence number in the site's mailbox when the call arrived. The call runs after the mailbox items up
    /// to this number, and before later items.
    pub(super) after: u64,
    /// The span that covers the call's time in the queue.
    pub(super) span: Span,
    caller: oneshot::Sender<Response>,
}

impl WaitingCall {
    pub(super) fn answer(self, response: Response) {
        // The caller may have disconnected.
        drop(self.caller.send(response));
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.caller.is_closed()
    }

    fn bytes(&self) -> usize {
        CALL_OVERHEAD_BYTES + self.call.payload.len()
    }
}

#[derive(Default)]
pub(super) struct WaitingCalls(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each twin's calls, oldest first, and their total size in bytes.
    twins: HashMap<(SiteId, TwinId), (VecDeque<WaitingCall>, usize)>,
    site_bytes: HashMap<SiteId, usize>,
    bytes: usize,
}

impl State {
    /// Applies `edit` to a twin's queue, and updates the byte counts of the twin, its site and the total.
    fn edit<T>(
        &mut self,
        key: &(SiteId, TwinId),
        added: usize,
        edit: impl FnOnce(&mut VecDeque<WaitingCall>) -> (T, usize),
    ) -> T {
        let (queue, twin_bytes) = self.twins.entry(key.clone()).or_default();
        let (result, removed) = edit(queue);
        let site_bytes = self.site_bytes.entry(key.0.clone()).or_default();
        for bytes in [&mut *twin_bytes, &mut *site_bytes, &mut self.bytes] {
            *bytes = *bytes + added - removed;
        }
        if *site_bytes == 0 {
            self.site_bytes.remove(&key.0);
        }
        if *twin_bytes == 0 {
            self.twins.remove(key);
        }
        result
    }
}

impl WaitingCalls {
    /// Appends a call, unless too many calls are waiting.
    pub(super) fn push(
        &self,
        key: (SiteId, TwinId),
        call: Call,
        after: u64,
    ) -> Result<oneshot::Receiver<Response>, Refusal> {
        let mut state = self.0.lock();
        let budgets = [
            ("twin", state.twins.get(&key).map_or(0, |(_, bytes)| *bytes), TWIN_CALLS_BYTES_MAX),
            ("site", state.site_bytes.get(&key.0).copied().unwrap_or(0), SITE_CALLS_BYTES_MAX),
            ("cell", state.bytes, CALLS_BYTES_MAX),
        ];
        if let Some((owner, ..)) = budgets.into_iter().find(|(_, bytes, limit)| bytes >= limit) {
            let what = format!("too many calls are waiting for this {owner}");
            return Err(Refusal::Busy { what, retry_after_ms: RETRY_PAUSE.as_millis() as u64 });
        }

        let (caller, response) = oneshot::channel();
        let span = Span::current().child(WAIT_FOR_BEHAVIOUR, SpanKind::Internal);
        span.set(SITE, &key.0);
        let waiting = WaitingCall { call, after, span, caller };

        state.edit(&key, waiting.bytes(), |queue| {
            queue.push_back(waiting);
            ((), 0)
        });
        Ok(response)
    }

    /// Takes a twin's oldest calls for a round.
    pub(super) fn take(&self, key: &(SiteId, TwinId)) -> VecDeque<WaitingCall> {
        let mut state = self.0.lock();
        if !state.twins.contains_key(key) {
            return VecDeque::new();
        }
        state.edit(key, 0, |queue| {
            let taken: VecDeque<_> = queue.drain(..queue.len().min(TWIN_ITEMS_MAX)).collect();
            let bytes = taken.iter().map(WaitingCall::bytes).sum();
            (taken, bytes)
        })
    }

    /// Returns a round's unfinished calls to the front of their queue.
    pub(super) fn put_back(&self, key: &(SiteId, TwinId), mut calls: VecDeque<WaitingCall>) {
        if !calls.is_empty() {
            self.0.lock().edit(key, calls.iter().map(WaitingCall::bytes).sum(), |queue| {
                calls.append(queue);
                *queue = calls;
                ((), 0)
            });
        }
    }

    /// The [`WaitingCall::after`] sequence number of a twin's oldest waiting call.
    pub(super) fn oldest(&self, key: &(SiteId, TwinId)) -> Option<u64> {
        Some(self.0.lock().twins.get(key)?.0.front()?.after)
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = State::default();
    }
}

#[cfg(test)]
mod tests {
    use twin_automation::CallerKind;

    use super::*;

    #[test]
    fn a_flooded_twin_refuses_only_its_own_calls_and_keeps_their_order() {
        let calls = WaitingCalls::default();
        let key = |twin: &str| (SiteId::default_site(), twin.parse().unwrap());
        let call =
            Call::new("c".parse().unwrap(), &"x".repeat(1000).as_str().into(), (CallerKind::Token, "t".to_owned()))
                .unwrap();
        let waiting = (0..).map_while(|after| calls.push(key("hot"), call.clone(), after).ok()).count();
        assert_eq!(waiting, TWIN_CALLS_BYTES_MAX.div_ceil(CALL_OVERHEAD_BYTES + call.payload.len()));
        assert!(calls.push(key("other"), call, 0).is_ok());

        let mut taken = calls.take(&key("hot"));
        calls.put_back(&key("hot"), taken.split_off(1));
        let rest = std::iter::from_fn(|| Some(calls.take(&key("hot"))).filter(|taken| !taken.is_empty()));
        assert!(rest.flatten().map(|waiting| waiting.after).eq(1..waiting as u64));
        calls.take(&key("other"));
        let state = calls.0.lock();
        assert_eq!((state.twins.len(), state.site_bytes.len(), state.bytes), (0, 0, 0));
    }
}
