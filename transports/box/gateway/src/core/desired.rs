//! The way down: the gateway's copy of `desired`, and what of it the application has yet to hear.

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
    /// The full desired value.
    pub desired: Value,
}

/// The gateway's copy. Unless the application has stored one, it begins with nothing, so the node sends a snapshot first.
#[derive(Debug, Default)]
pub(crate) struct DesiredCopy {
    version: Version,
    document: Value,
    /// The latest version handed to the application.
    handed: Version,
    /// The version that the application has stored. Any snapshot replaces that one.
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
    /// Known already.
    Stale,
    /// The delta starts at another version than the copy's and must be requested again.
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
            // A snapshot says it all, and in bounded room.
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

    /// Takes the application's stored copy. Beyond the limit of devices it is not needed, since the device cannot be attached.
    pub(crate) fn resume_desired(&mut self, id: &TwinId, version: Version, document: Value) {
        if let Ok(index) = self.known(id) {
            self.twin_mut(index).desired =
                DesiredCopy { version, document, handed: version, resumed: version, ..DesiredCopy::default() };
        }
    }

    /// A desired frame. An owner lower than one seen before can say nothing that counts.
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
                // Attaching a known stay again changes nothing and says what we know: the answer is what we lack.
                twin.stays.renew();
                self.refresh(index, now);
            }
        }
    }

    /// The next change for the application. Handing it over is what counts as delivered.
    pub(crate) fn next_change(&mut self) -> Option<DesiredChange> {
        let index = self.changed.pop_front()?;
        let twin = self.twin_mut(index);
        let id = twin.id.clone();
        let change = twin.desired.hand_over(id);
        self.confirm_received(index);
        // Another taker may wait for the rest.
        self.wakes.desired = !self.changed.is_empty();
        Some(change)
    }

    /// The next changes, up to `max`.
    pub(crate) fn next_changes(&mut self, max: usize) -> Vec<DesiredChange> {
        let many = self.changed.len().min(max);
        std::iter::from_fn(|| self.next_change()).take(many).collect()
    }

    /// Queues for the node what the application has; again after each attach, as the node does not ack it.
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
