//! The interface through which a grain uses the cell that owns it.

use std::sync::Arc;

use super::completion::CommitCompletion;
use super::hook::{HookEffects, TurnHook};
use crate::credentials::{CredentialRegistration, DeviceCredentials};
use crate::event::TwinEvent;
use crate::fleet_change::FleetStepDone;
use crate::history::NewHistoryEntry;
use crate::ids::{GatewayId, SiteId, TwinId};
use crate::later_writes::OpenChanges;
use crate::limits::HISTORY_BYTES_MAX;
use crate::numbers::Floor;
use crate::once::OwnerTime;
use crate::refusal::Refusal;
use crate::rows::RowImages;
use crate::twin::Twin;
use crate::will::StoredWillUpdate;

/// The changes made by a command: the after-images of a twin's rows, to be committed together.
#[derive(Debug)]
pub struct TwinCommit {
    /// The twin that changed.
    pub twin: TwinId,
    /// After-images; `None`: the row is gone.
    pub rows: RowImages,
    /// Sent once the change is committed.
    pub events: Vec<TwinEvent>,
    /// On a delete: what the home slot's floor must be raised to, in the same commit.
    pub delete_floor: Option<Floor>,
    /// The device's new credentials, stored in the same commit.
    pub registered: Option<Box<CredentialRegistration>>,
    /// Record of a change of many twins, likewise.
    pub fleet_step: Option<Box<FleetStepDone>>,
    /// New state of the device's kept will, in the same commit; `None`: as it is.
    pub will: Option<StoredWillUpdate>,
    /// Entries that the owner appends to the twin's history, in the same commit.
    pub history: Vec<NewHistoryEntry>,
    /// Changes of the hooks' rows, likewise, each with the name of its hook.
    pub hook_effects: Vec<(&'static str, HookEffects)>,
}

impl TwinCommit {
    /// Bytes of the changed rows, of events that are kept and of the hooks' rows, and the most that a changed history may have.
    pub(super) fn entry_bytes(&self) -> usize {
        self.rows.iter().filter_map(|(_, row)| row.as_ref()).map(bytes::Bytes::len).sum::<usize>()
            + self.events.iter().map(TwinEvent::kept_bytes).sum::<usize>()
            + self.history.last().filter(|new| !new.is_first).map_or(0, |_| HISTORY_BYTES_MAX)
            + self.hook_effects.iter().map(|(_, effects)| effects.bytes).sum::<usize>()
    }
}

/// Place of a commit among all that an owner was given. The default is before all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitTicket(pub u64);

/// The cell that owns a grain, as the grain sees it.
pub trait OwningCell: Send + Sync + 'static {
    /// The permit that commands hold from their admission to their answers.
    type Admission: Clone + Send + 'static;

    /// The floor above which all numbers of a twin created now start.
    fn floor(&self, twin: &TwinId) -> Floor;

    /// Reads the owner's clock. Asked for changes with an idempotency key only.
    fn time(&self) -> OwnerTime;

    /// Does an observer get what this twin's device reports? Asked in every turn, so it must cost next to nothing where there is none.
    fn observed(&self, twin: &TwinId, site: Option<&SiteId>) -> bool;

    /// Has this gateway had no session for [`TAKEOVER_AFTER`](crate::limits::TAKEOVER_AFTER), or one in which it says that it does not serve
    /// the device? Asked when another wants its device.
    fn is_away(&self, gateway: &GatewayId, twin: &TwinId) -> bool;

    /// May `holder` still have reports from an outage, which `taker` has to wait for before it takes a device over?
    fn awaits_backlog(&self, _holder: &GatewayId, _taker: &GatewayId) -> bool {
        false
    }

    /// Why no command may be carried out on the twin now. `site`: the one that it is in; `None`: there is no such twin. Asked in every turn, with
    /// the grain held.
    fn closed(&self, _twin: &TwinId, _site: Option<&SiteId>) -> Option<Refusal> {
        None
    }

    /// Is the id, which has no twin, [reserved](crate::reservation) for another site than this one? `latest`: the credentials that the grain has
    /// committed last, which may not be applied yet.
    fn is_reserved_against(
        &self,
        _twin: &TwinId,
        _site: &SiteId,
        _latest: Option<&CredentialRegistration>,
    ) -> Result<bool, Refusal> {
        Ok(false)
    }

    /// The credentials with which the id stays reserved if the twin is deleted now; `None`: the id becomes free. `deregisters`: the device's
    /// own credentials go with the twin.
    fn credentials_to_reserve(
        &self,
        _twin: &Twin,
        _deregisters: bool,
        _latest: Option<&CredentialRegistration>,
    ) -> Result<Option<DeviceCredentials>, Refusal> {
        Ok(None)
    }

    /// The open changes of many twins. Asked only where `tags` or `desired` may be written.
    fn open_changes(&self) -> OpenChanges {
        OpenChanges::NONE
    }

    /// The hooks that take part in turns, in their order. They never change.
    fn hooks(&self) -> &[Arc<dyn TurnHook>] {
        &[]
    }

    /// Commits changes of different twins, in the order of the calls. `done` gets `Ok` after they are applied. A change with a
    /// `delete_floor` comes alone.
    fn commit(&self, changes: Vec<TwinCommit>, done: CommitCompletion<Self::Admission>) -> CommitTicket;

    /// Is this commit, and with it all before it, applied? Only for a ticket of this owner.
    fn is_applied(&self, ticket: CommitTicket) -> bool;

    /// Confirms that this owner still owned its twins after the call. With `rests_on_in_flight`, also that everything given
    /// to [`OwningCell::commit`] before is applied.
    fn confirm(&self, rests_on_in_flight: bool, done: CommitCompletion<Self::Admission>);
}
