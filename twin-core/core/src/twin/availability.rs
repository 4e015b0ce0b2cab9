//! Availability data about the twin's device: the gateway's declarations, and the time of the device's last activity.
//!
//! The last activity time is stored in the hot row, which each report writes anyway. The field takes only one byte when
//! the time equals that of the last change of `reported`.

use super::direct::is_direct;
use super::incarnation::ExistingTwin;
use super::{CommandEffect, Twin};
use crate::availability::{
    AvailabilityState, Declaration, DeviceAvailability, INHERITED, StoredAvailability, UnknownValue,
};
use crate::command::{CommandAnswer, StateBody, TwinCommand};
use crate::event::TwinEventKind;
use crate::ids::{GatewayId, MQTT_GATEWAY};
use crate::limits::UNKNOWN_VALUES_MAX;
use crate::numbers::{OutboxId, WallTime};
use crate::op::Op;
use crate::path::Path;
use crate::provenance::ReportOrigin;
use crate::refusal::Refusal;
use crate::rows::{ChangedRows, RowKind};
use crate::view::{Scalar, reported_scalar};

impl Twin {
    /// The availability that the device's gateway has declared.
    pub fn availability(&self) -> Option<&StoredAvailability> {
        self.existing.as_deref()?.head.availability.as_deref()
    }

    /// The time of the device's last activity, or zero if there has been none.
    pub fn heard_at(&self) -> WallTime {
        self.existing.as_deref().map_or_default(ExistingTwin::heard_at)
    }

    /// The id of the gateway outbox from which the latest attach came. A change of this id means that the gateway no
    /// longer knows which values it has sent.
    pub fn outbox(&self) -> Option<OutboxId> {
        Some(self.existing.as_deref()?.hot.mark.as_ref()?.outbox)
    }

    /// If the command shows that the device was alive, returns how long ago that was, in milliseconds. Otherwise
    /// returns `None`.
    pub fn evidence_age_ms(&self, command: &TwinCommand) -> Option<u64> {
        // A gateway may raise alarms and reject values on behalf of an unreachable device, so these messages count as
        // evidence only if the device is not offline.
        let is_reachable = || self.availability().is_none_or(|stored| !stored.declared.is_offline());
        match command.bare() {
            TwinCommand::Report { report, .. } => {
                let provenance = report.provenance();
                matches!(provenance.origin, ReportOrigin::Device | ReportOrigin::Redated).then_some(provenance.age_ms)
            }
            TwinCommand::Event { provenance, .. } => Some(provenance.age_ms),
            TwinCommand::Alarm { alarm: Some(_), provenance, .. } => is_reachable().then_some(provenance.age_ms),
            TwinCommand::State { body: StateBody::Report(_), .. }
            | TwinCommand::UnnumberedEvent { .. }
            | TwinCommand::ChangeBoth { reported: Some(_), .. } => Some(0),
            TwinCommand::State { body, .. } => (*body != StateBody::Lost && is_reachable()).then_some(0),
            _ => None,
        }
    }

    /// Like [`Self::evidence_age_ms`], but for `lastActivityTime`, which also counts the attach of a directly connected
    /// MQTT device. Other attaches do not count, since a restarting gateway attaches its dead devices too.
    pub(super) fn activity_age_ms(&self, command: &TwinCommand) -> Option<u64> {
        match command {
            TwinCommand::Attach { sender, .. } => (sender.gateway.name.as_str() == MQTT_GATEWAY).then_some(0),
            command => self.evidence_age_ms(command),
        }
    }
}

impl ExistingTwin {
    /// Applies a declaration from the gateway that serves the device. The head row is written only if the availability
    /// changes.
    pub(super) fn declare(
        &mut self,
        gateway: &GatewayId,
        Declaration { attachment, number, age_ms, availability: mut declared, .. }: Declaration,
        now: WallTime,
    ) -> Result<CommandEffect, Refusal> {
        if self.gateway() != Some(gateway) || self.hot.attachment != attachment {
            return Err(Refusal::NotAttached);
        }
        declared.check()?;

        let stored = self.head.availability.as_deref();
        for value in stored.iter().flat_map(|stored| &stored.declared.unknown).filter(|value| value.is_inherited()) {
            if declared.unknown.len() < UNKNOWN_VALUES_MAX && declared.unknown.iter().all(|own| own.path != value.path)
            {
                declared.unknown.push(value.clone());
            }
        }

        let is_known =
            |stored: &StoredAvailability| stored.number > 0 && (stored.number >= number || stored.declared == declared);
        if stored.map_or(declared.is_empty(), is_known) {
            return Ok(CommandEffect::unchanged(CommandAnswer::Duplicate));
        }

        let continued = stored.filter(|stored| stored.declared.state == declared.state);
        let since = continued.map_or(now.minus_ms(age_ms), |stored| stored.since);
        let availability = Box::new(StoredAvailability { declared, since, number: number.max(1) });
        self.head.availability = (!availability.declared.is_empty()).then(|| availability.clone());
        Ok(CommandEffect::done(RowKind::Head).event(TwinEventKind::Availability { availability }))
    }

    /// Marks the expired values as inherited (carried over from an earlier attachment), so that they stay listed as
    /// unknown until they are reported again. Call this before resetting the availability if the next gateway will not
    /// know that they expired. Otherwise an expired value would be neither reported nor listed as unknown, and the
    /// rules that read it would silently stop covering the twin.
    pub(super) fn inherit_expired_values(&mut self) {
        let unknown = self.head.availability.iter_mut().flat_map(|stored| &mut stored.declared.unknown);
        unknown.filter(|value| value.is_expired).for_each(|value| INHERITED.clone_into(&mut value.reason));
    }

    /// Marks a polled device as offline when its gateway attaches it with a new outbox, as after the replacement of a
    /// box. The polling lease was lost with the old outbox, so nothing else would detect that the new box does not poll
    /// the device.
    pub(super) fn end_lost_lease(&mut self, now: WallTime) {
        let is_polled = |stored: &&mut StoredAvailability| stored.declared.state == Some(AvailabilityState::Polled);
        let Some(stored) = self.head.availability.as_deref_mut().filter(is_polled) else { return };

        let reason = "the device has not been polled since its box was replaced or lost its state";
        let offline = DeviceAvailability::new(Some(AvailabilityState::Offline), "former box's driver", reason);
        stored.declared = DeviceAvailability { unknown: std::mem::take(&mut stored.declared.unknown), ..offline };
        stored.since = now;
    }

    /// Discards the declared availability when its attachment ends, except for the unknown values that are marked as
    /// inherited. If `keeps_faults` is set, an offline state and all unknown values remain until the next declaration,
    /// or the next evidence that the device is alive.
    pub(super) fn reset_availability(&mut self, keeps_faults: bool, changed: &mut ChangedRows) {
        let Some(mut stored) = self.head.availability.take() else { return };
        changed.insert(RowKind::Head);
        if keeps_faults && stored.declared.has_fault() {
            stored.number = 0;
            stored.declared.state = stored.declared.state.filter(|_| stored.declared.is_offline());
            self.head.availability = Some(stored);
        } else {
            let unknown = stored.declared.unknown.into_iter().filter(UnknownValue::is_inherited).collect();
            let declared = DeviceAvailability { unknown, ..DeviceAvailability::default() };
            let inherited = StoredAvailability { declared, since: stored.since, number: 0 };
            self.head.availability = (!inherited.declared.is_empty()).then(|| inherited.into());
        }
    }

    /// Clears the parts of the availability that new evidence from the device makes obsolete: an earlier attachment's
    /// declaration, and inherited unknown values that have now been reported.
    fn revise_availability(&mut self, changed: &mut ChangedRows) {
        let Some(stored) = self.head.availability.as_deref() else { return };
        // The cluster's own declarations, for directly connected devices, are never outdated: a restore brings them
        // back together with the state that they were derived from.
        let is_outdated = stored.number == 0 && self.gateway().is_some_and(|own| !is_direct(own));
        let stays = |value: &UnknownValue| {
            if value.is_inherited() { reported_scalar(&self.hot.reported, &value.path).is_none() } else { !is_outdated }
        };
        if !is_outdated && stored.declared.unknown.iter().all(stays) {
            return;
        }
        let mut declared = if is_outdated { DeviceAvailability::default() } else { stored.declared.clone() };
        declared.unknown = stored.declared.unknown.iter().filter(|value| stays(value)).cloned().collect();
        if declared != stored.declared {
            changed.insert(RowKind::Head);
            let revised = StoredAvailability { declared, ..*stored };
            self.head.availability = (!revised.declared.is_empty()).then(|| revised.into());
        }
    }

    /// The time of the device's last activity, or zero if there has been none.
    pub(super) fn heard_at(&self) -> WallTime {
        let marked = self.hot.mark.as_ref().and_then(|mark| mark.heard_at);
        marked.unwrap_or_else(|| self.reported_at()).max(self.head.heard_at)
    }

    /// Stores the time at which the device was last heard, after a step that has changed rows. `before` is the
    /// last-heard time before the step.
    ///
    /// **Invariant:** the time never decreases, and only evidence that the device is alive advances it.
    pub(super) fn note_activity(&mut self, before: WallTime, evidence_at: Option<WallTime>, changed: &mut ChangedRows) {
        let heard_at = evidence_at.map_or(before, |at| at.max(before));
        if heard_at != self.heard_at() {
            let reported_at = self.reported_at();
            if let Some(mark) = &mut self.hot.mark {
                mark.heard_at = (heard_at != reported_at).then_some(heard_at);
                changed.insert(RowKind::Hot);
            } else {
                self.head.heard_at = heard_at;
                changed.insert(RowKind::Head);
            }
        }
        if evidence_at.is_some() {
            self.revise_availability(changed);
        }
    }

    /// Returns true if this operation of a retained report may be applied: it must not remove anything, overwrite a
    /// reported value, or touch a property that is listed as unknown.
    pub(super) fn accepts_retained(&self, op: &Op) -> bool {
        let path = op.path();
        let scalar =
            |depth| reported_scalar(&self.hot.reported, &Path::from_keys(path.keys()[..depth].iter().cloned()));
        let mut unknown = self.head.availability.iter().flat_map(|stored| &stored.declared.unknown);
        !matches!(op, Op::Remove { .. })
            && reported_scalar(&self.hot.reported, path).is_none()
            && (1..path.keys().len()).all(|depth| matches!(scalar(depth), None | Some(Scalar::Other)))
            && !unknown.any(|value| value.path.covers(path) || path.covers(&value.path))
    }
}
