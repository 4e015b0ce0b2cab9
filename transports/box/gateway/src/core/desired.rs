//! The gateway's copy of each device's `desired`, and the changes not yet delivered to the application.

use std::time::Duration;

use twin_core::ids::TwinId;
use twin_core::merge::apply_ops;
use twin_core::numbers::Version;
use twin_core::op::Op;
use twin_core::path::Path;
use twin_core::value::Value;
use twin_transports::frames::device::{Desired, DesiredReceived};
use twin_transports::limits::ATTACH_ITEMS_MAX;

use crate::core::{GatewayCore, TwinIndex};
use crate::limits::DESIRED_OPS_MAX;

/// A change of a device's `desired` section. Changes that arrive faster than the application receives them are merged.
#[derive(Clone, Debug, PartialEq)]
pub struct DesiredChange {
    /// The device.
    pub twin: TwinId,
    /// The `desired.$version` that the device has after applying this change.
    pub version: Version,
    /// Whether `ops` replace the whole section, so that earlier state must be discarded.
    pub snapshot: bool,
    /// The operations since the previous change handed to the application.
    pub ops: Vec<Op>,
    /// The full desired value. Read it with [`Value::decode`] or [`Value::get`].
    pub desired: Value,
}

/// The gateway's copy of a device's `desired`. Unless the application restores a stored copy, it starts empty, and the
/// node sends a snapshot first.
#[derive(Debug, Default)]
pub(crate) struct DesiredCopy {
    version: Version,
    document: Value,
    /// The latest version handed to the application.
    handed: Version,
    /// The version restored from the application's storage. While the copy is at this version, even a snapshot with a
    /// lower version replaces the copy.
    resumed: Version,
    snapshot: bool,
    ops: Vec<Op>,
    queued: bool,
    pub(crate) confirming: bool,
}

/// The result of applying a delta to the gateway's copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeltaOutcome {
    /// The copy is at the delta's version now.
    Applied,
    /// The copy already has this version or a later one.
    Stale,
    /// The delta's base version differs from the copy's version, so the changes must be requested again.
    Mismatch,
}

impl DesiredCopy {
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// Applies a delta, or a snapshot.
    pub(crate) fn take(&mut self, from: Version, to: Version, snapshot: bool, ops: Vec<Op>) -> DeltaOutcome {
        if to <= self.version && !(snapshot && self.version == self.resumed) {
            return DeltaOutcome::Stale;
        }
        if snapshot {
            self.document = Value::empty_object();
            apply_ops(&mut self.document, ops);
            self.snapshot = true;
        } else if from == self.version {
            apply_ops(&mut self.document, ops.iter().cloned());
            self.ops.extend(ops);
            // With more than `DESIRED_OPS_MAX` undelivered operations, deliver a snapshot instead, which bounds the
            // memory used.
            self.snapshot |= self.ops.len() > DESIRED_OPS_MAX;
        } else {
            return DeltaOutcome::Mismatch;
        }
        if self.snapshot {
            self.ops.clear();
        }
        self.version = to;
        self.resumed = Version::default();
        DeltaOutcome::Applied
    }

    fn hand_over(&mut self, twin: TwinId) -> DesiredChange {
        self.queued = false;
        self.handed = self.version;
        let snapshot = std::mem::take(&mut self.snapshot);
        let mut ops = std::mem::take(&mut self.ops);
        if snapshot {
            ops = vec![Op::Replace { path: Path::root(), value: self.document.clone() }];
        }
        DesiredChange { twin, version: self.version, snapshot, ops, desired: self.document.clone() }
    }
}

impl GatewayCore {
    pub(crate) fn forget_desired(&mut self, id: &TwinId) {
        if let Some(index) = self.by_id.get(id).copied() {
            self.changed.retain(|changed| *changed != index);
            self.twin_mut(index).desired = DesiredCopy::default();
        }
    }

    /// Restores the copy of a device's `desired` that the application has stored. Does nothing if the device limit is
    /// reached, since the device could not be attached anyway.
    pub(crate) fn resume_desired(&mut self, id: &TwinId, version: Version, document: Value) {
        if let Ok(index) = self.known(id) {
            self.twin_mut(index).desired =
                DesiredCopy { version, document, handed: version, resumed: version, ..DesiredCopy::default() };
        }
    }

    /// Handles a change of `desired`. Ignores changes from an older leader than one already seen.
    pub(crate) fn desired(&mut self, frame: Desired, now: Duration) {
        if frame.owner < self.owner {
            self.counters.stale_owner_frames += 1;
            return;
        }
        self.owner = frame.owner;
        let Some(index) = self.by_id.get(&frame.twin).copied() else { return };
        let twin = self.twin_mut(index);
        match twin.desired.take(frame.from, frame.to, frame.snapshot, frame.ops) {
            DeltaOutcome::Applied => {
                if !std::mem::replace(&mut twin.desired.queued, true) {
                    self.changed.push_back(index);
                }
                self.wakes.desired = true;
            }
            DeltaOutcome::Stale => {}
            DeltaOutcome::Mismatch => {
                // Attach the device again with the same `Stay`. That is idempotent and carries the copy's version, so
                // the node responds with the missing changes.
                twin.stays.renew();
                self.refresh(index, now);
            }
        }
    }

    /// Takes the next change for the application. From this point the change counts as delivered.
    pub(crate) fn next_change(&mut self) -> Option<DesiredChange> {
        let index = self.changed.pop_front()?;
        let twin = self.twin_mut(index);
        let id = twin.id.clone();
        let change = twin.desired.hand_over(id);
        self.confirm_received(index);
        // Another receiver may be waiting for the remaining changes.
        self.wakes.desired = !self.changed.is_empty();
        Some(change)
    }

    /// Takes up to `max` pending changes for the application.
    pub(crate) fn next_changes(&mut self, max: usize) -> Vec<DesiredChange> {
        let many = self.changed.len().min(max);
        std::iter::from_fn(|| self.next_change()).take(many).collect()
    }

    /// Queues a confirmation of the version that the application has received. Repeated after each attach, because the
    /// node does not ack confirmations.
    pub(crate) fn confirm_received(&mut self, index: TwinIndex) {
        let twin = &self.twins[index as usize];
        if twin.desired.handed.get() > 0 && !twin.desired.confirming && self.session.is_some() {
            self.twin_mut(index).desired.confirming = true;
            self.received.push_back(index);
            self.wakes.control = true;
        }
    }

    /// Takes the next frame that tells the node which desired changes were received.
    pub(crate) fn take_received(&mut self) -> Option<DesiredReceived> {
        self.session?;
        if self.received.is_empty() {
            return None;
        }
        let upto = self.received.len().min(ATTACH_ITEMS_MAX);
        let mut items = Vec::with_capacity(upto);
        for index in self.received.drain(..upto) {
            let twin = &mut self.twins[index as usize];
            twin.desired.confirming = false;
            items.push((twin.id.clone(), twin.desired.handed));
        }
        Some(DesiredReceived { items })
    }
}
