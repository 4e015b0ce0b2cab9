//! Records in twins which versions of `desired` their gateway has received ("delivered").
//!
//! Recording is delayed, because most devices report a version as applied within moments, and applied implies
//! delivered. So each confirmation from the gateway is kept as an in-memory note for at least one
//! [`DELIVERED_INTERVAL`](crate::limits::DELIVERED_INTERVAL), and is dropped once the twin accepts an `applied` for the
//! same or a later version. The remaining notes are submitted in batches. If a note is lost with its session, the
//! gateway repeats the confirmation after its next attach.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use twin_core::command::{CommandAnswer, TwinCommand};
use twin_core::ids::TwinId;
use twin_core::numbers::Version;
use twin_core::refusal::Refusal;
use twin_core::trace::delivery;

use super::backend::{SessionBackend, SubmittedMessage};
use super::collector::{AnswerCollector, AnswerSink};
use super::downlink::SessionDownlink;
use super::session::ServerSession;
use super::weight;
use crate::limits::{ATTACH_ITEMS_MAX, SESSION_TWINS_MAX};

type DeliveredVersions = HashMap<TwinId, Version>;

/// Maximum number of deliveries waiting to be recorded: twice a session's twin limit, to cover both `fresh` and `due`.
/// Only a gateway that attaches and detaches faster than deliveries are recorded reaches this limit. The gateway
/// repeats the dropped confirmations after its next attach.
const NOTES_MAX: usize = 2 * SESSION_TWINS_MAX;

/// Deliveries that are not yet recorded in their twins, for at most [`NOTES_MAX`] twins.
#[derive(Default)]
pub(super) struct UnrecordedDeliveries {
    notes: Mutex<DeliveryGenerations>,
    noted: Notify,
}

#[derive(Default)]
struct DeliveryGenerations {
    /// Notes that are not due yet. They become due once a call of `take` finds or leaves `due` empty.
    fresh: DeliveredVersions,
    /// Notes that the next calls of `take` return for submission.
    due: DeliveredVersions,
}

impl UnrecordedDeliveries {
    /// Notes that the gateway has received these versions. The twins must be attached.
    pub(super) fn note(&self, items: impl IntoIterator<Item = (TwinId, Version)>) {
        let mut notes = self.notes.lock();
        for (twin, version) in items {
            delivery::confirmed(&twin, version);
            if notes.fresh.len() + notes.due.len() >= NOTES_MAX && !notes.fresh.contains_key(&twin) {
                continue;
            }
            let known = notes.fresh.entry(twin).or_default();
            *known = version.max(*known);
        }
        self.noted.notify_one();
    }

    /// Waits until there are notes.
    pub(super) async fn wait(&self) {
        let is_empty = |notes: &DeliveryGenerations| notes.fresh.is_empty() && notes.due.is_empty();
        while is_empty(&self.notes.lock()) {
            self.noted.notified().await;
        }
    }

    /// Drops the notes that are unnecessary because the twins accepted an `applied` for these versions.
    pub(super) fn forget(&self, items: impl IntoIterator<Item = (TwinId, Version)>) {
        let mut notes = self.notes.lock();
        let DeliveryGenerations { fresh, due } = &mut *notes;
        for (twin, version) in items {
            for notes in [&mut *fresh, &mut *due] {
                if notes.get(&twin).is_some_and(|noted| *noted <= version) {
                    notes.remove(&twin);
                }
            }
        }
    }

    /// Takes up to [`ATTACH_ITEMS_MAX`] due notes. Once no due notes remain, the fresh notes become due for the next
    /// call.
    pub(super) fn take(&self) -> Vec<(TwinId, Version)> {
        let mut notes = self.notes.lock();
        if notes.due.is_empty() {
            notes.due = std::mem::take(&mut notes.fresh);
            return Vec::new();
        }
        if notes.due.len() <= ATTACH_ITEMS_MAX {
            let due = std::mem::take(&mut notes.fresh);
            return std::mem::replace(&mut notes.due, due).into_iter().collect();
        }
        let some: Vec<TwinId> = notes.due.keys().take(ATTACH_ITEMS_MAX).cloned().collect();
        some.into_iter().filter_map(|twin| notes.due.remove_entry(&twin)).collect()
    }
}

/// Submits the commands that record these deliveries in their twins.
pub(super) fn deliver<B: SessionBackend>(session: &ServerSession<B>, items: Vec<(TwinId, Version)>) {
    if items.is_empty() {
        return;
    }
    let commands: Vec<(TwinId, TwinCommand)> = items
        .iter()
        .map(|(twin, version)| {
            (twin.clone(), TwinCommand::DesiredDelivered { gateway: session.gateway.clone(), version: *version })
        })
        .collect();
    let collector = AnswerCollector::new(DeliveryAnswerSink { downlink: session.downlink.clone(), items });
    let submission = |(index, (twin, command))| {
        let reply = collector.reply(index);
        SubmittedMessage { twin, command, bytes: weight::command_bytes(), reply }
    };
    session.backend.submit_all(commands.into_iter().enumerate().map(submission).collect());
    collector.seal();
}

struct DeliveryAnswerSink {
    downlink: Arc<SessionDownlink>,
    items: Vec<(TwinId, Version)>,
}

impl AnswerSink for DeliveryAnswerSink {
    /// Requeues a delivery if the command was refused with a retryable error and the twin is still attached.
    fn settle(&self, index: usize, result: Result<CommandAnswer, Refusal>) {
        let (Err(refusal), Some((twin, version))) = (result, self.items.get(index)) else { return };
        if refusal.retry_after().is_none() {
            tracing::debug!(%refusal, "failed to record that desired properties were delivered to the gateway");
        } else if self.downlink.twins.lock().is_attached(twin) {
            self.downlink.undelivered.note([(twin.clone(), *version)]);
        }
    }

    fn finish(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    fn twin(number: usize) -> TwinId {
        TwinId::new(&format!("t-{number}")).unwrap()
    }

    fn v(version: u64) -> Version {
        Version::new(version)
    }

    #[test]
    fn a_delivery_waits_one_tick_and_keeps_the_highest_version() {
        let notes = UnrecordedDeliveries::default();
        notes.note([(twin(1), v(3)), (twin(1), v(2))]);
        assert_eq!(notes.take(), []);
        assert_eq!(notes.take(), [(twin(1), v(3))]);
        assert_eq!(notes.take(), []);
    }

    #[test]
    fn an_applied_version_cancels_its_pending_delivery() {
        let notes = UnrecordedDeliveries::default();
        notes.note([(twin(1), v(3)), (twin(2), v(3))]);
        notes.take();
        notes.note([(twin(2), v(4))]);
        notes.forget([(twin(1), v(3)), (twin(2), v(3))]);
        assert_eq!(notes.take(), []);
        assert_eq!(notes.take(), [(twin(2), v(4))], "the device followed to 3, not to 4");
    }

    #[test]
    fn at_the_limit_deliveries_for_further_twins_are_dropped_but_pending_ones_are_updated() {
        let notes = UnrecordedDeliveries::default();
        notes.note((0..NOTES_MAX + 100).map(|number| (twin(number), v(1))));
        notes.note([(twin(0), v(2)), (twin(NOTES_MAX + 200), v(2))]);
        let notes = notes.notes.lock();
        assert_eq!((notes.fresh.len(), notes.fresh.get(&twin(0))), (NOTES_MAX, Some(&v(2))));
    }

    #[test]
    fn many_deliveries_are_all_taken_in_bounded_batches() {
        let notes = UnrecordedDeliveries::default();
        notes.note((0..1000).map(|number| (twin(number), v(1))));
        assert_eq!(notes.take(), []);
        let mut told = std::collections::HashSet::new();
        for _ in 0..4 {
            let part = notes.take();
            assert!(!part.is_empty() && part.len() <= ATTACH_ITEMS_MAX);
            told.extend(part.into_iter().map(|(twin, _)| twin));
        }
        assert_eq!(told.len(), 1000);
        assert_eq!(notes.take(), []);
    }
}
