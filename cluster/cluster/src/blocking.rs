//! Runs blocking reads on tokio's blocking pool, so that they do not stall async tasks.

use std::any::Any;

use tokio::task::JoinHandle;
use twin_consensus::refusals::owner_changed;
use twin_core::refusal::Refusal;

type Erased = Box<dyn Any + Send>;

/// Runs `work` on a blocking thread. Returns a refusal if `work` panics or the node stops.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let done = spawn(Box::new(|| Ok(Box::new(work()?)))).await.map_err(|_| owner_changed())??;
    Ok(*done.downcast().unwrap_or_else(|_| unreachable!("the work returns its own type")))
}

/// Spawns `work` on a blocking thread. Not generic, so that tokio's task code is compiled only once.
#[inline(never)]
fn spawn(work: Box<dyn FnOnce() -> Result<Erased, Refusal> + Send>) -> JoinHandle<Result<Erased, Refusal>> {
    tokio::task::spawn_blocking(work)
}
