//! Closed-loop load: each client starts its next step when its previous step has finished.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::measure::LatencyHistogram;

/// A client that runs steps sequentially.
pub(crate) trait ClosedLoopClient: Send + 'static {
    /// Runs one step, and returns the number of operations that it carried out.
    fn step(&mut self) -> impl Future<Output = anyhow::Result<u64>> + Send;
}

/// The measurements of a closed loop after its warm-up.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClosedLoopMeasurement {
    /// Number of completed operations.
    pub(crate) operations: u64,
    /// The duration of the measurement.
    pub(crate) lasted: Duration,
    /// The durations of the steps.
    pub(crate) latencies: LatencyHistogram,
}

impl ClosedLoopMeasurement {
    /// Returns the throughput, in operations per second.
    pub(crate) fn per_s(&self) -> f64 {
        let seconds = self.lasted.as_secs_f64();
        if seconds > 0.0 { self.operations as f64 / seconds } else { 0.0 }
    }
}

/// Maximum time by which a warm-up or a measurement may be extended while too few steps have finished.
const PROLONGED_MAX: Duration = Duration::from_secs(60);
/// Interval between checks of whether a prolonged warm-up or measurement may end.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs the clients concurrently for `warm_up`, calls `mark`, continues for `lasting`, calls `mark` again, and returns
/// the clients.
///
/// Only steps that end between the two marks count; the last steps are awaited, but not counted. Each phase is
/// prolonged until as many steps have ended as there are clients. All clients start together, so a window shorter than
/// a step would see either all of their steps or none.
pub(crate) async fn closed_loop<C: ClosedLoopClient>(
    clients: Vec<C>,
    warm_up: Duration,
    lasting: Duration,
    mut mark: impl FnMut(),
) -> anyhow::Result<(ClosedLoopMeasurement, Vec<C>)> {
    let counting = Arc::new(AtomicBool::new(false));
    let stopped = Arc::new(AtomicBool::new(false));
    let steps = Arc::new(AtomicU64::new(0));
    let counted = Arc::new(AtomicU64::new(0));
    let each = clients.len() as u64;
    // Shared by all clients: a histogram takes a quarter of a megabyte, and there may be thousands of clients.
    let latencies = Arc::<Mutex<LatencyHistogram>>::default();

    let mut running = JoinSet::new();
    for mut client in clients {
        let counting = Arc::clone(&counting);
        let stopped = Arc::clone(&stopped);
        let steps = Arc::clone(&steps);
        let latencies = Arc::clone(&latencies);
        let counted = Arc::clone(&counted);
        running.spawn(async move {
            let mut done = 0;
            while !stopped.load(Ordering::Relaxed) {
                let begun = Instant::now();
                let operations = client.step().await?;
                steps.fetch_add(1, Ordering::Relaxed);
                if counting.load(Ordering::Relaxed) {
                    done += operations;
                    counted.fetch_add(1, Ordering::Relaxed);
                    latencies.lock().note(begun.elapsed(), operations);
                }
            }
            anyhow::Ok((done, client))
        });
    }

    let mut sum = ClosedLoopMeasurement::default();
    // A failing client ends the measurement immediately.
    let mut clients = Vec::new();
    wait(&mut running, &mut sum, &mut clients, warm_up).await?;
    prolong(&mut running, &mut sum, &mut clients, || steps.load(Ordering::Relaxed) >= each).await?;

    mark();
    counting.store(true, Ordering::Relaxed);
    let begun = Instant::now();
    wait(&mut running, &mut sum, &mut clients, lasting).await?;
    prolong(&mut running, &mut sum, &mut clients, || counted.load(Ordering::Relaxed) >= each).await?;
    counting.store(false, Ordering::Relaxed);
    sum.lasted = begun.elapsed();
    mark();

    stopped.store(true, Ordering::Relaxed);
    while let Some(ended) = running.join_next().await {
        take(ended??, &mut sum, &mut clients);
    }
    sum.latencies = latencies.lock().clone();
    Ok((sum, clients))
}

/// A finished client, with its number of counted operations.
type FinishedClient<C> = anyhow::Result<(u64, C)>;

async fn wait<C: ClosedLoopClient>(
    running: &mut JoinSet<FinishedClient<C>>,
    sum: &mut ClosedLoopMeasurement,
    clients: &mut Vec<C>,
    lasting: Duration,
) -> anyhow::Result<()> {
    let until = Instant::now() + lasting;
    loop {
        match tokio::time::timeout_at(until, running.join_next()).await {
            Err(_) => return Ok(()),
            Ok(Some(ended)) => take(ended??, sum, clients),
            Ok(None) => anyhow::bail!("there is nobody to make the load"),
        }
    }
}

async fn prolong<C: ClosedLoopClient>(
    running: &mut JoinSet<FinishedClient<C>>,
    sum: &mut ClosedLoopMeasurement,
    clients: &mut Vec<C>,
    enough: impl Fn() -> bool,
) -> anyhow::Result<()> {
    let until = Instant::now() + PROLONGED_MAX;
    while !enough() && Instant::now() < until {
        wait(running, sum, clients, POLL_INTERVAL).await?;
    }
    Ok(())
}

fn take<C>((operations, client): (u64, C), sum: &mut ClosedLoopMeasurement, clients: &mut Vec<C>) {
    sum.operations += operations;
    clients.push(client);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that counts its own sleeps, and those of all clients.
    #[derive(Default)]
    struct Sleeper(u64, Arc<AtomicU64>);

    impl ClosedLoopClient for Sleeper {
        async fn step(&mut self) -> anyhow::Result<u64> {
            tokio::time::sleep(Duration::from_millis(10)).await;
            self.0 += 1;
            self.1.fetch_add(1, Ordering::Relaxed);
            if self.0 > 1000 {
                anyhow::bail!("enough");
            }
            Ok(3)
        }
    }

    #[tokio::test]
    async fn only_steps_that_end_after_the_warm_up_count() {
        let (warm_up, lasting) = (Duration::from_millis(300), Duration::from_millis(200));
        let (steps, mut marks) = (Arc::<AtomicU64>::default(), Vec::new());
        let sleepers = vec![Sleeper(0, Arc::clone(&steps)), Sleeper(0, Arc::clone(&steps))];
        let mark = || marks.push(steps.load(Ordering::Relaxed));
        let (loaded, clients) = closed_loop(sleepers, warm_up, lasting, mark).await.unwrap();
        let steps = steps.load(Ordering::Relaxed);
        assert_eq!((clients.len(), marks.len()), (2, 2));
        assert!(loaded.operations > 0 && loaded.operations.is_multiple_of(3), "{}", loaded.operations);
        assert!(marks[0] >= 2 && loaded.operations / 3 <= steps - marks[0], "{loaded:?} {marks:?} {steps}");
        assert!(loaded.lasted >= lasting && loaded.per_s() > 0.0);
    }

    #[tokio::test(start_paused = true)]
    async fn measurement_is_prolonged_for_long_steps() {
        let moment = Duration::from_millis(1);
        let (loaded, _) =
            closed_loop(vec![Sleeper::default(), Sleeper::default()], moment, moment, || {}).await.unwrap();
        assert!(loaded.operations >= 6, "{}", loaded.operations);
        assert!(loaded.lasted >= moment * 5, "{:?}", loaded.lasted);
    }

    #[tokio::test]
    async fn a_client_that_fails_ends_the_measurement() {
        let outcome =
            closed_loop(vec![Sleeper(995, Arc::default())], Duration::ZERO, Duration::from_secs(60), || {}).await;
        assert!(outcome.is_err());
    }
}
