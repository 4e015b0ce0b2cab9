//! The context that all parts of a turn share.

use std::cell::OnceCell;

use twin_core::availability::DeviceAvailability;
use twin_core::ids::{GatewayName, SiteId};
use twin_core::numbers::WallTime;
use twin_core::twin::HookedTurn;
use twin_mapping::ValueMap;

use super::effects::{Effects, Environment};
use crate::alarm::Alarm;
use crate::definitions::{Behaviour, Definitions, ItemKind, Rule, Selection};
use crate::item::{Item, ItemContent};
use crate::limits::TURN_TRANSITIONS_MAX;
use crate::time::SiteTime;

/// The context shared by the parts of a turn (see `Orchestrator`): its inputs, clock and effects. The twin exists or
/// was just deleted. `Agenda::alarms` is held here, not by one part, because most parts open and clear alarms.
pub(super) struct Turn<'t, 'h> {
    pub(super) hooked: &'t mut HookedTurn<'h>,
    pub(super) definitions: &'t Definitions,
    pub(super) selection: &'t Selection,
    pub(super) environment: &'t dyn Environment,
    pub(super) site: SiteId,
    pub(super) effects: Effects,
    /// The times of the turn's effects are estimates.
    pub(super) is_approximate: bool,
    alarms: &'t mut Vec<Alarm>,
    now: OnceCell<SiteTime>,
    deadline: Option<SiteTime>,
}

impl<'t, 'h> Turn<'t, 'h> {
    pub(super) fn new(
        hooked: &'t mut HookedTurn<'h>,
        definitions: &'t Definitions,
        selection: &'t Selection,
        alarms: &'t mut Vec<Alarm>,
        environment: &'t dyn Environment,
        site: SiteId,
    ) -> Self {
        Self {
            hooked,
            definitions,
            selection,
            environment,
            site,
            effects: Effects::default(),
            is_approximate: false,
            alarms,
            now: OnceCell::new(),
            deadline: None,
        }
    }

    /// The site's time. Read lazily, since most turns do not need it.
    pub(super) fn now(&self) -> SiteTime {
        *self.now.get_or_init(|| self.environment.site_time(&self.site))
    }

    /// Converts a time on the site's clock to the node's wall clock, for display.
    pub(super) fn wall_time(&self, at: SiteTime) -> WallTime {
        let ahead_ms = at.0.cast_signed().saturating_sub(self.now().0.cast_signed());
        WallTime::new(self.hooked.now().get().saturating_add(ahead_ms))
    }

    /// Schedules a turn no later than `deadline`.
    pub(super) fn wake_at(&mut self, deadline: SiteTime) {
        self.deadline = Some(self.deadline.map_or(deadline, |earliest| earliest.min(deadline)));
    }

    /// The earliest time that [`Self::wake_at`] was given.
    pub(super) const fn deadline(&self) -> Option<SiteTime> {
        self.deadline
    }

    /// The twin's open alarms and its latest cleared ones.
    pub(super) fn alarms(&self) -> &[Alarm] {
        self.alarms
    }

    /// Borrows the alarms to change them, and marks the agenda as changed.
    pub(super) const fn edit_alarms(&mut self) -> &mut Vec<Alarm> {
        self.effects.is_agenda_changed = true;
        self.alarms
    }

    /// A copy of the device's declared availability.
    pub(super) fn declared(&self) -> DeviceAvailability {
        self.hooked.twin().availability().map_or_default(|stored| stored.declared.clone())
    }

    /// The behaviour that selects the twin.
    pub(super) fn behaviour(&self) -> Option<&'t Behaviour> {
        let definitions = self.definitions;
        self.selection.behaviour.map(|at| &definitions.behaviours[at])
    }

    /// Returns true if the twin's id has the form of a box's own twin in its site. Such a twin's `desired` holds the
    /// box's configuration, even before the box has connected.
    pub(super) fn has_id_of_box(&self) -> bool {
        self.hooked.twin().id().is_of_box_in(&self.site)
    }

    /// Returns true if `gateway` is the gateway that last served the twin.
    pub(super) fn is_served_by(&self, gateway: &GatewayName) -> bool {
        self.hooked.twin().last_gateway().is_some_and(|last| last.name == *gateway)
    }

    pub(super) fn selected_rules(&self) -> impl Iterator<Item = &'t Rule> + use<'t> {
        let definitions = self.definitions;
        self.selection.rules.iter().map(move |at| &definitions.rules[*at])
    }

    /// Returns true if the per-turn limit allows another rule to start or end. If not, schedules another turn
    /// immediately.
    pub(super) fn has_room_for_transition(&mut self) -> bool {
        let has_room = self.effects.counts.transitions < TURN_TRANSITIONS_MAX as u64;
        if !has_room {
            self.wake_at(self.now());
        }
        has_room
    }

    /// Does the rule's schedule cover this time, in the site's time zone?
    pub(super) fn is_in_force(&self, rule: &Rule, at: WallTime) -> bool {
        rule.is_in_force(Some(at), self.environment.utc_offset_s(&self.site, at))
    }

    /// The template's map that converts the twin's messages into reports.
    pub(super) fn message_map(&self) -> Option<&'t ValueMap> {
        Some(&self.definitions.templates[self.selection.messages?].messages.as_ref()?.values)
    }

    /// Queues an item for the twin's sinks that send items of this kind. An alarm's item also goes to the sinks that
    /// received earlier changes of that alarm.
    pub(super) fn queue(&mut self, kind: ItemKind, at: WallTime, mut content: ItemContent) {
        let sinks: Vec<u64> = if let ItemContent::Alarm(_, alarm) = &mut content {
            self.note_sinks(alarm);
            std::mem::take(&mut alarm.sinks)
        } else {
            self.sinks_of(kind).collect()
        };
        if !sinks.is_empty() {
            let twin = Some(self.hooked.twin().id().clone());
            let item = Item { is_approximate: self.is_approximate, ..Item::new(twin, at, content) };
            self.effects.items.push((item, sinks));
        }
    }

    /// Records in an alarm the sinks that are notified of its change.
    pub(super) fn note_sinks(&self, alarm: &mut Alarm) {
        alarm.add_sinks(self.sinks_of(ItemKind::Alarm), self.definitions);
    }

    pub(super) fn finish(self) -> Option<(SiteId, Effects)> {
        (!self.effects.is_empty()).then_some((self.site, self.effects))
    }

    /// The numbers of the twin's sinks that send this kind of item.
    pub(super) fn sinks_of(&self, kind: ItemKind) -> impl Iterator<Item = u64> {
        let sinks = self.selection.sinks.iter().map(|at| &self.definitions.sinks[*at]);
        sinks.filter(move |sink| sink.send.contains(&kind)).map(|sink| sink.number)
    }
}
