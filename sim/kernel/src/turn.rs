//! Passes the turn (the permission to run) from thread to thread. Threads are real OS threads, and all but the running
//! thread sleep here.

use std::sync::{Condvar, Mutex};

use crate::kernel::{Kernel, outside, with};
use crate::limits::{NEVER, PREEMPTION_ONE_IN};
use crate::scheduler::Wait;

/// A thread's permission to run.
#[derive(Default)]
pub(crate) struct Turn {
    is_given: Mutex<bool>,
    given: Condvar,
}

impl Turn {
    pub(crate) fn give(&self) {
        outside(|| {
            *self.is_given.lock().unwrap() = true;
            self.given.notify_one();
        });
    }

    pub(crate) fn take(&self) {
        outside(|| *self.given.wait_while(self.is_given.lock().unwrap(), |is_given| !*is_given).unwrap() = false);
        // Joins the last thread that exited. An exiting thread still frees memory after its last turn, which must not
        // race with this thread's allocations.
        with(|kernel| {
            if let Some(handle) = kernel.ended.take() {
                // SAFETY: the kernel creates every thread joinable, and joins it only here.
                unsafe { libc::pthread_join(handle, std::ptr::null_mut()) };
            }
        });
    }
}

/// Ends the running thread's turn, after `suspend` has registered when the thread should resume.
fn switch(suspend: impl FnOnce(&mut Kernel)) {
    let turns = with(|kernel| {
        suspend(kernel);
        let own = kernel.running;
        let next = kernel.step();
        (next != own).then(|| (kernel.scheduler.threads[next].turn, kernel.scheduler.threads[own].turn))
    });
    if let Some((next, own)) = turns {
        next.give();
        own.take();
    }
}

/// Waits until the thread is woken, or until the exact time `deadline`. Returns whether it was woken.
pub(crate) fn block(wait: Wait, deadline: u64) -> bool {
    switch(|kernel| kernel.scheduler.suspend(kernel.running, wait, deadline));
    with(|kernel| kernel.scheduler.threads[kernel.running].was_woken)
}

/// Calls `attempt` again after each wake-up until it returns `Some`. Returns `None` if the deadline passes first.
pub(crate) fn block_until<T>(
    wait: Wait,
    deadline: u64,
    mut attempt: impl FnMut(&mut Kernel) -> Option<T>,
) -> Option<T> {
    loop {
        let result = with(&mut attempt);
        if result.is_some() || !block(wait, deadline) {
            return result;
        }
    }
}

/// Waits until all other threads are blocked. None of them then holds a lock that simulated processes share, such as
/// one in a library's static.
pub(crate) fn await_idle() {
    block(Wait::Idle, NEVER);
}

pub(crate) fn yield_now() {
    switch(|kernel| kernel.scheduler.make_runnable(kernel.running));
}

/// Yields with a small probability. Called after the running thread has woken other threads, so that they sometimes run
/// first.
pub(crate) fn maybe_preempt() {
    if with(|kernel| kernel.random.below(PREEMPTION_ONE_IN) == 0) {
        yield_now();
    }
}
