//! Whether the leader's changes are committed.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use twin_core::refusal::Refusal;

use crate::limits::DISK_LOOK_INTERVAL;
use crate::registry::directory::Directory;

/// Asks again and again for a proof that all is committed that was given to the committer. The question runs where the committer does, so that
/// threads which stand still are noticed as well.
#[derive(Debug)]
pub(super) struct CommitProbe {
    runtime: Handle,
    /// Time between a proof and the next question.
    pause: Duration,
    asked: Option<JoinHandle<Result<(), Refusal>>>,
    /// For how long it was looked and no question was answered by a proof. A pause of this process is no standstill of its commits.
    unproven_for: Duration,
    looked_at: Duration,
}

impl CommitProbe {
    pub(super) fn new(runtime: Handle, pause: Duration, now: Duration) -> Self {
        Self { runtime, pause, asked: None, unproven_for: Duration::ZERO, looked_at: now }
    }

    /// For how long nothing has been committed, though something may wait. To be called now and then; `leads`: by Raft.
    pub(super) async fn look(&mut self, leads: bool, directory: &Arc<Directory>, now: Duration) -> Duration {
        let passed = now.saturating_sub(std::mem::replace(&mut self.looked_at, now));
        self.unproven_for = if leads { self.unproven_for + passed.min(2 * DISK_LOOK_INTERVAL) } else { Duration::ZERO };
        if self.asked.as_ref().is_some_and(JoinHandle::is_finished)
            && let Some(asked) = self.asked.take()
            && matches!(asked.await, Ok(Ok(())))
        {
            self.unproven_for = Duration::ZERO;
        }
        if leads && self.asked.is_none() && self.unproven_for >= self.pause {
            let directory = Arc::clone(directory);
            self.asked = Some(self.runtime.spawn(async move { directory.confirm().await }));
        }
        self.unproven_for.saturating_sub(self.pause)
    }
}
