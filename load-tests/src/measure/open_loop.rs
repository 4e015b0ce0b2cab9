//! Open loop: arrivals follow a schedule, regardless of how the service responds.
//!
//! **Invariant:** a latency counts from the *intended* start. The thread that awaits the loop is the pacer: it sleeps
//! until the next arrival is due, and hands all due arrivals to the runtime's threads. If the pacer wakes late or the
//! service stalls, later arrivals keep their intended starts, so their latencies include the whole delay. The pacer's
//! own lateness is also measured, as the harness's share of the latency.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::measure::LatencyHistogram;

/// Timeout for the last operations after the schedule has ended. Exceeding it fails the run.
const PATIENCE: Duration = Duration::from_secs(20);
/// Number of operation groups in flight at which the service counts as overloaded. By then, latencies are far too high
/// to be worth reporting.
const UNDER_WAY_MAX: usize = 50_000;

/// A schedule of evenly spaced arrivals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ArrivalSchedule {
    pub(crate) per_s: f64,
    pub(crate) warm_up: Duration,
    pub(crate) lasting: Duration,
    /// Number of lanes, to which arrivals are assigned round-robin. Arrivals that are due on a lane at the same time
    /// are dispatched together.
    pub(crate) lanes: usize,
}

/// An arrival, with its intended time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScheduledArrival {
    /// The arrival's sequence number.
    pub(crate) number: u64,
    /// The intended start time.
    pub(crate) intended: Instant,
}

/// A handle through which operations record their completion.
#[derive(Clone)]
pub(crate) struct CompletionRecorder {
    counted_from: Instant,
    latencies: Arc<Mutex<LatencyHistogram>>,
}

impl CompletionRecorder {
    /// Records that these arrivals have completed now.
    pub(crate) fn tell(&self, group: &[ScheduledArrival]) {
        let now = Instant::now();
        let mut latencies = self.latencies.lock();
        // Arrivals that were due during the warm-up do not count.
        for due in group.iter().filter(|due| due.intended >= self.counted_from) {
            latencies.note(now - due.intended, 1);
        }
    }
}

/// The measurements of an open loop after its warm-up.
#[derive(Clone, Debug)]
pub(crate) struct OpenLoopMeasurement {
    /// Times from each arrival's intended start to its completion.
    pub(crate) latencies: LatencyHistogram,
    /// Times from each arrival's intended start until the pacer dispatched it.
    pub(crate) late: LatencyHistogram,
    /// Number of arrivals after the warm-up.
    pub(crate) arrivals: u64,
}

/// Calls `fire` with each lane's due arrivals, for the whole schedule.
///
/// The future blocks the thread that polls it, so run it with `block_on` of a multi-threaded runtime.
pub(crate) async fn open_loop<F, Fut>(
    arrivals: ArrivalSchedule,
    mut mark: impl FnMut(),
    mut fire: F,
) -> anyhow::Result<OpenLoopMeasurement>
where
    F: FnMut(usize, Vec<ScheduledArrival>, CompletionRecorder) -> Fut,
    Fut: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    if !(arrivals.per_s > 0.0 && arrivals.lanes > 0) {
        bail!("an open loop needs a rate and a lane: {arrivals:?}");
    }

    let start = Instant::now() + Duration::from_millis(20);
    let counted_from = start + arrivals.warm_up;
    let done = CompletionRecorder { counted_from, latencies: Arc::default() };
    let total = (arrivals.per_s * (arrivals.warm_up + arrivals.lasting).as_secs_f64()).ceil() as u64;
    let intended = |number: u64| start + Duration::from_secs_f64(number as f64 / arrivals.per_s);

    let mut under_way = JoinSet::new();
    let mut late = LatencyHistogram::default();
    let mut number = 0;
    let mut expected = 0;
    let mut lanes: Vec<Vec<ScheduledArrival>> = vec![Vec::new(); arrivals.lanes];
    while number < total {
        wait(intended(number), arrivals);
        let now = Instant::now();
        while number < total && intended(number) <= now {
            let due = ScheduledArrival { number, intended: intended(number) };
            if due.intended >= counted_from {
                if expected == 0 {
                    mark();
                }
                late.note(now - due.intended, 1);
                expected += 1;
            }
            lanes[number as usize % arrivals.lanes].push(due);
            number += 1;
        }
        for (lane, due) in lanes.iter_mut().enumerate() {
            if !due.is_empty() {
                under_way.spawn(fire(lane, std::mem::take(due), done.clone()));
            }
        }
        while let Some(ended) = under_way.try_join_next() {
            ended??;
        }
        if under_way.len() > UNDER_WAY_MAX {
            bail!("{:.0} arrivals a second are more than can be carried", arrivals.per_s);
        }
    }

    mark();
    let drain = async {
        while let Some(ended) = under_way.join_next().await {
            ended??;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(PATIENCE, drain).await.context("operations hang after the open loop ended")??;

    let latencies = done.latencies.lock().clone();
    if latencies.count() != expected {
        bail!("{} of {expected} operations said that they are done", latencies.count());
    }
    Ok(OpenLoopMeasurement { latencies, late, arrivals: expected })
}

/// The pacer busy-waits before each arrival if arrivals are at least this far apart. A sleep ends about 0.1 ms late,
/// which is a large part of the latency measured at low load.
const SPINS_FROM: Duration = Duration::from_millis(2);
/// Duration of the pacer's spin before an arrival.
const SPIN: Duration = Duration::from_micros(200);
/// The pacer's minimum sleep at high rates, where each lane has more than one arrival within this time. It makes the
/// pacer dispatch arrivals in batches. On a shared machine, waking four times as often caused extra calls, which cost a
/// tenth of the measured system's CPU time. For an arrival that falls due during the sleep, the recorded latency
/// includes this delay.
const GATHERS: Duration = Duration::from_millis(1);

fn wait(until: Instant, arrivals: ArrivalSchedule) {
    let spin = if arrivals.per_s * SPINS_FROM.as_secs_f64() <= 1.0 { SPIN } else { Duration::ZERO };
    let gathers = arrivals.per_s * GATHERS.as_secs_f64() > arrivals.lanes as f64;
    if let Some(early) = until.checked_duration_since(Instant::now() + spin) {
        std::thread::sleep(if gathers { early.max(GATHERS) } else { early });
    }
    while !spin.is_zero() && Instant::now() < until {
        std::hint::spin_loop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrivals(per_s: f64, ms: u64) -> ArrivalSchedule {
        ArrivalSchedule { per_s, warm_up: Duration::ZERO, lasting: Duration::from_millis(ms), lanes: 4 }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_stall_is_charged_to_everyone_it_delayed() {
        // A serial service that responds instantly, but stalls once for 100 ms.
        let service = Arc::new(tokio::sync::Mutex::new(()));
        let opened = open_loop(
            arrivals(1000.0, 1000),
            || {},
            |_, group, done| {
                let service = Arc::clone(&service);
                async move {
                    for due in group {
                        let _turn = service.lock().await;
                        if due.number == 300 {
                            tokio::time::sleep(Duration::from_millis(100)).await;
                        }
                        done.tell(&[due]);
                    }
                    Ok(())
                }
            },
        )
        .await
        .unwrap();
        assert_eq!(opened.arrivals, 1000);
        // The 100 arrivals that were due during the stall waited 100, 99, ... 1 ms. They are the slowest tenth.
        assert!(opened.latencies.ms(0.99) >= 80.0, "p99 {} ms", opened.latencies.ms(0.99));
        assert!(opened.latencies.ms(0.95) >= 40.0, "p95 {} ms", opened.latencies.ms(0.95));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_warm_up_does_not_count() {
        let mut schedule = arrivals(1000.0, 100);
        schedule.warm_up = Duration::from_millis(200);
        let opened = open_loop(
            schedule,
            || {},
            |_, group, done| async move {
                for due in group {
                    done.tell(&[due]);
                }
                Ok(())
            },
        )
        .await
        .unwrap();
        assert!((99..=101).contains(&opened.arrivals), "{}", opened.arrivals);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_operation_that_is_never_done_is_an_error() {
        let outcome = open_loop(arrivals(100.0, 50), || {}, |_, _, _| async { Ok(()) }).await;
        assert!(outcome.is_err());
    }
}
