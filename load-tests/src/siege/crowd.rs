//! A crowd of unauthenticated TCP clients. Each misbehaves until the node closes its connection, and then reconnects.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::clients::LegitimateClients;
use super::usage::SiegeResourceMonitor;
use super::{PATIENCE, SiegeSize};

/// Delay before a disconnected attacker reconnects. With 10,000 attackers, this gives 1,000 reconnects a second.
const AGAIN_AFTER: Duration = Duration::from_secs(10);
/// Attackers start in groups of this size, [`MOMENT`] apart.
const AT_ONCE: usize = 64;
const MOMENT: Duration = Duration::from_millis(10);
/// Interval at which the node is sampled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Counts the attackers that have connected at least once.
#[derive(Clone)]
pub(super) struct AttackerConnectCounter {
    all: Arc<AtomicUsize>,
    before: Arc<AtomicBool>,
}

impl AttackerConnectCounter {
    /// Counts this attacker as connected. Only the first call has an effect.
    pub(super) fn connected(&self) {
        if !self.before.swap(true, Ordering::Relaxed) {
            self.all.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Starts the attackers. After all have connected, keeps them running for at least `scale.lasting`, and until both
/// legitimate clients have received enough responses. `over` is called at the end, while the attackers are still
/// running.
pub(super) fn besieged_by<F, T>(
    scale: SiegeSize,
    clients: &LegitimateClients,
    watched: &mut SiegeResourceMonitor,
    behave: impl Fn(usize, AttackerConnectCounter) -> F + Clone + Send + 'static,
    over: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T>
where
    F: Future<Output = io::Result<()>> + Send,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let all = Arc::new(AtomicUsize::new(0));
        for number in 0..scale.attackers {
            let arrival = AttackerConnectCounter { all: Arc::clone(&all), before: Arc::default() };
            let behave = behave.clone();
            tokio::spawn(async move {
                loop {
                    // Reconnect whatever the outcome.
                    let _ = behave(number, arrival.clone()).await;
                    tokio::time::sleep(AGAIN_AFTER).await;
                }
            });
            if number % AT_ONCE == 0 {
                tokio::time::sleep(MOMENT).await;
            }
        }

        let begun = Instant::now();
        while all.load(Ordering::Relaxed) < scale.attackers {
            let there = all.load(Ordering::Relaxed);
            ensure!(begun.elapsed() < PATIENCE, "only {there} of {} strangers came through", scale.attackers);
            watched.sample()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        watched.all_are_there()?;
        let before = clients.answered();
        let since = Instant::now();
        while since.elapsed() < scale.lasting || !clients.went_on_since(before)? {
            ensure!(since.elapsed() < scale.lasting + PATIENCE, "those with credentials have no answers");
            watched.sample()?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        over()
    })
    // Dropping the runtime ends all attackers.
}
