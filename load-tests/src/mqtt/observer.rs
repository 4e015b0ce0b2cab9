//! An observer that checks the devices' events.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::anyhow;

use super::node::SITE;
use crate::rest::{LastEventId, NodeRestClient};

/// Interval at which the received events are checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// An observer that comes back to each node with the id of what it heard last. Each device's events have numbers that rise by one; one may
/// come twice.
pub(super) struct EventSequenceChecker {
    /// The place of each device in what follows.
    devices: Arc<HashMap<String, usize>>,
    /// The number of each device that must be heard next, at the latest.
    next: Arc<Vec<AtomicU64>>,
    /// Numbers that were passed over.
    passed_over: Arc<AtomicU64>,
    last: LastEventId,
    /// Ends with the node.
    thread: Option<JoinHandle<()>>,
}

impl EventSequenceChecker {
    /// Creates an observer that has received nothing, before any event has happened.
    pub(super) fn new(devices: &Arc<HashMap<String, usize>>) -> Self {
        let next = devices.iter().map(|_| AtomicU64::new(1)).collect();
        let (devices, next) = (devices.clone(), Arc::new(next));
        Self { devices, next, passed_over: Arc::default(), last: LastEventId::default(), thread: None }
    }

    /// Follows a node. The one before must be dead.
    pub(super) fn follow(&mut self, rest: &NodeRestClient) -> anyhow::Result<()> {
        self.leave()?;
        let events = rest.events(SITE, "event", &self.last)?;
        let (devices, next, passed_over) = (self.devices.clone(), self.next.clone(), self.passed_over.clone());
        self.thread = Some(std::thread::spawn(move || {
            for event in events {
                let device = event["deviceId"].as_str().and_then(|id| devices.get(id));
                let (Some(device), Some(number)) = (device, event["payload"]["number"].as_u64()) else { continue };
                let expected = next[*device].load(Ordering::SeqCst);
                passed_over.fetch_add(number.saturating_sub(expected), Ordering::SeqCst);
                next[*device].store(expected.max(number + 1), Ordering::SeqCst);
            }
        }));
        Ok(())
    }

    /// Hears the rest of a node that is dead.
    pub(super) fn leave(&mut self) -> anyhow::Result<()> {
        let ended = self.thread.take().map_or(Ok(()), JoinHandle::join);
        ended.map_err(|_| anyhow!("the observer panicked"))
    }

    /// How many events were lost of those up to these numbers. Waits for the last of them, as long as they may take.
    pub(super) fn lost(&self, up_to: &[u64], patience: Duration) -> u64 {
        let begun = Instant::now();
        let lacking = || {
            let next = self.next.iter().map(|next| next.load(Ordering::SeqCst));
            next.zip(up_to).map(|(next, up_to)| (up_to + 1).saturating_sub(next)).sum::<u64>()
        };
        while lacking() > 0 && begun.elapsed() < patience {
            std::thread::sleep(LOOK_INTERVAL);
        }
        self.passed_over.load(Ordering::SeqCst) + lacking()
    }
}
