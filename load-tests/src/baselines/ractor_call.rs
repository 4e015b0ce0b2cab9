//! Baseline: calls of no-op ractor actors, which give the throughput limit of the actor framework.

use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};

use crate::measure::{ClosedLoopClient, closed_loop};

/// Number of actors that each caller calls in rotation. Matches a gateway's number of hot twins.
const ACTORS: usize = 2_500;
/// Number of concurrent callers.
const CALLERS: usize = 10;
/// Calls in flight per caller.
const WINDOW: usize = 256;

struct NoopActor;

struct NoopActorCall(RpcReplyPort<u64>);

impl Actor for NoopActor {
    type Msg = NoopActorCall;
    type State = u64;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<NoopActorCall>, (): ()) -> Result<u64, ActorProcessingErr> {
        Ok(0)
    }

    async fn handle(
        &self,
        _: ActorRef<NoopActorCall>,
        NoopActorCall(reply): NoopActorCall,
        calls: &mut u64,
    ) -> Result<(), ActorProcessingErr> {
        *calls += 1;
        // The caller may have stopped waiting for the reply.
        let _ = reply.send(*calls);
        Ok(())
    }
}

struct ActorCaller {
    actors: Vec<ActorRef<NoopActorCall>>,
    next: usize,
}

impl ClosedLoopClient for ActorCaller {
    async fn step(&mut self) -> anyhow::Result<u64> {
        let calls = (0..WINDOW).map(|_| {
            self.next = (self.next + 1) % self.actors.len();
            let (sender, receiver) = tokio::sync::oneshot::channel();
            self.actors[self.next].send_message(NoopActorCall(sender.into())).map(|()| receiver)
        });
        for call in calls.collect::<Vec<_>>() {
            call.map_err(|error| anyhow::anyhow!("{error}"))?.await?;
        }
        Ok(WINDOW as u64)
    }
}

/// Measures calls per second.
pub(crate) async fn ractor_calls(warm_up: Duration, lasting: Duration) -> anyhow::Result<f64> {
    let mut callers = Vec::new();
    for _ in 0..CALLERS {
        let mut actors = Vec::new();
        for _ in 0..ACTORS {
            actors.push(Actor::spawn(None, NoopActor, ()).await?.0);
        }
        callers.push(ActorCaller { actors, next: 0 });
    }
    let (loaded, callers) = closed_loop(callers, warm_up, lasting, || {}).await?;
    callers.iter().flat_map(|caller| &caller.actors).for_each(|actor| actor.stop(None));
    Ok(loaded.per_s())
}
