//! Supervises the activators: a failed activator is replaced by a new one, which takes over its queue.

use std::marker::PhantomData;
use std::sync::Arc;

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr, SupervisionEvent};

use super::activation_queue::ActivationQueue;
use super::activator::GrainActivator;
use super::owner::GrainOwner;

/// The actor that supervises the activators. When it stops, the activators stop too.
pub(super) struct ActivatorSupervisor<O>(PhantomData<fn(O)>);

impl<O> Default for ActivatorSupervisor<O> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

/// The queues of all activators.
type ActivationQueues<O> = Vec<Arc<ActivationQueue<O>>>;

impl<O: GrainOwner> Actor for ActivatorSupervisor<O> {
    type Msg = ();
    type State = ActivationQueues<O>;
    type Arguments = ActivationQueues<O>;

    async fn pre_start(
        &self,
        myself: ActorRef<()>,
        queues: ActivationQueues<O>,
    ) -> Result<ActivationQueues<O>, ActorProcessingErr> {
        for queue in &queues {
            start(queue, myself.get_cell()).await?;
        }
        Ok(queues)
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<()>,
        event: SupervisionEvent,
        queues: &mut ActivationQueues<O>,
    ) -> Result<(), ActorProcessingErr> {
        let (gone, why) = match event {
            SupervisionEvent::ActorFailed(gone, why) => (gone, why.to_string()),
            SupervisionEvent::ActorTerminated(gone, _, why) => {
                (gone, why.unwrap_or_else(|| "the actor stopped".to_owned()))
            }
            _ => return Ok(()),
        };
        let Some(queue) = queues.iter().find(|queue| queue.is_of(gone.get_id())) else { return Ok(()) };
        tracing::error!(%why, "the task that loads twins into memory crashed; restarting it (no queued commands are lost)");
        if let Err(error) = start(queue, myself.get_cell()).await {
            tracing::error!(%error, "failed to restart the task that loads twins into memory; requests for twins that it has not loaded \
                 will be refused");
            queue.close();
        }
        Ok(())
    }
}

async fn start<O: GrainOwner>(queue: &Arc<ActivationQueue<O>>, supervisor: ActorCell) -> Result<(), SpawnErr> {
    let (activator, _) = Actor::spawn_linked(None, GrainActivator::default(), Arc::clone(queue), supervisor).await?;
    queue.set_activator(activator);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::mpsc;
    use twin_core::clock::SystemClock;
    use twin_core::command::{CommandAnswer, TwinCommand};
    use twin_core::grain::{AnswerReceiver, ReplyHandle};
    use twin_core::ids::TwinId;
    use twin_core::refusal::Refusal;
    use twin_core::value::Value;
    use twin_storage::{Storage, StorageOptions};
    use twin_transports::server::SubmittedMessage;

    use super::super::grains::GrainTable;
    use super::*;
    use crate::{CellHandle, ClusterOptions, NodeHandle};

    const PATIENCE: Duration = Duration::from_secs(30);

    struct Collected(mpsc::UnboundedSender<Result<CommandAnswer, Refusal>>);

    impl AnswerReceiver for Collected {
        fn answer(&self, _: u32, answer: Result<CommandAnswer, Refusal>) {
            self.0.send(answer).unwrap();
        }
    }

    fn put() -> TwinCommand {
        let (tags, desired) = (Value::empty_object(), Value::empty_object());
        TwinCommand::put(None, tags, desired)
    }

    /// Returns one activation queue, and `count` twin ids with the prefix `name` that hash to it.
    fn of_one_queue<O: GrainOwner>(
        grains: &GrainTable<O>,
        name: &str,
        count: usize,
    ) -> (Arc<ActivationQueue<O>>, Vec<TwinId>) {
        let twins = (0..).map(|number| TwinId::new(&format!("{name}-{number}")).unwrap());
        let queue = grains.queue_of(&TwinId::new("held").unwrap());
        let of_queue = twins.filter(|twin| Arc::ptr_eq(&grains.queue_of(twin), &queue)).take(count).collect();
        (queue, of_queue)
    }

    fn submit(cluster: &CellHandle, twins: &[TwinId]) -> mpsc::UnboundedReceiver<Result<CommandAnswer, Refusal>> {
        let (sender, answers) = mpsc::unbounded_channel();
        let sender: Arc<dyn AnswerReceiver> = Arc::new(Collected(sender));
        let submission = |twin: &TwinId| SubmittedMessage {
            twin: twin.clone(),
            command: put(),
            bytes: 10,
            reply: ReplyHandle::shared(Arc::clone(&sender), 0),
        };
        cluster.submit_all(twins.iter().map(submission).collect());
        answers
    }

    async fn all_done(mut answers: mpsc::UnboundedReceiver<Result<CommandAnswer, Refusal>>, count: usize) {
        for at in 0..count {
            let answer = tokio::time::timeout(PATIENCE, answers.recv()).await;
            let answer = answer.unwrap_or_else(|_| panic!("{at} of {count} are answered, and the others never"));
            assert!(matches!(answer, Some(Ok(CommandAnswer::Document { .. }))), "{answer:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn queued_commands_survive_a_killed_activator() {
        const WAITING: usize = 300;
        let directory = tempfile::tempdir().unwrap();
        let storage = Storage::open(StorageOptions::in_directory(directory.path())).unwrap();
        let cluster = NodeHandle::start(storage, ClusterOptions::default(), Arc::new(SystemClock::new()))
            .await
            .unwrap()
            .first_cell();
        cluster.ready().await;

        // A reply callback that blocks will stall the running load, and therefore all later loads of this queue.
        let (is_held, held) = tokio::sync::oneshot::channel();
        let (release, released) = std::sync::mpsc::channel::<()>();
        let hold = ReplyHandle::once(move |_| {
            is_held.send(()).unwrap();
            let _ = released.recv_timeout(PATIENCE);
        });
        cluster.submit(&TwinId::new("held").unwrap(), TwinCommand::Read, 0, hold);
        held.await.unwrap();
        let (queue, twins) = of_one_queue(cluster.store.grains(), "waits", WAITING);
        let answers = submit(&cluster, &twins);
        let killed = queue.activator().unwrap();
        killed.kill();
        release.send(()).unwrap();
        all_done(answers, WAITING).await;
        assert!(!queue.is_of(killed.get_id()), "it has another one");

        // Kill the activator at arbitrary points between submissions.
        for round in 0..50 {
            let (queue, twins) = of_one_queue(cluster.store.grains(), &format!("round-{round}"), 20);
            let before = submit(&cluster, &twins[..10]);
            queue.activator().unwrap().kill();
            let after = submit(&cluster, &twins[10..]);
            all_done(before, 10).await;
            all_done(after, 10).await;
        }
        cluster.node().shutdown().await;
    }
}
