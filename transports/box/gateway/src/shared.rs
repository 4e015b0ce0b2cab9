//! The state that all parts of a gateway share, and the tasks to wake when it changes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use twin_core::clock::Clock;
use twin_transports::entropy::Entropy;
use twin_transports::http_proxy::HttpProxy;

use crate::availability::Tracker;
use crate::core::GatewayCore;
use crate::core::twin::AckReceiver;
use crate::feature_requests::FeatureRequests;
use crate::lan::Neighbourhood;
use crate::method::MethodHandlers;
use crate::options::TraceBatch;
use crate::outbox::dictionary::PathDictionary;
use crate::outbox::format::Class;
use crate::readings::PendingReads;
use crate::receipt::NotAcked;
use crate::unknown_devices::UnknownDevices;

/// The state shared by the gateway handle, the session and the writer thread.
pub(crate) struct GatewayShared {
    pub(crate) core: Mutex<GatewayCore>,
    /// The twin reads in progress. They have their own lock, because they are frequent and need nothing from `core`.
    pub(crate) readings: Mutex<PendingReads>,
    pub(crate) feature_requests: Mutex<FeatureRequests>,
    /// Limits the number of behaviour calls in flight.
    pub(crate) calls: tokio::sync::Semaphore,
    /// The devices' availability declarations. Lock order: before `core`, never after it.
    pub(crate) availability: Mutex<Tracker>,
    /// Notified when a device's availability has changed.
    pub(crate) availability_wake: Notify,
    /// Lock order: after `core`.
    pub(crate) unknown_devices: UnknownDevices,
    /// The path dictionary, shared with `core`, so that tasks can encode and send messages without locking `core`.
    pub(crate) dictionary: Arc<RwLock<PathDictionary>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) trace_batch: Option<TraceBatch>,
    pub(crate) methods: MethodHandlers,
    /// The other gateways on the LAN; `None` if relaying is not configured.
    pub(crate) lan: Option<Arc<Neighbourhood>>,
    /// The HTTP proxy for all connections to the nodes, if configured.
    pub(crate) http_proxy: Option<Arc<HttpProxy>>,
    /// Wakes the writer.
    pub(crate) writer_wake: Condvar,
    /// Notified when there is something to send on the state stream.
    pub(crate) state_wake: Notify,
    /// Notified when there is something to send on the event (telemetry) stream.
    pub(crate) event_wake: Notify,
    /// Notified when there is something to send on the stream of alarms.
    pub(crate) alarm_wake: Notify,
    /// Notified when there is something to send on the stream for twin reads.
    pub(crate) readings_wake: Notify,
    /// Notified when there is something to send on the control stream.
    pub(crate) control_wake: Notify,
    /// Notified when a desired change is ready for the application.
    pub(crate) desired_wake: Notify,
    /// Notified when messages leave the outbox, a commit finishes or the disk fails.
    pub(crate) room_wake: Notify,
    /// Cancelled to stop the gateway.
    pub(crate) stop: CancellationToken,
}

/// The tasks to wake. Collected under the lock, and woken after it is released.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "a set of independent parties")]
pub(crate) struct PendingWakeups {
    pub(crate) writer: bool,
    pub(crate) state: bool,
    pub(crate) event: bool,
    pub(crate) alarm: bool,
    pub(crate) control: bool,
    pub(crate) desired: bool,
    pub(crate) room: bool,
}

impl PendingWakeups {
    /// Schedules a wakeup of the task that sends this message class.
    pub(crate) fn of(&mut self, class: Class) {
        match class {
            Class::State => self.state = true,
            Class::Event => self.event = true,
            Class::Alarm => self.alarm = true,
        }
    }
}

impl GatewayShared {
    pub(crate) fn new(
        core: GatewayCore,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        trace_batch: Option<TraceBatch>,
        lan: Option<Arc<Neighbourhood>>,
        http_proxy: Option<Arc<HttpProxy>>,
    ) -> Self {
        Self {
            dictionary: Arc::clone(&core.dictionary),
            core: Mutex::new(core),
            readings: Mutex::default(),
            feature_requests: Mutex::default(),
            calls: tokio::sync::Semaphore::new(crate::limits::CALLS_IN_FLIGHT),
            availability: Mutex::default(),
            availability_wake: Notify::new(),
            unknown_devices: UnknownDevices::default(),
            clock,
            entropy,
            trace_batch,
            methods: MethodHandlers::new(),
            lan,
            http_proxy,
            writer_wake: Condvar::new(),
            state_wake: Notify::new(),
            event_wake: Notify::new(),
            alarm_wake: Notify::new(),
            readings_wake: Notify::new(),
            control_wake: Notify::new(),
            desired_wake: Notify::new(),
            room_wake: Notify::new(),
            stop: CancellationToken::new(),
        }
    }

    /// Calls `ask` now and each time that `room_wake` is notified, until `ask` returns a result.
    pub(crate) async fn until<T, E>(
        &self,
        mut ask: impl FnMut(&mut GatewayCore, Duration) -> Option<Result<T, E>>,
    ) -> Result<T, E> {
        // Fast path: the first attempt almost always succeeds.
        if let Some(answer) = self.with(&mut ask) {
            return answer;
        }
        loop {
            let mut notified = std::pin::pin!(self.room_wake.notified());
            // Register before checking, so that no notification is missed in between.
            notified.as_mut().enable();
            if let Some(answer) = self.with(&mut ask) {
                return answer;
            }
            notified.await;
        }
    }

    /// Runs `step` on the locked core with the current monotonic time, then wakes the tasks that `step` has marked for
    /// wakeup.
    pub(crate) fn with<R>(&self, step: impl FnOnce(&mut GatewayCore, Duration) -> R) -> R {
        let now = self.clock.monotonic();
        let mut core = self.core.lock();
        let result = step(&mut core, now);
        let mut wakes = std::mem::take(&mut core.wakes);
        // Wake the writer only if it would sleep past a deadline. Writes that can wait are picked up at its next
        // wake-up.
        wakes.writer &= core.writes.needs_wakeup(core.has_lazy_writes());
        let kept = core.chunks.take_fulfilled();
        drop(core);
        self.wake(wakes);
        for promise in kept {
            promise.finish(Ok(()));
        }
        result
    }

    /// Waits for the outcome of a message, or for shutdown.
    pub(crate) async fn await_outcome(&self, receiver: AckReceiver) -> Result<(), NotAcked> {
        tokio::select! {
            fate = receiver => fate.unwrap_or(Err(NotAcked::ShutDown)),
            () = self.stop.cancelled() => Err(NotAcked::ShutDown),
        }
    }

    fn wake(&self, wakes: PendingWakeups) {
        if wakes.writer {
            self.writer_wake.notify_one();
        }
        if wakes.state {
            self.state_wake.notify_one();
        }
        if wakes.event {
            self.event_wake.notify_one();
        }
        if wakes.alarm {
            self.alarm_wake.notify_one();
        }
        if wakes.control {
            self.control_wake.notify_one();
        }
        if wakes.desired {
            self.desired_wake.notify_one();
        }
        if wakes.room {
            self.room_wake.notify_waiters();
        }
    }

    /// Handles a disk failure: stops the gateway and wakes all waiting callers.
    pub(crate) fn fail(&self) {
        self.stop.cancel();
        self.room_wake.notify_waiters();
        self.desired_wake.notify_waiters();
    }
}
