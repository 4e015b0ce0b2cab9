//! Publishes the stored wills of devices whose node has failed or lost its leadership, as in a power cut or a failover.
//! Also retries wills that the cluster refused when their connections ended.
//!
//! After a failover, devices reconnect at their own pace. If a device does not reconnect, its will is published after
//! its keep-alive timeout or after [`WILLS_AFTER`], whichever is longer.
//!
//! **Invariant:** a device that has reconnected has a new attachment, so its twin refuses the old will.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use twin_core::command::TwinCommand;
use twin_core::grain::ReplyHandle;
use twin_core::ids::TwinId;
use twin_core::numbers::{AttachmentNo, OwnerClock};
use twin_core::refusal::Refusal;
use twin_core::will::{Will, WillChange};
use twin_transports::server::SessionBackend;

use crate::limits::{WILLS_AFTER, WILLS_CHECK_INTERVAL};
use crate::options::DeviceWills;
use crate::serve::MqttServerState;
use crate::will::will_message;

/// A will that may have to be published.
#[derive(Debug)]
struct PendingWill {
    device: TwinId,
    attachment: AttachmentNo,
    /// Identifies this node's leadership of the device's cell (cell, lineage and term) at the time the will was
    /// scheduled.
    owner: OwnerClock,
    /// The time at which the will is due, by the monotonic clock.
    due_at: Duration,
}

/// The action to take on a stored will.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WillOutcome {
    /// Publish the will: the connection was lost.
    Publish,
    /// Discard the will: the device disconnected cleanly.
    Forget,
}

/// Wills that the cluster temporarily refused to publish or discard when their connections ended. At most one per
/// device.
#[derive(Debug, Default)]
pub(crate) struct RefusedWills(Mutex<BTreeMap<TwinId, (AttachmentNo, WillOutcome)>>);

impl RefusedWills {
    /// Adds a will, unless the map already holds a will from a later connection of the device.
    pub(crate) fn add(&self, device: TwinId, attachment: AttachmentNo, outcome: WillOutcome) {
        let mut wills = self.0.lock();
        let will = wills.entry(device).or_insert((attachment, outcome));
        if will.0 < attachment {
            *will = (attachment, outcome);
        }
    }

    /// Retries each will once, and keeps those that are refused again.
    async fn retry<B: SessionBackend>(&self, server: &MqttServerState<B>) {
        let wills = std::mem::take(&mut *self.0.lock());
        for (device, (attachment, outcome)) in wills {
            if settle(server, &device, attachment, outcome).await.is_err() {
                self.add(device, attachment, outcome);
            }
        }
    }
}

/// The wills that were stored before this node became leader. `lead` identifies the period of this node's leadership in
/// which they were loaded.
#[derive(Debug)]
struct InheritedWills {
    lead: u64,
    waiting: Vec<PendingWill>,
}

/// Publishes wills that are due, while this node serves devices and until the server stops.
pub(crate) async fn run<B: SessionBackend>(server: Arc<MqttServerState<B>>, stop: CancellationToken) {
    // Stop promptly, even partway through thousands of wills. The remaining wills stay stored.
    stop.run_until_cancelled(publish_when_due(&server)).await;
}

async fn publish_when_due<B: SessionBackend>(server: &MqttServerState<B>) {
    let mut ticks = interval(WILLS_CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut wills: Option<InheritedWills> = None;

    loop {
        ticks.tick().await;
        let Some(lead) = server.options.nodes.lead() else { continue };
        server.refused_wills.retry(server).await;

        let now = server.options.clock.monotonic();
        if wills.as_ref().is_none_or(|wills| wills.lead != lead) {
            match server.options.nodes.wills_left().await {
                Ok(left) => {
                    let before = wills.take().map_or_default(|wills| wills.waiting);
                    wills = Some(InheritedWills { lead, waiting: schedule(left, &before, now) });
                }
                Err(refusal) => tracing::debug!(%refusal, "failed to load stored MQTT will messages"),
            }
        }

        let Some(InheritedWills { waiting, .. }) = &mut wills else { continue };
        for left in waiting.extract_if(.., |left| left.due_at <= now).collect::<Vec<_>>() {
            if let Err(later) = settle(server, &left.device, left.attachment, WillOutcome::Publish).await {
                waiting.push(PendingWill { due_at: now + later, ..left });
            }
        }
    }
}

/// Computes when each of the stored wills in `left` is due.
///
/// A will that was already scheduled in `before` keeps its deadline if this node has led the device's cell ever since,
/// because leader changes in other cells did not prevent the device from reconnecting.
fn schedule(left: DeviceWills, before: &[PendingWill], now: Duration) -> Vec<PendingWill> {
    let before: BTreeMap<&TwinId, &PendingWill> = before.iter().map(|will| (&will.device, will)).collect();
    let pending = |(device, Will { attachment, silence_ms, .. }, owner): (TwinId, Will, OwnerClock)| {
        let due_at = match before.get(&device) {
            Some(waits) if waits.attachment == attachment && waits.owner == owner => waits.due_at,
            _ => now + WILLS_AFTER.max(Duration::from_millis(silence_ms)),
        };
        PendingWill { device, attachment, owner, due_at }
    };
    left.into_iter().map(pending).collect()
}

/// Publishes or discards a will, if it is still stored. After a temporary refusal, returns the retry delay as the
/// error.
async fn settle<B: SessionBackend>(
    server: &MqttServerState<B>,
    device: &TwinId,
    attachment: AttachmentNo,
    outcome: WillOutcome,
) -> Result<(), Duration> {
    let kept = server.options.nodes.will(device).filter(|will| will.attachment == attachment);
    let Some(Will { topic, payload, .. }) = kept else { return Ok(()) };

    let message = (outcome == WillOutcome::Publish)
        .then(|| will_message(&topic, payload.as_bytes(), device, server.options.clock.wall()))
        .transpose()
        .inspect_err(
            |refusal| tracing::info!(%device, %refusal, "cannot publish the stored will message of an MQTT device"),
        )
        .unwrap_or_default();
    let publishes = message.is_some();
    let change = message.map_or(WillChange::Forget(attachment), |message| WillChange::Publish(attachment, message));

    let (reply, answered) = oneshot::channel();
    let reply = ReplyHandle::once(move |answer| drop(reply.send(answer)));
    server.backend.submit(device, TwinCommand::Will(Box::new(change)), payload.len(), reply);

    match answered.await.unwrap_or(Err(Refusal::OutcomeUnknown)) {
        Ok(_) if publishes => {
            tracing::info!(%device, topic, "published the will message of an MQTT device that did not reconnect");
        }
        // The will was discarded, or the device has reconnected or was deleted.
        Ok(_) | Err(Refusal::Superseded | Refusal::NotFound { .. }) => {}
        Err(refusal) => {
            if let Some(later) = retry_after(&refusal) {
                return Err(later);
            }
            tracing::info!(%device, %refusal, "the will message of an MQTT device was refused");
        }
    }
    Ok(())
}

/// Returns the delay before retrying a refused publication or removal of a will; `None` if the refusal is permanent.
///
/// An unknown outcome is safe to retry: publishing a will also deletes it, so a retry does not publish it twice.
pub(crate) fn retry_after(refusal: &Refusal) -> Option<Duration> {
    refusal.retry_after().or((*refusal == Refusal::OutcomeUnknown).then_some(WILLS_CHECK_INTERVAL))
}

#[cfg(test)]
mod tests {
    use twin_core::numbers::CellId;

    use super::*;

    fn left(device: &str, attachment: u64, term: u64) -> (TwinId, Will, OwnerClock) {
        let attachment = AttachmentNo::new(attachment);
        let will = Will { attachment, silence_ms: 1000, topic: String::new(), payload: String::new() };
        (TwinId::new(device).unwrap(), will, OwnerClock { cell: CellId::new(1), lineage: 1, term })
    }

    #[test]
    fn will_keeps_its_deadline_unless_leadership_or_attachment_changes() {
        let wills = vec![left("away", 1, 7), left("was-back", 1, 7), left("led-anew", 1, 7), left("gone", 1, 7)];
        let before = schedule(wills, &[], Duration::ZERO);
        let now = WILLS_AFTER / 2;
        let wills = vec![left("away", 1, 7), left("was-back", 2, 7), left("led-anew", 1, 9), left("arrived", 1, 7)];
        let due: Vec<Duration> = schedule(wills, &before, now).iter().map(|will| will.due_at).collect();
        assert_eq!(due, [WILLS_AFTER, now + WILLS_AFTER, now + WILLS_AFTER, now + WILLS_AFTER]);
    }

    #[test]
    fn long_keep_alive_delays_the_will() {
        let (device, will, owner) = left("sleeps", 1, 7);
        let wills = vec![(device, Will { silence_ms: 1_800_000, ..will }, owner)];
        assert_eq!(schedule(wills, &[], Duration::ZERO)[0].due_at, Duration::from_mins(30));
    }
}
