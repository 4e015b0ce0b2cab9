//! Dry runs of writes, on in-memory copies of twins.

use twin_core::command::TwinCommand;
use twin_core::history::HistoryEntry;
use twin_core::ids::{SiteId, TwinId};
use twin_core::numbers::Floor;
use twin_core::path::Path;
use twin_core::refusal::Refusal;
use twin_core::twin::{StepContext, Twin};
use twin_core::value::Members;

use crate::cell::grains::load_many;
use crate::feature::FeatureContext;

/// Simulates writes, including the hooks' checks, without changing any twin.
#[derive(Clone, Copy)]
pub struct DryRun<'a>(pub &'a FeatureContext);

impl DryRun<'_> {
    /// Simulates writes on copies of committed twins. Each twin's result is the history entry that the write would add,
    /// `None` if the write would have no effect, or a refusal. Does blocking I/O.
    pub fn write(
        self,
        twins: &[TwinId],
        write_of: impl Fn(usize) -> TwinCommand,
    ) -> Result<Vec<Result<Option<HistoryEntry>, Refusal>>, Refusal> {
        let hooks = self.0.cell.store.hooks();
        let context = self.trial_context();
        let try_on = |index, before: Twin| {
            let mut after = before.clone();
            let step = after.step(write_of(index), context);
            step.answer?;
            let Some(history) = step.history else { return Ok(None) };
            hooks.iter().try_for_each(|hook| hook.check_write(&before, &after))?;
            Ok(Some(history.entry))
        };
        Ok(load_many(self.0.reader(), twins)?
            .into_iter()
            .enumerate()
            .map(|(index, twin)| try_on(index, twin?))
            .collect())
    }

    /// The desired values that the hooks give a new twin with these tags.
    pub fn initial_desired(self, twin: &TwinId, site: &SiteId, tags: &Members) -> Members {
        self.0.cell.store.hooks().iter().flat_map(|hook| hook.initial_desired(twin, site, tags)).collect()
    }

    /// The units that the hooks know for properties.
    pub fn units(self) -> Vec<(Path, String)> {
        self.0.cell.store.hooks().iter().flat_map(|hook| hook.units()).collect()
    }

    /// Simulates a command that creates a twin, assuming that the id is free. Changes nothing.
    pub fn create(self, twin: &TwinId, command: TwinCommand) -> Result<(), Refusal> {
        let hooks = self.0.cell.store.hooks();
        let before = Twin::absent(twin.clone());
        let mut after = before.clone();
        after.step(command, self.trial_context()).answer?;
        hooks.iter().try_for_each(|hook| hook.check_write(&before, &after))
    }

    fn trial_context(self) -> StepContext {
        StepContext::new(self.0.clock().wall(), Floor::new(0))
    }
}
