//! Starts and ends the hold of a device that may show newer values than its twin has: see [`crate::delta`].

use super::incarnation::ExistingTwin;
use super::{CommandEffect, StepContext};
use crate::command::CommandAnswer;
use crate::event::TwinEventKind;
use crate::numbers::Version;
use crate::op::Op;
use crate::report::PackedReport;
use crate::rows::RowKind;

impl ExistingTwin {
    /// Decides on the hold, now that the device is served by a gateway that has version `knows` of `desired`.
    /// `is_first` is true if the twin has no deduplication mark for this gateway yet.
    pub(super) fn follow_copy(
        &mut self,
        knows: Version,
        is_first: bool,
        context: StepContext,
        effect: &mut CommandEffect,
    ) {
        let Some(desired) = self.desired.after_attach(knows, is_first) else { return };
        let was_held = self.desired.is_held();
        self.desired = desired.into();
        effect.changed.insert(RowKind::Desired);

        match (was_held, self.desired.is_held()) {
            (false, true) => self.remove_stale_prices(context, effect),
            (true, false) => self.reset_progress(effect),
            _ => {}
        }
    }

    /// Removes each reported price that equals a held price. That report is as old as the price, but would make it
    /// `applied` after the hold, and an AWS device would get no delta.
    fn remove_stale_prices(&mut self, context: StepContext, effect: &mut CommandEffect) {
        let reported = self.hot.reported.to_section();
        let stale = self.desired.held_prices().filter(|(path, price)| reported.get(path).as_ref() == Some(price));
        let ops: Vec<Op> = stale.map(|(path, _)| Op::Remove { path }).collect();

        // A removal breaks no document rule.
        if !ops.is_empty()
            && let Ok(removed) = self.report(&PackedReport::from(&ops[..]), context)
        {
            removed.changed.iter().for_each(|kind| effect.changed.insert(kind));
            effect.events.extend(removed.events);
        }
    }

    /// Ends the hold. This is not recorded as a write in `later_writes`, so open multi-twin changes still apply to the
    /// twin.
    pub(super) fn release(&mut self) -> CommandEffect {
        if !self.desired.may_be_held() {
            return CommandEffect::unchanged(CommandAnswer::Duplicate);
        }
        let mut effect = CommandEffect::done(RowKind::Desired);
        let Some(ops) = self.desired.release() else { return effect };
        self.reset_progress(&mut effect);

        let version = self.desired.section().version();
        effect.event(TwinEventKind::Desired { version, ops, gateway: self.gateway().cloned() })
    }

    /// Forgets the versions that were delivered and applied during a hold, since they lacked the held properties.
    fn reset_progress(&mut self, effect: &mut CommandEffect) {
        self.head.delivered = Version::default();
        self.head.acked = Version::default();
        effect.changed.insert(RowKind::Head);
    }
}
