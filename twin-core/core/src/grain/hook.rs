//! The interface through which a feature takes part in the turns of twins.

use std::any::Any;

use crate::command::TwinCommand;
use crate::twin::HookedTurn;

/// A hook's in-memory state for one active twin. It is discarded with the grain.
pub type HookState = Option<Box<dyn Any + Send>>;

/// Runs around the commands of all twins of a cell, while their grains are locked. It must not block.
///
/// A cell's hooks are nested in a fixed order: [`HookedTurn::run`] passes a command to the next hook, and from the last
/// one to the twin. So a hook sees the changes of later hooks, but not those that earlier hooks add afterwards. A
/// [`TwinCommand::Hook`] goes only to the hook that it names.
pub trait TurnHook: Send + Sync {
    /// The hook's name, which is unique in its cell.
    fn name(&self) -> &'static str;

    /// Returns true if the hook takes part in ordinary commands. An inactive hook sees only the requests addressed to
    /// it. Called in every turn.
    fn is_active(&self) -> bool;

    /// The hook's own work for each reading of a message, as the size of a `reported` that takes as long to read. The
    /// owner keeps a turn off its shared threads if the turn is likely to be long.
    fn reading_cost_bytes(&self) -> usize {
        0
    }

    /// Carries out a command through `turn`, and adds the hook's own changes. Returns the effects for the owner to
    /// commit with the twin's rows.
    fn turn(&self, turn: &mut HookedTurn<'_>, command: TwinCommand, state: &mut HookState) -> Option<HookEffects>;

    /// Copies the hook's state for one twin, for use in a turn that may be discarded.
    fn copy_state(&self, state: &HookState) -> HookState;
}

/// The changes to a hook's own rows in one turn. They are opaque to everything but that hook.
#[derive(Debug)]
pub struct HookEffects {
    /// Upper bound on the bytes that the changes add to a log entry.
    pub bytes: usize,
    /// The changes.
    pub changes: Box<dyn Any + Send>,
}

impl dyn TurnHook {
    /// Does the hook take part in the turn of this command?
    pub(crate) fn takes(&self, command: &TwinCommand) -> bool {
        match command {
            TwinCommand::Hook(request) => request.hook == self.name(),
            _ => self.is_active(),
        }
    }
}
