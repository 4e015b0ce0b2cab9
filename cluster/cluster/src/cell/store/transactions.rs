//! Loads and locks the grains of a transaction.
//!
//! **Invariant:** a transaction never blocks on a grain's lock. If a lock is unavailable, the transaction releases all
//! its locks before it retries. So it cannot deadlock with another transaction, or with an activator, which does wait
//! for one lock while holding others.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use twin_consensus::CommitPermit;
use twin_consensus::refusals::owner_changed;
use twin_core::command::TwinCommand;
use twin_core::grain::{ReplyHandle, TransactionResult, WAIT_FOR_GRAIN, transact};
use twin_core::ids::TwinId;
use twin_core::refusal::Refusal;
use twin_core::trace::{Span, SpanKind};

use super::cell::CellStore;
use super::leadership::CellLeadership;
use crate::limits::{GRAIN_POLL_INTERVAL, RETRY_BUSY_MS, TRANSACTION_LOADS_MAX, TRANSACTION_TRIES_MAX};
use crate::run_blocking;

/// A transaction that has not run yet.
struct Transaction {
    leadership: Arc<CellLeadership>,
    commands: Vec<(TwinId, TwinCommand)>,
    admission: CommitPermit,
    sender: oneshot::Sender<TransactionResult>,
    waiting: Span,
    request: Span,
}

impl Transaction {
    /// Runs the turns if all grains can be locked. Otherwise returns the transaction, and the twins to be loaded.
    fn try_run(self) -> Option<(Self, Vec<TwinId>)> {
        let cell = &self.leadership.cell;
        let is_current = || cell.is_current(self.leadership.lead.epoch);
        let guards = match cell.grains.try_lock_all(self.commands.iter().map(|(twin, _)| twin), is_current) {
            Ok(guards) => guards,
            Err(unloaded) => return Some((self, unloaded)),
        };

        drop(self.waiting);
        let _request = self.request.enter();
        transact(&*self.leadership, guards, self.commands, self.leadership.now(), move |result| {
            drop(self.admission);
            // The caller may have been cancelled. The transaction runs regardless.
            drop(self.sender.send(result));
        });
        None
    }
}

impl CellStore {
    /// Runs commands on distinct twins atomically. `read` is a read-only command, used to load the twins that are not
    /// in memory.
    pub(crate) async fn transact(
        &self,
        commands: Vec<(TwinId, TwinCommand)>,
        read: &TwinCommand,
        bytes: usize,
    ) -> TransactionResult {
        let (leadership, admission) = self.admit_writes(commands.len(), bytes)?;
        let is_current = || self.is_current(leadership.lead.epoch);
        let (sender, receiver) = oneshot::channel();
        let request = self.current_span();
        let mut transaction = Transaction {
            leadership: Arc::clone(&leadership),
            commands,
            admission: admission.clone(),
            sender,
            waiting: request.child(WAIT_FOR_GRAIN, SpanKind::Internal),
            request,
        };

        let mut tries = 0;
        let mut loads = 0;
        let mut load_refusal = None;

        loop {
            // A transaction's turns cannot be put off one by one, so they never run on a shared thread.
            let blocked = run_blocking(move || Ok(transaction.try_run())).await?;
            let Some((returned, unloaded)) = blocked else { break };
            transaction = returned;

            tries += 1;
            if !is_current() {
                return Err(owner_changed().into());
            }
            if unloaded.is_empty() && tries < TRANSACTION_TRIES_MAX {
                sleep_until(Instant::now() + GRAIN_POLL_INTERVAL).await;
            } else if !unloaded.is_empty() && loads < TRANSACTION_LOADS_MAX {
                loads += 1;
                load_refusal = self.load_twins(&leadership, unloaded, read, admission.clone()).await;
            } else {
                let what = "timed out locking the transaction's twins, which other requests are using".to_owned();
                let busy = Refusal::Busy { what, retry_after_ms: RETRY_BUSY_MS };
                return Err(load_refusal.filter(|_| !unloaded.is_empty()).unwrap_or(busy).into());
            }
        }

        receiver.await.unwrap_or_else(|_| Err(owner_changed().into()))
    }

    /// Activates twins. Returns the first retryable refusal, if any, which may explain why a twin was not loaded.
    async fn load_twins(
        &self,
        leadership: &Arc<CellLeadership>,
        twins: Vec<TwinId>,
        read: &TwinCommand,
        admission: CommitPermit,
    ) -> Option<Refusal> {
        let mut answers = Vec::with_capacity(twins.len());
        let reads = twins.into_iter().map(|twin| {
            let (sender, receiver) = oneshot::channel::<Option<Refusal>>();
            answers.push(receiver);
            (twin, read.clone(), ReplyHandle::once(move |answer| drop(sender.send(answer.err()))))
        });
        self.grains.submit(leadership, || self.is_current(leadership.lead.epoch), reads, &admission);
        join_all(answers).await.into_iter().flatten().flatten().find(|refusal| refusal.retry_after().is_some())
    }
}
