//! A running cluster as its workloads see it, with the clients and checks that they have added.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;
use rand::seq::IndexedRandom as _;

use crate::office::Office;

/// Interval at which a long pause checks whether the load has ended.
pub(crate) const PAUSE_STEP: Duration = Duration::from_secs(1);

/// Checks a restored backup, through the office of the restored node.
pub type RestoreCheck = Box<dyn FnOnce(&Office) + Send>;

type Checks = Mutex<Vec<Box<dyn FnOnce() + Send>>>;

/// The clients and checks of a run. They run on the driver's host, which has no injected faults and an exact clock.
pub struct Testbed {
    /// The back office.
    pub office: Office,
    /// The sites, which the driver has created.
    pub stores: Vec<String>,
    has_load: AtomicBool,
    clients: Mutex<Vec<JoinHandle<()>>>,
    recovery_checks: Checks,
    final_checks: Checks,
    phases: Checks,
    backup_checks: Mutex<Vec<Box<dyn Fn() -> RestoreCheck + Send>>>,
    restore_checks: Mutex<Vec<RestoreCheck>>,
}

impl Testbed {
    /// Creates a testbed that lasts as long as the process.
    pub fn new(office: Office, stores: Vec<String>) -> &'static Self {
        Box::leak(Box::new(Self {
            office,
            stores,
            has_load: true.into(),
            clients: Mutex::default(),
            recovery_checks: Mutex::default(),
            final_checks: Mutex::default(),
            phases: Mutex::default(),
            backup_checks: Mutex::default(),
            restore_checks: Mutex::default(),
        }))
    }

    /// Returns whether clients and devices should make changes.
    pub fn has_load(&self) -> bool {
        self.has_load.load(Relaxed)
    }

    /// Starts a client that repeats `step` until the load ends, with random pauses that average `pause_ms`.
    pub fn repeat(&'static self, pause_ms: u64, mut step: impl FnMut() + Send + 'static) {
        self.clients.lock().push(std::thread::spawn(move || {
            loop {
                let mut left = Duration::from_millis(rand::random_range(0..=2 * pause_ms));
                while !left.is_zero() && self.has_load() {
                    std::thread::sleep(left.min(PAUSE_STEP));
                    left = left.saturating_sub(PAUSE_STEP);
                }
                if !self.has_load() {
                    return;
                }
                step();
            }
        }));
    }

    /// Adds a check that runs after the faults have ended, while the load continues.
    pub(crate) fn after_faults(&self, check: impl FnOnce() + Send + 'static) {
        self.recovery_checks.lock().push(Box::new(check));
    }

    /// Adds a check that runs once the faults and the clients have ended.
    pub fn at_end(&self, check: impl FnOnce() + Send + 'static) {
        self.final_checks.lock().push(Box::new(check));
    }

    /// Adds a check that runs after the final checks, with its own deadline and not concurrently with any other check.
    pub(crate) fn add_phase(&self, check: impl FnOnce() + Send + 'static) {
        self.phases.lock().push(Box::new(check));
    }

    /// Removes and returns the checks that run after the final checks, in the order in which they were added.
    pub fn take_phases(&self) -> Vec<Box<dyn FnOnce() + Send>> {
        std::mem::take(&mut *self.phases.lock())
    }

    /// Adds a check of each restored backup. `prepare` runs just before the backup, to note what has been acknowledged.
    pub(crate) fn in_backups<C: FnOnce(&Office) + Send + 'static>(&self, prepare: impl Fn() -> C + Send + 'static) {
        self.backup_checks.lock().push(Box::new(move || Box::new(prepare())));
    }

    /// Adds a check that runs after the final checks, if the cluster is then replaced by a restored backup.
    pub(crate) fn after_restore(&self, check: impl FnOnce(&Office) + Send + 'static) {
        self.restore_checks.lock().push(Box::new(check));
    }

    /// Returns the checks for a backup that is about to be taken.
    pub fn prepare_backup_checks(&self) -> Vec<RestoreCheck> {
        self.backup_checks.lock().iter().map(|prepare| prepare()).collect()
    }

    /// Checks that devices and clients work after the faults. Then tells the devices to stop reporting, and waits for
    /// the clients to end.
    pub fn end_load(&self) {
        run_all(&self.recovery_checks);
        self.has_load.store(false, Relaxed);
        let clients = std::mem::take(&mut *self.clients.lock());
        join_all(clients);
    }

    /// Runs the final checks concurrently.
    pub fn run_final_checks(&self) {
        run_all(&self.final_checks);
    }

    /// Lets the devices report again, and checks that they and their boxes work with a restored cluster.
    pub fn run_restore_checks(&self, restored: &Office) {
        self.has_load.store(true, Relaxed);
        let checks = std::mem::take(&mut *self.restore_checks.lock());
        std::thread::scope(|scope| {
            for check in checks {
                scope.spawn(move || check(restored));
            }
        });
    }
}

fn run_all(checks: &Checks) {
    let checks = std::mem::take(&mut *checks.lock());
    join_all(checks.into_iter().map(std::thread::spawn).collect());
}

/// Joins the threads, ignoring their panics, which the driver's panic hook has already recorded.
pub fn join_all(threads: Vec<JoinHandle<()>>) {
    for thread in threads {
        drop(thread.join());
    }
}

/// Returns a random item.
pub fn pick<T: Clone>(items: &[T]) -> T {
    items.choose(&mut rand::rng()).expect("there is an item").clone()
}
