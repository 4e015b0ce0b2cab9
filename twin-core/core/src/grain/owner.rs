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
    /// After-images; `None` deletes the row.
    pub rows: RowImages,
    /// Events to publish once the change is committed.
    pub events: Vec<TwinEvent>,
    /// On a delete: the value to which the version floor of the id's home slot must be raised in the same commit.
    pub delete_floor: Option<Floor>,
    /// The device's new credentials, stored in the same commit.
    pub registered: Option<Box<CredentialRegistration>>,
    /// The record of the twin's step in a fleet change, stored in the same commit.
    pub fleet_step: Option<Box<FleetStepDone>>,
    /// The update of the device's stored will, in the same commit; `None` leaves it unchanged.
    pub will: Option<StoredWillUpdate>,
    /// Entries that the owner appends to the twin's history, in the same commit.
    pub history: Vec<NewHistoryEntry>,
    /// Changes of the hooks' rows, each with the name of its hook, stored in the same commit.
    pub hook_effects: Vec<(&'static str, HookEffects)>,
}

impl TwinCommit {
    /// Estimates the bytes that this commit adds to a log entry: the changed rows, the stored events, the hooks' rows,
    /// and the maximum size of an existing history that is rewritten.
    pub(super) fn entry_bytes(&self) -> usize {
        self.rows.iter().filter_map(|(_, row)| row.as_ref()).map(bytes::Bytes::len).sum::<usize>()
            + self.events.iter().map(TwinEvent::stored_bytes).sum::<usize>()
            + self.history.last().filter(|new| !new.is_first).map_or(0, |_| HISTORY_BYTES_MAX)
            + self.hook_effects.iter().map(|(_, effects)| effects.bytes).sum::<usize>()
    }
}

/// The position of a commit among all commits submitted to an owner. The default precedes all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitTicket(pub u64);

/// The interface through which a grain uses the cell that owns it.
pub trait OwningCell: Send + Sync + 'static {
    /// The admission permit, which a command holds from its admission until it is answered.
    type Admission: Clone + Send + 'static;

    /// The version floor for this id: if the twin is created now, all its versions and counters start above this value.
    fn floor(&self, twin: &TwinId) -> Floor;

    /// Reads the owner's clock. Called only for changes with an idempotency key.
    fn time(&self) -> OwnerTime;

    /// Does an observer receive this twin's reports? Called in every turn, so it must be very cheap when there is no
    /// observer.
    fn observed(&self, twin: &TwinId, site: Option<&SiteId>) -> bool;

    /// Returns true if the gateway has had no session for [`TAKEOVER_AFTER`](crate::limits::TAKEOVER_AFTER), or if its
    /// current session does not serve the device. Called on an attach, for the gateway that holds the latest
    /// attachment.
    fn is_away(&self, gateway: &GatewayId, twin: &TwinId) -> bool;

    /// Returns true if `holder`, the gateway that serves a device, may still have reports queued from an outage. The
    /// gateway `taker` must then wait for those reports before it takes over the device.
    fn awaits_backlog(&self, _holder: &GatewayId, _taker: &GatewayId) -> bool {
        false
    }

    /// Returns a refusal if no command may run on the twin now. `site` is the twin's site, or `None` if the twin does
    /// not exist. Called in every turn, with the grain locked.
    fn closed(&self, _twin: &TwinId, _site: Option<&SiteId>) -> Option<Refusal> {
        None
    }

    /// Returns true if this id, which has no twin, is [reserved](crate::reservation) for a site other than `site`.
    /// `latest` is the registration that the grain last submitted for commit, which may not be applied yet.
    fn is_reserved_against(
        &self,
        _twin: &TwinId,
        _site: &SiteId,
        _latest: Option<&CredentialRegistration>,
    ) -> Result<bool, Refusal> {
        Ok(false)
    }

    /// The credentials to store with the id's reservation if the twin is deleted now; `None` if the id becomes free.
    /// `deregisters` is true if the device's own credentials are deleted with the twin.
    fn credentials_to_reserve(
        &self,
        _twin: &Twin,
        _deregisters: bool,
        _latest: Option<&CredentialRegistration>,
    ) -> Result<Option<DeviceCredentials>, Refusal> {
        Ok(None)
    }

    /// The fleet changes that are open. Called only if the turn may write `tags` or `desired`.
    fn open_changes(&self) -> OpenChanges {
        OpenChanges::NONE
    }

    /// The hooks that take part in turns, in nesting order. The list never changes.
    fn hooks(&self) -> &[Arc<dyn TurnHook>] {
        &[]
    }

    /// Commits changes of distinct twins. Commits are applied in the order of the calls. `done` gets `Ok` after the
    /// changes are applied. A change with a `delete_floor` is the only one in its call.
    fn commit(&self, changes: Vec<TwinCommit>, done: CommitCompletion<Self::Admission>) -> CommitTicket;

    /// Returns true if this commit, and therefore every earlier commit, has been applied. The ticket must come from
    /// this owner.
    fn is_applied(&self, ticket: CommitTicket) -> bool;

    /// Confirms that this owner still owned its twins at some time after this call began. If `rests_on_in_flight` is
    /// true, also waits until all changes passed to [`OwningCell::commit`] earlier are applied.
    fn confirm(&self, rests_on_in_flight: bool, done: CommitCompletion<Self::Admission>);
}
