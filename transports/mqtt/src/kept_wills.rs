//! Wills of devices whose node is gone: after a power cut, or when another node has become the active one.
//!
//! Devices come back after that, each in its time. The will of one that does not is published once it has been silent for as long as it may be, and not
//! before [`WILLS_AFTER`]. **Invariant:** a device that has come back has another attachment, for which its twin refuses the old will.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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

use crate::limits::{WILLS_AFTER, WILLS_LOOK_INTERVAL};
use crate::options::DeviceWills;
use crate::serve::MqttServerState;
use crate::will::last_message;

/// A will that may have to be published.
#[derive(Debug)]
struct PendingWill {
    device: TwinId,
    attachment: AttachmentNo,
    /// The lead of the device's cell under which the wait began.
    owner: OwnerClock,
    /// The time at which the will is due, by the monotonic clock.
    due_at: Duration,
}

/// Wills that were left before the node had this lead.
#[derive(Debug)]
struct InheritedWills {
    lead: u64,
    waiting: Vec<PendingWill>,
}

/// Publishes wills that are due, while this node serves devices and until the server stops.
pub(crate) async fn run<B: SessionBackend>(door: Arc<MqttServerState<B>>, stop: CancellationToken) {
    let mut looks = interval(WILLS_LOOK_INTERVAL);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut wills: Option<InheritedWills> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = looks.tick() => {}
        }
        let Some(lead) = door.options.nodes.lead() else { continue };
        let now = door.options.clock.monotonic();
        if wills.as_ref().is_none_or(|wills| wills.lead != lead) {
            match door.options.nodes.wills_left().await {
                Ok(left) => {
                    let before = wills.take().map(|wills| wills.waiting).unwrap_or_default();
                    wills = Some(InheritedWills { lead, waiting: schedule(left, &before, now) });
                }
                Err(refusal) => tracing::debug!(%refusal, "the wills of devices are not known yet"),
            }
        }
        let Some(InheritedWills { waiting, .. }) = &mut wills else { continue };
        for left in waiting.extract_if(.., |left| left.due_at <= now).collect::<Vec<_>>() {
            if let Err(later) = publish(&door, &left).await {
                waiting.push(PendingWill { due_at: now + later, ..left });
            }
        }
    }
}

/// Sets the time of each will that is `left`. One that waited `before` keeps its time if this node has led its cell ever since: the device could have
/// come back all along, whatever happened to other cells.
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

/// Publishes a will that is still kept; refused: after this time it should be tried again.
async fn publish<B: SessionBackend>(
    door: &MqttServerState<B>,
    PendingWill { device, attachment, .. }: &PendingWill,
) -> Result<(), Duration> {
    let kept = door.options.nodes.will(device).filter(|will| will.attachment == *attachment);
    let Some(Will { topic, payload, .. }) = kept else { return Ok(()) };
    let change = match last_message(&topic, payload.as_bytes(), device, door.options.clock.wall()) {
        Ok(message) => WillChange::Publish(*attachment, message),
        Err(refusal) => {
            tracing::info!(%device, %refusal, "the kept will of an MQTT device cannot be published");
            WillChange::Forget(*attachment)
        }
    };
    let (reply, answered) = oneshot::channel();
    let reply = ReplyHandle::once(move |answer| drop(reply.send(answer)));
    door.backend.submit(device, TwinCommand::Will(Box::new(change)), payload.len(), reply);
    match answered.await.unwrap_or(Err(Refusal::OutcomeUnknown)) {
        Ok(_) => tracing::info!(%device, topic, "an MQTT device did not come back, and its will was published"),
        // The device has come back, or is gone for good.
        Err(Refusal::Superseded | Refusal::NotFound { .. }) => {}
        // Where the outcome is unknown the next look finds it: the will is gone with its publication.
        Err(refusal) => {
            let later = refusal.retry_after().or((refusal == Refusal::OutcomeUnknown).then_some(WILLS_LOOK_INTERVAL));
            if let Some(later) = later {
                return Err(later);
            }
            tracing::info!(%device, %refusal, "the will of an MQTT device was refused");
        }
    }
    Ok(())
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
    fn a_will_keeps_its_time_while_its_cell_stays_led_and_its_device_away() {
        let wills = vec![left("away", 1, 7), left("was-back", 1, 7), left("led-anew", 1, 7), left("gone", 1, 7)];
        let before = schedule(wills, &[], Duration::ZERO);
        let now = WILLS_AFTER / 2;
        let wills = vec![left("away", 1, 7), left("was-back", 2, 7), left("led-anew", 1, 9), left("arrived", 1, 7)];
        let due: Vec<Duration> = schedule(wills, &before, now).iter().map(|will| will.due_at).collect();
        assert_eq!(due, [WILLS_AFTER, now + WILLS_AFTER, now + WILLS_AFTER, now + WILLS_AFTER]);
    }
}
