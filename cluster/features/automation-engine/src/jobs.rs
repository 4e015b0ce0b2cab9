//! The supervised actors that run while this node leads a cell.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};
use twin_automation::TwinRequest;
use twin_cluster::feature::{Driver, FeatureContext, async_trait};
use twin_cluster::run_blocking;
use twin_consensus::refusals::owner_changed;
use twin_core::command::CommandAnswer;
use twin_core::grain::{ReplyHandle, TurnHook as _};
use twin_core::ids::{SiteId, TwinId};
use twin_core::refusal::Refusal;
use twin_core::trace::Span;
use twin_transports::server::SubmittedMessage;

use crate::behaviours::{courier, kept_calls, worker};
use crate::record;
use crate::runtime::Runtime;
use crate::{expiry, scheduler, sender, sweep};

/// A cell and its current leadership, as passed to the actors. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Leader {
    pub(crate) cell: FeatureContext,
    pub(crate) runtime: Arc<Runtime>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Job {
    Scheduler,
    Sweep,
    Expiry,
    Record,
    /// Delivers a sink's items, or deletes them if the sink was removed.
    Sink(u64),
    /// Runs behaviours on one of the node's runners.
    Runner(usize),
    /// Forwards messages to other sites.
    Courier,
    /// Deletes the stored responses to calls once they have expired.
    KeptCalls,
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scheduler => f.write_str("scheduler"),
            Self::Sweep => f.write_str("sweep"),
            Self::Expiry => f.write_str("expiry"),
            Self::Record => f.write_str("record"),
            Self::Sink(number) => write!(f, "sink {number}"),
            Self::Runner(index) => write!(f, "runner {index}"),
            Self::Courier => f.write_str("courier"),
            Self::KeptCalls => f.write_str("kept calls"),
        }
    }
}

#[async_trait]
impl Driver for Leader {
    type Job = Job;

    const KIND: &'static str = "automation";

    async fn pending(&self) -> Result<Vec<Job>, Refusal> {
        if !self.runtime.is_active() {
            return Ok(Vec::new());
        }
        let mut jobs = vec![Job::Scheduler, Job::Sweep, Job::Expiry, Job::Record, Job::Courier, Job::KeptCalls];
        jobs.extend((0..self.runtime.settings.runners.count()).map(Job::Runner));
        jobs.extend(self.runtime.definitions().sinks.iter().map(|sink| Job::Sink(sink.number)));
        let ledger = self.runtime.ledger.lock();
        jobs.extend(
            ledger.sinks.iter().filter(|(_, queues)| !queues.sites.is_empty()).map(|(sink, _)| Job::Sink(*sink)),
        );
        Ok(jobs)
    }

    async fn drive(&self, job: &Job) {
        match job {
            Job::Scheduler => scheduler::run(self).await,
            Job::Sweep => sweep::run(self).await,
            Job::Expiry => expiry::run(self).await,
            Job::Record => record::run(self).await,
            Job::Sink(number) => sender::run(self, *number).await,
            Job::Runner(index) => worker::run(self, *index).await,
            Job::Courier => courier::run(self).await,
            Job::KeptCalls => kept_calls::expire(self).await,
        }
    }
}

impl Leader {
    /// Whether the site's rows may be written. The result is reliable only inside a batch.
    pub(crate) fn is_open(&self, site: &SiteId) -> bool {
        self.cell.check_site_is_open(site).is_ok()
    }

    /// Runs `work`, which reads rows, on a thread where blocking is allowed.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let this = self.clone();
        run_blocking(move || work(&this)).await
    }

    /// Sends requests to twins as one batch, and waits for all answers.
    pub(crate) async fn ask_twins(&self, requests: Vec<(TwinId, TwinRequest)>) -> Vec<Result<CommandAnswer, Refusal>> {
        self.ask_twins_traced(requests, Vec::new()).await
    }

    /// Like [`Self::ask_twins`]. `waiting` holds one span per request, which covers the wait for its grain.
    pub(crate) async fn ask_twins_traced(
        &self,
        requests: Vec<(TwinId, TwinRequest)>,
        waiting: Vec<Span>,
    ) -> Vec<Result<CommandAnswer, Refusal>> {
        let mut waiting = waiting.into_iter();
        let submission = |(twin, request): (TwinId, TwinRequest)| {
            let (sender, answer) = tokio::sync::oneshot::channel();
            let reply =
                ReplyHandle::once(move |answer| drop(sender.send(answer))).traced(waiting.next().unwrap_or_default());
            (SubmittedMessage { twin, command: request.command(), bytes: 0, reply }, answer)
        };
        let (batch, answers): (Vec<_>, Vec<_>) = requests.into_iter().map(submission).unzip();
        self.cell.submit_all(&self.runtime.lead, batch);
        join_all(answers).await.into_iter().map(|answer| answer.unwrap_or_else(|_| Err(owner_changed()))).collect()
    }
}

pub(crate) async fn pause(duration: Duration) {
    sleep_until(Instant::now() + duration).await;
}
