//! Followers: clients that wait for a change of one twin (not Raft followers). A follower is only woken, and then reads
//! the twin itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;
use twin_core::ids::TwinId;

use crate::limits::FOLLOWERS_MAX;

/// The followers of each twin. While there are none, a notification costs one read of a counter.
#[derive(Debug, Default)]
pub(crate) struct TwinFollowers {
    /// Number of followers of all twins; changed under the table's lock only.
    count: AtomicUsize,
    twins: Mutex<HashMap<TwinId, watch::Sender<()>>>,
}

impl TwinFollowers {
    /// Starts following a twin. `None` if there are already [`FOLLOWERS_MAX`] followers.
    pub(crate) fn follow(self: &Arc<Self>, twin: &TwinId) -> Option<TwinFollower> {
        let mut twins = self.twins.lock();
        if self.count.load(Ordering::Relaxed) >= FOLLOWERS_MAX {
            return None;
        }
        let woken = twins.entry(twin.clone()).or_insert_with(|| watch::Sender::new(())).subscribe();
        self.count.fetch_add(1, Ordering::Relaxed);
        Some(TwinFollower { followers: Arc::clone(self), twin: twin.clone(), woken })
    }

    /// Whether the twin has a follower.
    pub(crate) fn is_followed(&self, twin: &TwinId) -> bool {
        self.count() > 0 && self.twins.lock().contains_key(twin)
    }

    /// Wakes the twin's followers after a committed change.
    pub(crate) fn wake(&self, twin: &TwinId) {
        if self.count() > 0
            && let Some(sender) = self.twins.lock().get(twin)
        {
            sender.send_replace(());
        }
    }

    /// Wakes all followers, so that each rereads its twin.
    pub(crate) fn wake_all(&self) {
        for sender in self.twins.lock().values() {
            sender.send_replace(());
        }
    }

    /// The number of followers of all twins.
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }
}

/// Follows one twin until this value is dropped.
#[derive(Debug)]
pub struct TwinFollower {
    followers: Arc<TwinFollowers>,
    twin: TwinId,
    woken: watch::Receiver<()>,
}

impl TwinFollower {
    /// Resolves once the twin may have changed since the previous call, or since following began. Several changes cause
    /// one wake-up.
    pub async fn changed(&mut self) {
        // This cannot fail: the sender stays in the table as long as the twin has a follower.
        let _ = self.woken.changed().await;
    }
}

impl Drop for TwinFollower {
    fn drop(&mut self) {
        let mut twins = self.followers.twins.lock();
        // The count still includes this follower's own receiver.
        if twins.get(&self.twin).is_some_and(|sender| sender.receiver_count() <= 1) {
            twins.remove(&self.twin);
        }
        self.followers.count.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn single_twin_subscriber_is_woken_only_for_its_twin_and_unregisters_on_drop() {
        let followers = Arc::<TwinFollowers>::default();
        let (one, other) = (TwinId::new("one").unwrap(), TwinId::new("other").unwrap());
        let (mut first, mut second) = (followers.follow(&one).unwrap(), followers.follow(&one).unwrap());
        assert!(followers.is_followed(&one) && !followers.is_followed(&other));
        followers.wake(&other);
        assert!(first.changed().now_or_never().is_none());
        followers.wake(&one);
        followers.wake(&one);
        assert!(first.changed().now_or_never().is_some() && second.changed().now_or_never().is_some());
        assert!(first.changed().now_or_never().is_none(), "told once");
        drop(first);
        followers.wake(&one);
        assert!(second.changed().now_or_never().is_some());
        drop(second);
        assert!(!followers.is_followed(&one) && followers.twins.lock().is_empty() && followers.count() == 0);
    }

    #[test]
    fn number_of_single_twin_subscribers_is_bounded() {
        let followers = Arc::<TwinFollowers>::default();
        let twin = TwinId::new("one").unwrap();
        let mut all: Vec<_> = (0..FOLLOWERS_MAX).map(|_| followers.follow(&twin).unwrap()).collect();
        assert!(followers.follow(&twin).is_none());
        all.pop();
        assert!(followers.follow(&twin).is_some());
    }
}
