//! Tells programs and drivers which twins have a new `desired`, and passes method calls to programs.
//!
//! A subscriber keeps only the ids of changed twins, so a slow subscriber skips versions and never blocks another.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::mem::DropGuard;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use twin_gateway::{MethodAnswer, MethodCall, TwinId};

pub(crate) use twin_mapping::Patterns as TwinPatterns;

/// A notification for a subscriber.
pub(crate) enum Notice {
    Desired(TwinId),
    /// A method call, and the id under which it is answered.
    Call(u64, MethodCall),
}

pub(crate) struct Subscriber {
    patterns: TwinPatterns,
    takes_calls: bool,
    changed: Mutex<BTreeSet<TwinId>>,
    calls: Mutex<VecDeque<(u64, MethodCall)>>,
    woken: Notify,
}

impl Subscriber {
    /// Records a change of `desired`, if the twin matches the subscriber's patterns.
    pub(crate) fn notify(&self, id: &TwinId) {
        if self.patterns.matches(id) {
            self.changed.lock().insert(id.clone());
            self.woken.notify_one();
        }
    }

    pub(crate) fn try_next(&self) -> Option<Notice> {
        let call = self.calls.lock().pop_front();
        call.map(|(id, call)| Notice::Call(id, call)).or_else(|| self.changed.lock().pop_first().map(Notice::Desired))
    }

    /// Waits for the next notice. Cancel-safe.
    pub(crate) async fn next(&self) -> Notice {
        loop {
            if let Some(notice) = self.try_next() {
                return notice;
            }
            self.woken.notified().await;
        }
    }
}

#[derive(Default)]
pub(crate) struct Subscriptions {
    subscribers: Mutex<Vec<Weak<Subscriber>>>,
    /// The id of the latest call, and the calls that wait for answers.
    calls: Mutex<(u64, HashMap<u64, oneshot::Sender<MethodAnswer>>)>,
}

impl Subscriptions {
    /// Makes call ids start above `first_call`, so that a late answer from before a restart matches no new call.
    pub(crate) fn number_calls_from(&self, first_call: u64) {
        self.calls.lock().0 = first_call;
    }

    /// Adds a subscriber. The subscription lasts until the returned `Subscriber` is dropped.
    pub(crate) fn add(&self, patterns: TwinPatterns, takes_calls: bool) -> Arc<Subscriber> {
        let (changed, calls, woken) = Default::default();
        let subscriber = Arc::new(Subscriber { patterns, takes_calls, changed, calls, woken });
        let mut subscribers = self.subscribers.lock();
        subscribers.retain(|other| other.strong_count() > 0);
        subscribers.push(Arc::downgrade(&subscriber));
        subscriber
    }

    pub(crate) fn notify(&self, id: &TwinId) {
        self.subscribers.lock().iter().filter_map(Weak::upgrade).for_each(|subscriber| subscriber.notify(id));
    }

    /// Passes a call to the newest subscriber that accepts it, or returns `None` if there is no such subscriber.
    /// Dropping the future cancels the call.
    pub(crate) fn call(self: &Arc<Self>, call: MethodCall) -> Option<impl Future<Output = MethodAnswer> + use<>> {
        let takes_it = |subscriber: &Arc<Subscriber>| subscriber.takes_calls && subscriber.patterns.matches(&call.twin);
        let subscriber = self.subscribers.lock().iter().rev().filter_map(Weak::upgrade).find(takes_it)?;
        let (sender, answer) = oneshot::channel();
        let mut calls = self.calls.lock();
        calls.0 += 1;
        let id = calls.0;
        calls.1.insert(id, sender);
        drop(calls);
        subscriber.calls.lock().push_back((id, call));
        subscriber.woken.notify_one();

        // Remove the call when its caller stops waiting, so that a stalled program does not execute it much later.
        let open = DropGuard::new((Arc::clone(self), Arc::downgrade(&subscriber)), move |(all, subscriber)| {
            all.calls.lock().1.remove(&id);
            if let Some(subscriber) = subscriber.upgrade() {
                subscriber.calls.lock().retain(|(queued, _)| *queued != id);
            }
        });
        Some(async move {
            let _open = open;
            answer.await.unwrap_or_else(|_| MethodAnswer::new(503, "the agent is stopping"))
        })
    }

    /// Delivers a program's answer to a call. Returns `false` if the call is unknown, answered or timed out.
    pub(crate) fn answer(&self, id: u64, answer: MethodAnswer) -> bool {
        self.calls.lock().1.remove(&id).is_some_and(|sender| sender.send(answer).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_text() {
        let matches =
            |pattern: &str, id: &str| TwinPatterns(vec![pattern.to_owned()]).matches(&TwinId::new(id).unwrap());
        for (pattern, id) in
            [("a", "a"), ("*", "a"), ("label-*", "label-7"), ("*-7", "label-7"), ("s*-*-7", "s1-label-7")]
        {
            assert!(matches(pattern, id), "{pattern} {id}");
        }
        for (pattern, id) in [("a", "ab"), ("label-*", "fridge-7"), ("a*a", "a"), ("s*-*-7", "s1-7")] {
            assert!(!matches(pattern, id), "{pattern} {id}");
        }
    }
}
