//! Home slots: the buckets into which twin ids hash. Each stores a version floor, and the number below which claims are
//! void.

use parking_lot::{Mutex, RecursiveRwLock};
use twin_core::ids::TwinId;
use twin_core::numbers::Floor;
use twin_core::record;
use twin_storage::families::home_slot::{HOME_SLOTS, HomeSlot};

use crate::cell::twin_hash::twin_hash;

/// The home slot of a twin id.
pub(super) fn home_slot(twin: &TwinId) -> HomeSlot {
    HomeSlot::of_hash(twin_hash(twin))
}

record! {
    /// The row of a home slot.
    #[derive(Clone, Copy, Debug, Default, PartialEq)]
    pub struct HomeSlotRow {
        /// The version floor: all version numbers of a newly created twin in this slot start above it.
        pub floor: Floor,
        /// The lowest valid claim number. Lower claims are void and cannot create a twin, since another site may own
        /// the id by now.
        pub claims_from: u64 = 0,
    }
}

impl HomeSlotRow {
    fn raise(&mut self, at_least: Self) -> Self {
        self.floor = self.floor.max(at_least.floor);
        self.claims_from = self.claims_from.max(at_least.claims_from);
        *self
    }
}

/// The version floors of all home slots.
#[derive(Debug)]
pub(crate) struct VersionFloors {
    slots: Mutex<Vec<HomeSlotRow>>,
    /// Write-locked to void claims, and read-locked while a command is submitted under a claim.
    claims: RecursiveRwLock<()>,
}

impl Default for VersionFloors {
    fn default() -> Self {
        Self {
            slots: Mutex::new(vec![HomeSlotRow::default(); usize::from(HOME_SLOTS)]),
            claims: RecursiveRwLock::default(),
        }
    }
}

impl VersionFloors {
    /// The version floor of this id's home slot. A new twin's versions start above it.
    pub(crate) fn of(&self, twin: &TwinId) -> Floor {
        self.row(twin).floor
    }

    fn row(&self, twin: &TwinId) -> HomeSlotRow {
        self.slots.lock()[usize::from(home_slot(twin).get())]
    }

    /// Merges the committed slot rows into memory at the start of an epoch. Higher values in memory are kept: a version
    /// floor may safely be too high, but never too low.
    pub(crate) fn load(&self, committed: impl IntoIterator<Item = (HomeSlot, HomeSlotRow)>) {
        let mut slots = self.slots.lock();
        for (slot, row) in committed {
            slots[usize::from(slot.get())].raise(row);
        }
    }

    /// Returns the slots whose version floor or lowest valid claim number has been raised above the default.
    pub(crate) fn all(&self) -> Vec<(HomeSlot, HomeSlotRow)> {
        let rows = self.slots.lock();
        let slots = (0..HOME_SLOTS).filter_map(HomeSlot::new);
        slots.zip(rows.iter().copied()).filter(|(_, row)| *row != HomeSlotRow::default()).collect()
    }

    /// Raises many slots at once, like [`Self::raise`].
    pub(crate) fn raise_all<T>(
        &self,
        at_least: &[(HomeSlot, HomeSlotRow)],
        commit: impl FnOnce(Vec<(HomeSlot, HomeSlotRow)>) -> T,
    ) -> T {
        let mut slots = self.slots.lock();
        let raise = |(slot, row): &(HomeSlot, HomeSlotRow)| (*slot, slots[usize::from(slot.get())].raise(*row));
        let raised = at_least.iter().map(raise).collect();
        commit(raised)
    }

    /// Raises the slot's version floor, and passes the new row to `commit` while still holding the lock. If two twins
    /// in one slot are deleted, their rows must reach the log in the order in which they raised the floor, since only
    /// the later row covers both deletions.
    pub(crate) fn raise<T>(&self, twin: &TwinId, floor: Floor, commit: impl FnOnce(HomeSlot, HomeSlotRow) -> T) -> T {
        let slot = home_slot(twin);
        let mut slots = self.slots.lock();
        let row = slots[usize::from(slot.get())].raise(HomeSlotRow { floor, claims_from: 0 });
        commit(slot, row)
    }

    /// Calls `give`, which submits a command that may create the twin. If claim `number` is void, returns `None`
    /// without calling `give`.
    pub(crate) fn by_claim<T>(&self, twin: &TwinId, number: u64, give: impl FnOnce() -> T) -> Option<T> {
        // Lock recursively, because the grain may reply inline, and the reply may submit another command.
        let _claims = self.claims.read();
        (number >= self.row(twin).claims_from).then(give)
    }

    /// Voids the claims in these ids' home slots up to the given claim numbers, and returns the rows to commit. On
    /// return, every command that was submitted under a voided claim has already reached its grain.
    pub(crate) fn void_claims(&self, void: &[(TwinId, u64)]) -> Vec<(HomeSlot, HomeSlotRow)> {
        let _claims = self.claims.write();
        let rows = void
            .iter()
            .map(|(twin, number)| (home_slot(twin), HomeSlotRow { floor: Floor::default(), claims_from: number + 1 }));
        let rows: Vec<(HomeSlot, HomeSlotRow)> = rows.collect();
        self.raise_all(&rows, |raised| raised)
    }
}
