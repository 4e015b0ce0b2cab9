//! Exclusive use of this process's CPU time, for a test whose work must finish before one of the node's fixed timeouts.

use std::cell::OnceCell;
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

static CPU: RwLock<()> = RwLock::new(());

thread_local! {
    /// The test's shared lock, held until its thread ends. `None` for a test that took the exclusive lock.
    static SHARED: OnceCell<Option<RwLockReadGuard<'static, ()>>> = const { OnceCell::new() };
}

/// Blocks while another test runs alone. Call it on the test's thread, before it starts a node or takes a cluster slot.
pub fn share_cpu() {
    SHARED.with(|shared| {
        shared.get_or_init(|| Some(CPU.read().unwrap_or_else(PoisonError::into_inner)));
    });
}

/// Runs the test alone until this is dropped.
pub struct ExclusiveCpu {
    _lock: Option<RwLockWriteGuard<'static, ()>>,
}

impl ExclusiveCpu {
    /// Waits for the running tests to end. Call it before the test starts a node.
    pub fn acquire() -> Self {
        // With `--test-threads 1`, an earlier test on this thread may hold the shared lock, and every test runs alone anyway.
        let is_shared = SHARED.with(|shared| shared.get_or_init(|| None).is_some());
        Self { _lock: (!is_shared).then(|| CPU.write().unwrap_or_else(PoisonError::into_inner)) }
    }
}
