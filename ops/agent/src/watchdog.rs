//! Detects work that hangs, so that systemd restarts the agent. Waiting for the uplink or for a device is not a hang.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use twin_systemd::NotifySocket;

use crate::limits::{HUNG_AFTER, STOP_EXTENSION, TICK};

/// The socket for notifications to systemd. Sends never block.
pub(crate) static SYSTEMD: LazyLock<NotifySocket> = LazyLock::new(|| NotifySocket::from_environment(Duration::ZERO));

/// Pings systemd's watchdog and extends the unit's stop timeout while `work` runs. `work` must have its own timeout.
pub(crate) async fn keep_unit_alive<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let mut ticks = tokio::time::interval(TICK);
    loop {
        tokio::select! {
            biased;
            outcome = &mut work => return outcome,
            _ = ticks.tick() => {
                SYSTEMD.notify("WATCHDOG=1");
                SYSTEMD.notify(&format!("EXTEND_TIMEOUT_USEC={}", STOP_EXTENSION.as_micros()));
            }
        }
    }
}

/// The operations that are in progress.
#[derive(Clone, Default)]
pub(crate) struct Watchdog(Arc<Mutex<BTreeMap<u64, (Instant, &'static str)>>>);

/// A guard for an operation in progress. Dropping it ends the operation.
pub(crate) struct Operation<'a>(&'a Watchdog, u64);

impl Watchdog {
    /// Begins an operation that must end within [`HUNG_AFTER`].
    pub(crate) fn begin(&self, name: &'static str) -> Operation<'_> {
        let mut operations = self.0.lock();
        let number = operations.last_key_value().map_or(0, |(last, _)| last + 1);
        operations.insert(number, (Instant::now(), name));
        Operation(self, number)
    }

    /// Runs a task that may wait indefinitely, but must not block its thread or spin.
    pub(crate) async fn watch(self, name: &'static str, task: impl Future<Output = ()>) {
        let mut task = pin!(task);
        poll_fn(|context| {
            let _polling = self.begin(name);
            task.as_mut().poll(context)
        })
        .await;
    }

    /// Returns the name of the oldest operation if it has exceeded `HUNG_AFTER`.
    pub(crate) fn hung(&self, now: Instant) -> Option<&'static str> {
        self.0.lock().values().next().filter(|(begun, _)| now >= *begun + HUNG_AFTER).map(|(_, name)| *name)
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn an_operation_hangs_although_later_ones_end() {
        let (watchdog, before) = (Watchdog::default(), Instant::now());
        let stuck = watchdog.begin("stuck");
        drop(watchdog.begin("quick"));
        let late = Instant::now() + HUNG_AFTER;
        assert_eq!([watchdog.hung(before), watchdog.hung(late)], [None, Some("stuck")]);
        drop(stuck);
        assert_eq!(watchdog.hung(late), None);
    }

    #[test]
    fn a_driver_hangs_while_it_blocks_but_not_while_it_waits() {
        let (watchdog, while_running) = (Watchdog::default(), Mutex::new(None));
        let later = || watchdog.hung(Instant::now() + HUNG_AFTER);
        let mut driver = pin!(watchdog.clone().watch("driver", async {
            *while_running.lock() = later();
            std::future::pending::<()>().await;
        }));
        assert_eq!(driver.as_mut().now_or_never(), None);
        assert_eq!([*while_running.lock(), later()], [Some("driver"), None]);
    }
}
