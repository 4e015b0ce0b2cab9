//! Declares the availability of devices that talk to the cluster without a gateway, based on a silence timeout.
//!
//! The timeout is the `expect` of a template's `messages`, or a default for a directly connected device that has
//! disconnected deliberately. If a connection is lost, its session declares the device offline.

use twin_core::availability::{AvailabilityState, DeviceAvailability, WITHOUT_CONNECTION};
use twin_core::path::Path;
use twin_core::section::SectionKind;
use twin_mapping::{Within, clock_path};

use super::availability::is_polled;
use super::messages::is_mapped;
use super::tracked::Tracked;
use super::turn::Turn;
use crate::TwinFields;
use crate::agenda::{DeviceWatch, OfflinePeriod};
use crate::ending::Ending;
use crate::limits::{BACKLOG_AGE_MS, SILENCE_PRECISION_DIVISOR};
use crate::request::MessagesView;
use crate::time::SiteTime;

/// The precision, in milliseconds, with which a device's last-heard time is stored for the silence timeout `within`.
pub(super) fn precision_ms(within: &Within) -> u64 {
    let ms = within.min(&Within::default()).ms().unwrap_or_default();
    (ms / SILENCE_PRECISION_DIVISOR).max(1)
}

fn with_state(declared: DeviceAvailability, state: Option<AvailabilityState>, reason: &str) -> DeviceAvailability {
    let mut changed = DeviceAvailability::new(state, "", reason);
    changed.unknown = declared.unknown;
    changed
}

/// Monitors a twin's device: how long it has been silent, how long it has been offline, and which of its values are
/// faulty.
pub(super) struct Watch<'t> {
    pub(super) device: Tracked<'t, Option<Box<DeviceWatch>>>,
    pub(super) offline: Tracked<'t, Option<Box<OfflinePeriod>>>,
    pub(super) sensor_alarm_due: Tracked<'t, Option<SiteTime>>,
}

impl Watch<'_> {
    /// Returns true if the cluster itself monitors the device for silence.
    pub(super) fn is_watching(&self) -> bool {
        self.device.is_some()
    }

    /// Updates the device's declared availability according to how long it has been silent. `heard_age_ms` is set if
    /// the turn received current values. Returns whether the declaration has changed.
    pub(super) fn follow_device(&mut self, turn: &mut Turn<'_, '_>, heard_age_ms: Option<u64>) -> bool {
        let twin = turn.hooked.twin();
        let is_direct = twin.is_direct();
        if !is_direct && self.device.is_none() {
            return false;
        }

        let mut declared = turn.declared();
        let is_attached = twin.gateway().is_some();
        let is_silent = declared.is_offline() && !declared.is_lost();
        let has_left = is_direct && !is_attached && (declared.state.is_none() || is_silent);
        let map = turn.message_map().filter(|_| is_direct || !is_attached);
        let within = match map {
            Some(map) => map.expect.of_device().unwrap_or_default(),
            None if has_left => Within::default(),
            None => return self.end_watch(turn, declared),
        };

        let is_expected = |expired: &Path| {
            turn.definitions.expected_paths(twin.id(), TwinFields::Live(twin)).iter().any(|path| expired.covers(path))
        };
        declared.unknown.retain(|value| {
            let is_missing = twin.scalar(SectionKind::Reported, &value.path).is_none();
            is_missing
                && map.is_some_and(|map| {
                    let is_read = || is_mapped(map, &value.path) || value.path == clock_path();
                    if value.is_expired { is_expected(&value.path) } else { is_read() }
                })
        });

        let mut watch = self.device_watch();
        watch.unknown.retain(|path| declared.unknown.iter().any(|value| value.path == *path));
        let heard_age_ms = heard_age_ms.filter(|age_ms| within.ms().is_none_or(|ms| *age_ms < ms));
        let heard_at = heard_age_ms.map(|age_ms| turn.now().minus(age_ms));
        let is_new = watch.heard_until == <_>::default();
        if let Some(at) = heard_at.filter(|at| *at > watch.heard_until).or_else(|| is_new.then(|| turn.now())) {
            watch.heard_until = at.plus(precision_ms(&within));
        }
        // Cap `heard_until`, since an edit may have shortened `expect`, from which the precision is derived.
        watch.heard_until = watch.heard_until.min(turn.now().plus(precision_ms(&within)));
        let due = within.ms().map(|ms| watch.heard_until.plus(ms));
        let hint = if watch.unreadable > 0 { " that could be read; see `twinctl messages twin`" } else { "" };
        let is_stale = watch.is_stale;
        self.store_watch(turn, watch);

        if heard_at.is_some() && (is_silent || !is_direct) {
            let reason = if is_direct { "" } else { WITHOUT_CONNECTION };
            declared = with_state(declared, Some(AvailabilityState::Online), reason);
        }
        match due.filter(|_| !declared.is_offline()) {
            Some(due) if due > turn.now() => turn.wake_at(due),
            Some(_) => {
                let reason = if is_stale { within.stale_reason() } else { within.offline_reason() + hint };
                declared = with_state(declared, Some(AvailabilityState::Offline), &reason);
            }
            None => {}
        }
        turn.hooked.declare(declared)
    }

    /// Stops monitoring the device for silence, and withdraws the declarations that [`Self::follow_device`] made,
    /// unless a gateway now serves the device. Returns whether the declaration has changed.
    fn end_watch(&mut self, turn: &mut Turn<'_, '_>, declared: DeviceAvailability) -> bool {
        if self.device.is_none() {
            return false;
        }
        *self.device.edit(turn) = None;
        let twin = turn.hooked.twin();
        let is_direct = twin.is_direct();
        let is_attached = twin.gateway().is_some();
        if is_attached && !is_direct {
            return false;
        }

        let mut kept = declared;
        kept.unknown.clear();
        if !is_direct || kept.is_offline() && !kept.is_lost() {
            self.end_offline(turn, turn.hooked.now(), Ending::Deselected);
            kept = with_state(kept, is_attached.then_some(AvailabilityState::Online), "");
        }
        turn.hooked.declare(kept)
    }

    pub(super) fn messages_view(&self, turn: &Turn<'_, '_>) -> MessagesView {
        let map = turn.selection.messages.and_then(|at| turn.definitions.templates[at].messages.as_ref());
        let DeviceWatch { unreadable, last_error, .. } = self.device_watch();
        MessagesView { template: map.map(|map| map.template.clone()), unreadable, last_error }
    }

    pub(super) fn device_watch(&self) -> DeviceWatch {
        self.device.as_deref().cloned().unwrap_or_default()
    }

    pub(super) fn store_watch(&mut self, turn: &mut Turn<'_, '_>, watch: DeviceWatch) {
        if self.device.as_deref() != Some(&watch) {
            *self.device.edit(turn) = Some(Box::new(watch));
        }
    }
}

/// Withdraws the `polled` declaration once the gateway has reconnected without serving the device. The gateway has then
/// lost its state, including its lease on the device.
pub(super) fn end_forgotten_lease(turn: &mut Turn<'_, '_>) {
    let twin = turn.hooked.twin();
    let Some(gateway) = twin.last_gateway().filter(|_| is_polled(twin)) else { return };
    let connection = turn.environment.gateway(gateway);
    if connection.is_connected && connection.for_ms >= BACKLOG_AGE_MS && !turn.environment.serves(gateway, twin.id()) {
        turn.hooked.declare(with_state(turn.declared(), None, ""));
    }
}
