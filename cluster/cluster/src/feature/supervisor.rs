//! Long-running jobs as supervised actors: one actor for each job, restarted from the job's rows if it panics.
//!
//! A restarted job resumes exactly as it would after a failover, so a panic needs no separate recovery code.

use std::collections::HashMap;
use std::fmt::Display;
use std::marker::PhantomData;
use std::mem::DropGuard;
use std::time::Duration;

use async_trait::async_trait;
use ractor::{Actor, ActorCell, ActorId, ActorProcessingErr, ActorRef, SupervisionEvent};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use twin_consensus::boxed_future;
use twin_core::refusal::Refusal;

use crate::limits::{DRIVER_RESCAN_INTERVAL, DRIVER_RESTART_PAUSE};

/// Runs jobs whose progress is stored in rows, such as site moves. A job must be able to resume from its rows alone,
/// without any in-memory state of the driver.
#[async_trait]
pub trait Driver: Clone + Send + Sync + 'static {
    /// Identifies a job. No job has two actors at a time.
    type Job: Clone + Eq + Display + Send + Sync + 'static;

    /// The name of this kind of job, used in log messages.
    const KIND: &'static str;

    /// Lists the jobs that have work to do.
    async fn pending(&self) -> Result<Vec<Self::Job>, Refusal>;

    /// Works on a job, starting from its rows, until it is no longer pending.
    async fn drive(&self, job: &Self::Job);
}

/// Supervises a driver's jobs until the future is dropped, which kills their actors. `tasks` tracks the actors, so that
/// a shutdown waits for them.
pub(crate) async fn supervise<D: Driver>(driver: D, wake: &Notify, tasks: &TaskTracker) {
    loop {
        let state = SupervisorState { driver: driver.clone(), running: HashMap::new(), token: tasks.token() };
        if let Ok((supervisor, mut ended)) = Actor::spawn(None, Supervisor(PhantomData), state).await {
            let _guard = DropGuard::new(supervisor.get_cell(), |actor| actor.kill());
            while supervisor.send_message(SupervisorMessage::StartPending).is_ok() {
                tokio::select! {
                    () = wake.notified() => {}
                    // Rescan periodically: a job can be committed without a wake-up, if the request that created it was
                    // cancelled or was answered while the disk was full.
                    () = sleep_until(Instant::now() + DRIVER_RESCAN_INTERVAL) => {}
                    _ = &mut ended => break,
                }
            }
        }
        tracing::error!(
            kind = D::KIND,
            "the supervisor of background jobs, such as rollouts and site moves, crashed; restarting it and resuming the jobs"
        );
        sleep_until(Instant::now() + DRIVER_RESTART_PAUSE).await;
    }
}

struct Supervisor<D>(PhantomData<fn(D)>);

enum SupervisorMessage {
    /// Starts an actor for each pending job that has no actor yet.
    StartPending,
}

struct SupervisorState<D: Driver> {
    driver: D,
    running: HashMap<ActorId, D::Job>,
    token: TaskTrackerToken,
}

impl<D: Driver> SupervisorState<D> {
    #[boxed_future]
    async fn start(&mut self, job: D::Job, after: Duration, supervisor: ActorCell) -> Result<(), ActorProcessingErr> {
        let state = JobState { driver: self.driver.clone(), job: job.clone(), _token: self.token.clone() };
        let (actor, _) = Actor::spawn_linked(None, JobActor(PhantomData), state, supervisor).await?;
        self.running.insert(actor.get_id(), job);
        Ok(actor.send_message(JobMessage::Run { after }).map_err(|error| error.to_string())?)
    }
}

impl<D: Driver> Actor for Supervisor<D> {
    type Msg = SupervisorMessage;
    type State = SupervisorState<D>;
    type Arguments = SupervisorState<D>;

    async fn pre_start(&self, _: ActorRef<Self::Msg>, state: Self::State) -> Result<Self::State, ActorProcessingErr> {
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        SupervisorMessage::StartPending: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let pending = loop {
            match state.driver.pending().await {
                Ok(pending) => break pending,
                Err(refusal) => {
                    tracing::warn!(kind = D::KIND, %refusal, "failed to read pending background jobs; retrying");
                }
            }
            sleep_until(Instant::now() + DRIVER_RESTART_PAUSE).await;
        };
        for job in pending {
            if !state.running.values().any(|running| *running == job) {
                state.start(job, Duration::ZERO, myself.get_cell()).await?;
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<Self::Msg>,
        event: SupervisionEvent,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        match event {
            SupervisionEvent::ActorFailed(actor, error) => {
                let Some(job) = state.running.remove(&actor.get_id()) else { return Ok(()) };
                tracing::error!(kind = D::KIND, %job, %error, "background job panicked; restarting it from its stored state");
                state.start(job, DRIVER_RESTART_PAUSE, myself.get_cell()).await
            }
            SupervisionEvent::ActorTerminated(actor, ..) => {
                state.running.remove(&actor.get_id());
                // The job may have become pending again while its actor was ending.
                self.handle(myself, SupervisorMessage::StartPending, state).await
            }
            _ => Ok(()),
        }
    }
}

struct JobActor<D>(PhantomData<fn(D)>);

enum JobMessage {
    /// Drive the job after a delay, then stop.
    Run { after: Duration },
}

struct JobState<D: Driver> {
    driver: D,
    job: D::Job,
    _token: TaskTrackerToken,
}

impl<D: Driver> Actor for JobActor<D> {
    type Msg = JobMessage;
    type State = JobState<D>;
    type Arguments = JobState<D>;

    async fn pre_start(&self, _: ActorRef<Self::Msg>, state: Self::State) -> Result<Self::State, ActorProcessingErr> {
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<Self::Msg>,
        JobMessage::Run { after }: Self::Msg,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        sleep_until(Instant::now() + after).await;
        state.driver.drive(&state.job).await;
        myself.stop(None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    /// Job 0 never ends. Every other job panics at its first attempt, and ends at the second.
    #[derive(Clone, Default)]
    struct Flaky {
        pending: Arc<Mutex<Vec<u32>>>,
        attempts: Arc<Mutex<Vec<u32>>>,
    }

    #[async_trait]
    impl Driver for Flaky {
        type Job = u32;
        const KIND: &'static str = "test";

        async fn pending(&self) -> Result<Vec<u32>, Refusal> {
            Ok(self.pending.lock().clone())
        }

        async fn drive(&self, job: &u32) {
            let is_retry = self.attempts.lock().contains(job);
            self.attempts.lock().push(*job);
            if *job == 0 {
                std::future::pending::<()>().await;
            }
            assert!(is_retry, "a planted panic");
            self.pending.lock().retain(|pending| pending != job);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_starts_although_its_wake_up_was_lost() {
        let driver = Flaky::default();
        let wake = Notify::new();
        let tasks = TaskTracker::new();
        let mut supervising = std::pin::pin!(supervise(driver.clone(), &wake, &tasks));
        tokio::time::timeout(DRIVER_RESCAN_INTERVAL / 2, &mut supervising).await.unwrap_err();
        driver.pending.lock().push(0);
        tokio::time::timeout(DRIVER_RESCAN_INTERVAL, supervising).await.unwrap_err();
        assert_eq!(*driver.attempts.lock(), [0]);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_job_that_panics_is_restarted_and_jobs_end_with_the_supervisor() {
        let (driver, wake, tasks) = (Flaky::default(), Notify::new(), TaskTracker::new());
        let script = async {
            for job in [0, 1] {
                driver.pending.lock().push(job);
                wake.notify_one();
                sleep_until(Instant::now() + 10 * DRIVER_RESTART_PAUSE).await;
            }
        };
        tokio::select! {
            () = supervise(driver.clone(), &wake, &tasks) => unreachable!("it never resolves"),
            () = script => {}
        }
        assert_eq!((&*driver.attempts.lock(), &*driver.pending.lock()), (&vec![0, 1, 1], &vec![0]));
        tasks.close();
        tokio::time::timeout(DRIVER_RESTART_PAUSE, tasks.wait()).await.expect("the actor of job 0 is killed");
    }
}
